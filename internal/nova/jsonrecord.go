package nova

import (
	"encoding/json"
	"errors"
	"fmt"
)

// JSONRecord is a record to append, as JSON over HTTP and in a line of nova append. It has at most one of the three bodies.
type JSONRecord struct {
	Body       json.RawMessage `json:"body"`
	BodyText   *string         `json:"body_text"`
	BodyBase64 json.RawMessage `json:"body_base64"`
	Headers    []struct {
		Name      string          `json:"name"`
		Value     json.RawMessage `json:"value"`
		ValueText *string         `json:"value_text"`
	} `json:"headers"`
}

// Decode returns the record. format applies to the field body only: "base64", "text" or "json".
func (r *JSONRecord) Decode(format string) (rec Record, err error) {
	if rec.Body, err = r.body(format); err != nil {
		return rec, err
	}
	if len(r.Headers) > 0 {
		rec.Headers = make([]Header, len(r.Headers))
	}
	for i, h := range r.Headers {
		rec.Headers[i].Name = h.Name
		switch {
		case h.ValueText == nil:
			rec.Headers[i].Value, err = fromBase64(h.Value, "value", "value_text")
		case given(h.Value):
			err = errors.New(`give only one of "value" and "value_text"`)
		default:
			rec.Headers[i].Value = []byte(*h.ValueText)
		}
		if err != nil {
			return rec, fmt.Errorf("header %d: %w", i+1, err)
		}
	}
	return rec, nil
}

func (r *JSONRecord) body(format string) ([]byte, error) {
	switch text, base64 := r.BodyText != nil, given(r.BodyBase64); {
	case text && base64, given(r.Body) && (text || base64):
		return nil, errors.New(`give only one of "body", "body_text" and "body_base64"`)
	case text:
		return []byte(*r.BodyText), nil
	case base64:
		return fromBase64(r.BodyBase64, "body_base64", "body_text")
	case format == "json":
		return r.Body, nil
	case format == "text" && given(r.Body):
		var s string
		if json.Unmarshal(r.Body, &s) != nil {
			return nil, errors.New(`"body" is not a string; format=json takes any JSON value`)
		}
		return []byte(s), nil
	}
	return fromBase64(r.Body, "body", "body_text")
}

func given(raw json.RawMessage) bool { return len(raw) > 0 && string(raw) != "null" }

func fromBase64(raw json.RawMessage, name, textName string) (b []byte, err error) {
	if given(raw) && json.Unmarshal(raw, &b) != nil {
		return nil, fmt.Errorf("%q is not a base64 string; for text use %q", name, textName)
	}
	return b, nil
}
