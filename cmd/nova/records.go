package main

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"unicode/utf8"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/sys/textin"
)

// Record formats. Each has one record per line.
const (
	formatText   = "text"   // the line is the body
	formatRaw    = "raw"    // like text, with every byte kept
	formatJSON   = "json"   // an object, as over HTTP
	formatBase64 = "base64" // the line is the body in base64
)

const formatHelp = "text: a line is a body; raw: the same, byte for byte; base64: a line is a body in base64; json: a line is a record as over HTTP"

func checkFormat(format string) error {
	switch format {
	case formatText, formatRaw, formatJSON, formatBase64:
		return nil
	}
	return cli.Usage("", "--format must be text, raw, json or base64, not %q", format)
}

// recordFacts is a record as JSON; bytes are base64.
type recordFacts struct {
	SeqNum    *uint64       `json:"seq_num,omitempty"`
	Timestamp *int64        `json:"timestamp,omitempty"`
	Body      []byte        `json:"body"`
	Headers   []headerFacts `json:"headers,omitempty"`
}

type headerFacts struct {
	Name  string `json:"name"`
	Value []byte `json:"value"`
}

// recordReader reads one record per line.
type recordReader struct {
	r      *bufio.Reader
	format string
	lines  uint64
	warn   notices
}

func newRecordReader(r io.Reader, format string, warnings io.Writer) *recordReader {
	return &recordReader{r: bufio.NewReaderSize(r, 64<<10), format: format, warn: notices{to: warnings}}
}

// maxLine limits a line. It fits the largest batch in any format.
const maxLine = 2 * nova.MaxBatchBytes

var errLineTooLong = fmt.Errorf("the line has more than %d bytes; a batch has at most %d", maxLine, nova.MaxBatchBytes)

// inputError is a line that is not a valid record.
type inputError struct {
	line uint64
	err  error
}

func (e *inputError) Error() string { return fmt.Sprintf("line %d: %v", e.line, e.err) }
func (e *inputError) Unwrap() error { return e.err }

// next returns the next record, which the caller may keep, or io.EOF. An invalid line is an *inputError.
func (r *recordReader) next() (client.Record, error) {
	text, err := r.cleanLine()
	for err == nil && r.format == formatJSON && len(bytes.TrimSpace(text)) == 0 {
		r.lines++
		text, err = r.cleanLine()
	}
	if err != nil {
		switch bad, isNoText := errors.AsType[*textin.EncodingError](err); {
		case isNoText:
			err = &inputError{r.lines + 1, errors.New(bad.Reason)}
		case errors.Is(err, errLineTooLong):
			err = &inputError{r.lines + 1, err}
		case !errors.Is(err, io.EOF):
			err = fmt.Errorf("line %d: %w", r.lines+1, err)
		}
		return client.Record{}, err
	}
	r.lines++
	rec, err := parseRecord(text, r.format)
	if err == nil && rec.Bytes() > nova.MaxBatchBytes {
		err = fmt.Errorf("the record has %d bytes with overhead, at most %d are allowed", rec.Bytes(), nova.MaxBatchBytes)
	}
	if err != nil {
		return client.Record{}, &inputError{r.lines, err}
	}
	return rec, nil
}

// cleanLine returns the next line without a byte order mark or the CR of a CRLF, unless the format is raw.
func (r *recordReader) cleanLine() ([]byte, error) {
	if r.format == formatRaw {
		return r.line()
	}
	if r.lines == 0 {
		text, encoding, err := openText(r.r)
		if err != nil {
			return nil, err
		}
		if r.format != formatText { // a CR can be part of a text
			text = textin.WithLF(text)
		}
		r.r = bufio.NewReaderSize(text, 64<<10)
		if encoding != "" && r.format == formatText {
			r.warn.once("line", 1, encoding+" with a byte order mark is stored as plain UTF-8; --format raw keeps every byte")
		}
	}
	text, err := r.line()
	if r.format != formatText {
		return bytes.TrimPrefix(text, []byte(textin.BOM)), err // of files that were concatenated
	}
	text, crlf := bytes.CutSuffix(text, []byte("\r"))
	if crlf {
		r.warn.once("line", r.lines+1, "the CR at the end of a line is not stored; --format raw keeps every byte")
	}
	if !utf8.Valid(text) || bytes.IndexByte(text, 0) >= 0 {
		r.warn.once("line", r.lines+1, "this is not UTF-8 text; it is stored without conversion")
	} else if bytes.IndexByte(text, '\r') >= 0 {
		r.warn.once("line", r.lines+1, "a CR without LF does not end a line; it is stored in the body")
	}
	return text, err
}

// openText returns r without its byte order mark, and the name of the marked encoding, if any. Only UTF-16 goes through
// textin.NewReader, which would hold back a short first line of a pipe, and refuse bodies that are not UTF-8.
func openText(r *bufio.Reader) (text io.Reader, encoding string, err error) {
	head, err := r.Peek(1)
	if mayBeMark := err == nil && head[0] >= textin.BOM[0]; mayBeMark {
		head, err = r.Peek(len(textin.BOM))
	}
	text = r
	if errors.Is(err, io.EOF) { // a terminal reports its end only once
		text, err = bytes.NewReader(head), nil
	}
	switch {
	case textin.IsUTF16(head):
		return textin.NewReader(text), "UTF-16", err
	case string(head) == textin.BOM:
		_, err = r.Discard(len(head))
		return text, "UTF-8", err
	}
	return text, "", err
}

// line reads a line without its newline, which the last line may lack.
func (r *recordReader) line() ([]byte, error) {
	var text []byte
	for {
		part, err := r.r.ReadSlice('\n')
		text = append(text, part...)
		switch {
		case len(text) > maxLine:
			return nil, r.tooLong(text)
		case errors.Is(err, bufio.ErrBufferFull):
		case errors.Is(err, io.EOF) && len(text) > 0:
			return text, nil
		case err != nil:
			return nil, err
		default:
			return text[:len(text)-1], nil
		}
	}
}

// tooLong returns errLineTooLong, with the likely cause if the start of the line shows one.
func (r *recordReader) tooLong(text []byte) error {
	switch {
	case r.format == formatJSON && arrayStart.Match(text):
		return fmt.Errorf("%w; %w", errArray, errLineTooLong)
	case r.format == formatText && bytes.Count(text, []byte("\r")) > 1:
		return fmt.Errorf("a CR without LF does not end a line, so %w", errLineTooLong)
	}
	return errLineTooLong
}

var (
	arrayStart       = regexp.MustCompile(`^\s*\[\s*([{\]"]|$)`)
	errArray   error = &hintError{
		errors.New("this is a JSON array, and each line must be one record"), "convert the input with: jq -c '.[]'",
	}
)

func parseRecord(text []byte, format string) (rec client.Record, err error) {
	switch format {
	case formatBase64:
		rec.Body, err = base64.StdEncoding.DecodeString(string(bytes.TrimSpace(text)))
	case formatJSON:
		return parseJSON(text)
	default:
		rec.Body = text
	}
	return rec, err
}

func parseJSON(text []byte) (client.Record, error) {
	if arrayStart.Match(text) {
		return client.Record{}, errArray
	}
	type Record = nova.JSONRecord // errors name the embedded field
	var in *struct {
		Record
		// nova read prints these two; the stream assigns new ones.
		SeqNum    uint64 `json:"seq_num"`
		Timestamp int64  `json:"timestamp"`
	}
	err := textin.JSON{}.Unmarshal(text, &in)
	if bad, ok := errors.AsType[*textin.JSONError](err); ok {
		err = fmt.Errorf("column %d: %s", bad.Column, bad.Reason)
	} else if err == nil && in == nil {
		err = errors.New("null is not a record")
	}
	if string(bytes.TrimSpace(text)) == "{" {
		return client.Record{}, &hintError{err, "a record must be on one line; convert indented JSON with: jq -c ."}
	} else if err != nil {
		return client.Record{}, &hintError{err, `each line is one record, such as {"body_text":"hello"}; --format text stores the lines themselves`}
	}
	decoded, err := in.Decode(formatBase64)
	rec := client.Record{Body: decoded.Body}
	for _, h := range decoded.Headers {
		rec.Headers = append(rec.Headers, client.Header(h))
	}
	return rec, err
}

// appendRecord adds a record as a line of the format.
func appendRecord(b []byte, rec client.SequencedRecord, format string) ([]byte, error) {
	switch format {
	case formatBase64:
		b = base64.StdEncoding.AppendEncode(b, rec.Body)
	case formatJSON:
		out := recordFacts{SeqNum: &rec.SeqNum, Timestamp: &rec.Timestamp, Body: append([]byte{}, rec.Body...)}
		for _, h := range rec.Headers {
			out.Headers = append(out.Headers, headerFacts{Name: h.Name, Value: append([]byte{}, h.Value...)})
		}
		text, err := json.Marshal(out)
		if err != nil {
			return b, err
		}
		b = append(b, cli.EscapeJSON(string(text))...)
	default:
		b = append(b, rec.Body...)
	}
	return append(b, '\n'), nil
}
