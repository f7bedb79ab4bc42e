package infer

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/csv"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/sys/textin"
)

const (
	maxRecord = 16 << 20
	// sniffBytes is how far into a file its first record or its header must be.
	sniffBytes = 64 << 10
)

var jsonStart = regexp.MustCompile(`^(\s|(#|//).*\n)*([{\[]|$)`)

// ReadFile calls add with each entry of JSON lines, a JSON array or CSV, until add returns an error.
func ReadFile(r io.Reader, add func(Entry) error) error {
	in := bufio.NewReaderSize(textin.NewReader(r), sniffBytes)
	head, err := in.Peek(sniffBytes)
	if !bytes.Contains(head, []byte("\n")) && bytes.Contains(head, []byte("\r")) { // otherwise a CR may be part of a value
		in = bufio.NewReaderSize(textin.WithLF(in), sniffBytes)
		head, err = in.Peek(sniffBytes)
	}
	switch {
	case err != nil && !errors.Is(err, io.EOF):
		return err
	case jsonStart.Match(head):
		return readJSON(bufio.NewReaderSize(in, maxRecord), add)
	}
	return readCSV(in, head, add)
}

// record is one entry of a file. Names match in any letter case.
type record struct {
	Key       json.RawMessage
	Value     json.RawMessage
	Base64    *string `json:"value_base64"`
	Operation any
}

var removal = whole(`(kv-)?(del|delete|purge)`)

func (r *record) parse(text []byte) (e Entry, err error) {
	if err := json.Unmarshal(text, r); err != nil {
		return e, fmt.Errorf("invalid JSON: %w", err)
	}
	operation, _ := r.Operation.(string)
	isRemoval := operation != "" && removal.MatchString(operation)
	e = Entry{Key: string(unquote(r.Key)), Value: unquote(r.Value), Deleted: isRemoval}
	switch {
	case r.Key == nil || r.Key[0] > '9': // neither a string nor a number
		err = errors.New(`the object has no "key"`)
	case r.Base64 != nil && r.Value != nil:
		err = errors.New(`the object has both "value" and "value_base64"`)
	case r.Base64 != nil:
		e.Value, err = base64.StdEncoding.DecodeString(*r.Base64)
	case r.Value == nil && !e.Deleted:
		err = errors.New(`the object has no "value" or "value_base64"`)
	}
	return e, err
}

// unquote returns the text of a JSON string, and other JSON as it is.
func unquote(value []byte) []byte {
	var text string
	if len(value) > 0 && value[0] == '"' && json.Unmarshal(value, &text) == nil {
		return []byte(text)
	}
	return value
}

// readJSON reads objects, which may span lines. It skips comments and the punctuation of an array between them.
func readJSON(in *bufio.Reader, add func(Entry) error) error {
	d := new(jsontext.Decoder)
	for line, comment := 1, false; ; {
		c, _, err := in.ReadRune()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
		case c == '\n':
			line, comment = line+1, false
		case comment || c == '#' || c == '/':
			comment = true
		case c == '{':
			var e Entry
			var text []byte
			_ = in.UnreadRune() // it was just read
			if text, err = readObject(in, d); err != nil {
				break
			}
			if e, err = new(record).parse(text); err == nil {
				err = add(e)
				line += bytes.Count(text, []byte("\n"))
			}
		case !strings.ContainsRune(" \t\r,[]\ufeff\x1a", c): // joined files have several marks; DOS ends one with ^Z
			err = fmt.Errorf("expected a JSON object, found %q", c)
		}
		if errors.As(err, new(*textin.EncodingError)) { // it has its own line
			return err
		} else if err != nil {
			return fmt.Errorf("line %d: %w", line, err)
		}
	}
}

// readObject returns the next JSON value, which is valid until the next read. A decoder that read from in by itself
// would take what follows the value too.
func readObject(in *bufio.Reader, d *jsontext.Decoder) ([]byte, error) {
	for size := in.Buffered(); ; size = min(2*size, maxRecord) {
		text, readErr := in.Peek(size)
		resetDecoder(d, text)
		object, err := d.ReadValue()
		bad, isBad := errors.AsType[*jsontext.SyntacticError](err)
		switch {
		case !isBad:
			_, _ = in.Discard(len(object)) // it is buffered
			return object, err
		case !errors.Is(err, io.ErrUnexpectedEOF):
			return nil, fmt.Errorf("invalid JSON: %w", bad.Err)
		case errors.Is(readErr, io.EOF):
			return nil, errors.New("the object lacks a closing brace or quote")
		case readErr != nil:
			return nil, readErr
		case size == maxRecord:
			return nil, fmt.Errorf("the object is not closed within %d MiB", maxRecord>>20)
		}
	}
}

// resetDecoder makes d read text. It allows repeated names and unpaired surrogates, which stored values may have.
func resetDecoder(d *jsontext.Decoder, text []byte) {
	d.Reset(bytes.NewBuffer(text), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
}

// header describes the first row of a table.
type header struct {
	end, line           int // in the file
	comma               rune
	key, value, columns int
	base64              bool
	spaced              bool // a space follows each comma
}

// findHeader returns the first line with the columns key and value. Titles may come before it.
func findHeader(head []byte) (h header, ok bool) {
	for line := range strings.Lines(string(head)) {
		h.end, h.line = h.end+len(line), h.line+1
		for _, h.comma = range ",;\t|" {
			cells := strings.Split(strings.ToLower(line), string(h.comma))
			for i := range cells {
				cells[i] = strings.Trim(cells[i], "\" \t\r\n\u00a0\ufeff")
			}
			h.key, h.value, h.columns = slices.Index(cells, "key"), slices.Index(cells, "value"), len(cells)
			if h.base64 = h.value < 0; h.base64 {
				h.value = slices.Index(cells, "value_base64")
			}
			if h.key >= 0 && h.value >= 0 {
				h.spaced = h.comma != '\t' && strings.Contains(line, string(h.comma)+" ")
				return h, true
			}
		}
	}
	return h, false
}

func readCSV(in *bufio.Reader, head []byte, add func(Entry) error) error {
	h, ok := findHeader(head)
	if !ok {
		return errors.New(`the file has neither JSON objects nor a CSV header with the columns "key" and "value"`)
	}
	_, _ = in.Discard(h.end) // it is buffered
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, maxRecord)
	var text []byte // of the current row
	quotes, buffer := 0, bufio.NewReader(nil)
	for line := h.line + 1; lines.Scan() && lines.Err() == nil; line++ { // an error cuts the last line short
		if len(text) == 0 {
			h.line = line
		}
		text, quotes = append(append(text, lines.Bytes()...), '\n'), quotes+bytes.Count(lines.Bytes(), []byte(`"`))
		if len(text) > maxRecord {
			break
		} else if quotes%2 == 1 {
			continue
		}
		// People don't quote the JSON that they paste. LazyQuotes takes it, but would hide a quote that is never closed.
		buffer.Reset(bytes.NewReader(text))
		r := csv.NewReader(buffer)
		r.Comma, r.LazyQuotes, r.TrimLeadingSpace = h.comma, true, h.spaced
		rows, err := r.ReadAll()
		for i := 0; err == nil && i < len(rows); i++ {
			err = h.addRow(rows[i], add)
		}
		if err != nil {
			return fmt.Errorf("line %d: %w", h.line, err)
		}
		text = text[:0]
	}
	if isOpen := len(text) > 0 && lines.Err() == nil; isOpen || errors.Is(lines.Err(), bufio.ErrTooLong) {
		return fmt.Errorf("from line %d on: a quote is not closed, or a row exceeds %d MiB", h.line, maxRecord>>20)
	}
	return lines.Err()
}

func (h header) addRow(cells []string, add func(Entry) error) (err error) {
	blank := func(cell string) bool { return strings.Trim(cell, " \t\x1a") == "" }
	switch {
	case every(cells, blank), h.key == 0 && strings.HasPrefix(cells[0], "#"):
		return nil
	case len(cells) <= max(h.key, h.value), !every(cells[min(h.columns, len(cells)):], blank):
		return fmt.Errorf("the row has %d cells, and the header has %d", len(cells), h.columns)
	}
	e := Entry{Key: strings.TrimSpace(cells[h.key]), Value: []byte(cells[h.value])}
	if strings.EqualFold(e.Key, "key") && strings.EqualFold(cells[h.value], "value") { // the header of a joined file
		return nil
	}
	if h.base64 {
		if e.Value, err = base64.StdEncoding.DecodeString(cells[h.value]); err != nil {
			return err
		}
	}
	return add(e)
}
