package main

import (
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/cli"
)

// unknownHint adds a hint to err if the write may have happened.
func unknownHint(err error, hint string) error {
	if errors.Is(err, client.ErrOutcomeUnknown) {
		return &cli.Error{Code: cli.ExitUnreachable, Err: err, Advice: hint}
	}
	return err
}

const addrIs = "an address, nova://namespace/stream"

// streamFacts is the JSON form of a stream.
type streamFacts struct {
	Addr       string    `json:"addr"`
	Created    time.Time `json:"created"`
	Replicas   uint32    `json:"replicas"`
	Memory     bool      `json:"memory"`
	MaxAge     string    `json:"max_age,omitempty"`
	MaxBytes   uint64    `json:"max_bytes,omitempty"`
	MaxRecords uint64    `json:"max_records,omitempty"`
	Bytes      uint64    `json:"bytes"`

	Unavailable bool `json:"unavailable,omitempty"`
}

func factsOf(s client.Stream) streamFacts {
	f := streamFacts{
		Addr: s.Addr, Created: s.Created.UTC(), Replicas: s.Replicas, Memory: s.Memory,
		MaxBytes: s.Retention.MaxBytes, MaxRecords: s.Retention.MaxRecords, Bytes: s.Bytes, Unavailable: s.Unavailable,
	}
	if s.Retention.MaxAge > 0 {
		f.MaxAge = s.Retention.MaxAge.String()
	}
	return f
}

func (f streamFacts) storage() string {
	if f.Memory {
		return "memory"
	}
	return "file"
}

func (p *program) createVerb() *cobra.Command {
	var f clientFlags
	var s client.StreamConfig
	var ifAbsent bool
	c := &cobra.Command{
		Use:   "create ADDR",
		Short: "Create a stream",
		Args:  cli.Args(1, 1, addrIs),
		RunE: func(c *cobra.Command, args []string) error {
			cl, err := f.client(p)
			if err != nil {
				return err
			}
			err = cl.CreateStream(c.Context(), args[0], s)
			created := err == nil
			if errors.Is(err, client.ErrExists) {
				if !ifAbsent {
					return &cli.Error{Code: cli.ExitFailed, Err: err, Advice: "use --if-absent to accept an existing stream"}
				}
				err = nil
			}
			if err != nil {
				return unknownHint(err, "create it again with --if-absent")
			}
			p.Print(struct {
				Addr    string `json:"addr"`
				Created bool   `json:"created"`
			}{args[0], created}, func(w io.Writer) {
				if created {
					fmt.Fprintf(w, "%s is made; its first record gets number 0.\n", args[0])
				} else {
					fmt.Fprintf(w, "%s is there already; it stays as it is.\n", args[0])
				}
			})
			return nil
		},
	}
	f.add(c)
	c.Flags().Uint32Var(&s.Replicas, "replicas", 0,
		"number of copies (default 3 on a cluster of 2.12.1 or later without a storage limit, or else 1)")
	c.Flags().BoolVar(&s.Memory, "memory", false, "store the stream in memory instead of on disk")
	c.Flags().DurationVar(&s.Retention.MaxAge, "max-age", 0, "remove records older than this; 0 means no limit")
	c.Flags().Uint64Var(&s.Retention.MaxBytes, "max-bytes", 0, "remove the oldest records beyond this many `bytes`; 0 means no limit")
	c.Flags().Uint64Var(&s.Retention.MaxRecords, "max-records", 0, "remove the oldest records beyond this `number`; 0 means no limit")
	c.Flags().BoolVar(&ifAbsent, "if-absent", false, "succeed if the stream already exists")
	return c
}

func (p *program) lsVerb() *cobra.Command {
	var f clientFlags
	c := &cobra.Command{
		Use:   "ls [NAMESPACE]",
		Short: "List all streams, or those of a namespace",
		Args:  cli.Args(0, 1, "at most one namespace"),
		RunE: func(c *cobra.Command, args []string) error {
			cl, err := f.client(p)
			if err != nil {
				return err
			}
			namespace := ""
			if len(args) > 0 {
				namespace = args[0]
			}
			all, err := cl.ListStreams(c.Context(), namespace)
			if err != nil {
				return err
			}
			out := struct {
				Streams []streamFacts `json:"streams"`
			}{Streams: []streamFacts{}}
			for _, s := range all {
				out.Streams = append(out.Streams, factsOf(s))
			}
			p.Print(out, func(w io.Writer) {
				t := cli.Table{Width: p.Width, Keys: 1}
				t.Add("STREAM", "REPLICAS", "STORAGE", "BYTES", "CREATED")
				for _, s := range out.Streams {
					if s.Unavailable {
						t.Add(s.Addr, "-", "unavailable", "-", "-")
						continue
					}
					t.Add(s.Addr, fmt.Sprint(s.Replicas), s.storage(), fmt.Sprint(s.Bytes), s.Created.Format(time.RFC3339))
				}
				t.Print(w)
			})
			return nil
		},
	}
	f.add(c)
	return c
}

func (p *program) describeVerb() *cobra.Command {
	var f clientFlags
	c := &cobra.Command{
		Use:   "describe ADDR",
		Short: "Show a stream's range, fencing token, leader and configuration",
		Args:  cli.Args(1, 1, addrIs),
		RunE: func(c *cobra.Command, args []string) error {
			cl, err := f.client(p)
			if err != nil {
				return err
			}
			d, err := cl.DescribeStream(c.Context(), args[0])
			if err != nil {
				return err
			}
			s := factsOf(d.Stream)
			p.Print(struct {
				streamFacts
				First        position `json:"first"`
				Tail         position `json:"tail"`
				FencingToken string   `json:"fencing_token"`
				Leader       string   `json:"leader"`
			}{s, positionOf(d.First), positionOf(d.Tail), d.FencingToken, d.Leader}, func(w io.Writer) {
				t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
				cli.Line(t, "stream", s.Addr)
				cli.Line(t, "records", rangeText(d))
				cli.Line(t, "fencing token", tokenText(d.FencingToken))
				cli.Line(t, "leader", d.Leader)
				cli.Line(t, "replicas", strconv.FormatUint(uint64(s.Replicas), 10))
				cli.Line(t, "storage", s.storage())
				cli.Line(t, "bytes", strconv.FormatUint(s.Bytes, 10))
				cli.Line(t, "created", s.Created.Format(time.RFC3339))
				cli.Line(t, "limits", limitsText(s))
				_ = t.Flush() // to a buffer
			})
			return nil
		},
	}
	f.add(c)
	return c
}

func rangeText(d *client.Description) string {
	if d.First.SeqNum == d.Tail.SeqNum {
		return fmt.Sprintf("none; the next one gets number %d", d.Tail.SeqNum)
	}
	return fmt.Sprintf("%d to %d, the last one of %s", d.First.SeqNum, d.Tail.SeqNum-1, time.UnixMilli(d.Tail.Timestamp).UTC().Format("2006-01-02T15:04:05.000Z07:00"))
}

func tokenText(token string) string {
	if token == "" {
		return "none"
	}
	return strconv.Quote(token)
}

func limitsText(s streamFacts) string {
	var limits []string
	if s.MaxAge != "" {
		limits = append(limits, "age "+s.MaxAge)
	}
	if s.MaxBytes > 0 {
		limits = append(limits, fmt.Sprintf("%d bytes", s.MaxBytes))
	}
	if s.MaxRecords > 0 {
		limits = append(limits, records(s.MaxRecords))
	}
	if limits == nil {
		return "none"
	}
	return strings.Join(limits, ", ")
}

func (p *program) trimVerb() *cobra.Command {
	var f clientFlags
	c := &cobra.Command{
		Use:   "trim ADDR SEQ_NUM",
		Short: "Remove the records before a sequence number, except those that share its NATS message",
		Args:  cli.Args(2, 2, addrIs+", and a number"),
		RunE: func(c *cobra.Command, args []string) error {
			cl, err := f.client(p)
			if err != nil {
				return err
			}
			before, err := strconv.ParseUint(args[1], 10, 64)
			if err != nil {
				return cli.Usage("", "%q is not a sequence number", args[1])
			}
			first, err := cl.Trim(c.Context(), args[0], before)
			if outside := new(client.RangeError); errors.As(err, &outside) {
				return &cli.Error{Code: cli.ExitFailed, Err: err, Advice: fmt.Sprintf("use a sequence number up to the tail, %d", outside.Tail.SeqNum)}
			}
			if err != nil {
				return unknownHint(err, "trim it again; repeating a trim is safe")
			}
			p.Print(struct {
				Addr  string   `json:"addr"`
				First position `json:"first"`
			}{args[0], positionOf(first)}, func(w io.Writer) {
				fmt.Fprintf(w, "%s has its records from %d on.\n", args[0], first.SeqNum)
			})
			return nil
		},
	}
	f.add(c)
	return c
}
