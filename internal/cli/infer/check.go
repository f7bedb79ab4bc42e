package infer

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/typedfold/fold/internal/row/keyenc"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/schema"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// check compiles r.Proto, and records how its tables read the rows.
func (r *Result) check(ctx context.Context, rows []*row) error {
	codecs, err := compileTables(ctx, r.Proto)
	if err != nil {
		return err
	}
	for _, c := range codecs {
		r.Tables = append(r.Tables, Table{
			Message: string(c.Schema.Message.Name()), Pattern: c.Schema.Key(), Codec: strings.TrimPrefix(c.Schema.Codec.String(), "CODEC_"),
		})
	}
	for _, row := range rows {
		// The first match is the right one, since user.count is declared before user.{id}.
		i := slices.IndexFunc(codecs, func(c *rowcodec.Table) bool { return c.Schema.Matches(row.Key) })
		if i < 0 {
			r.Misfits = append(r.Misfits, Misfit{row.Key, "no table: its pattern would overlap one given with --key; give it a --key too, with a literal that tells them apart"})
			continue
		}
		r.Tables[i].Keys++
		if reason := misfit(codecs[i], row); reason != "" {
			r.Tables[i].Misfits++
			r.Misfits = append(r.Misfits, Misfit{row.Key, reason})
		}
	}
	return ctx.Err()
}

func compileText(ctx context.Context, path, text string) (protoreflect.FileDescriptor, error) {
	file, err := compile(ctx, path, func(name string) ([]byte, error) {
		if name != path {
			return nil, fs.ErrNotExist
		}
		return []byte(text), nil
	})
	if err != nil {
		return nil, err
	}
	// The plugins validate a file in this way, and its lookups by name are faster.
	return protodesc.NewFile(protodesc.ToFileDescriptorProto(file), protoregistry.GlobalFiles)
}

func compileTables(ctx context.Context, text string) (codecs []*rowcodec.Table, err error) {
	file, err := compileText(ctx, "inferred.proto", text)
	if err != nil {
		return nil, err
	}
	for i := range file.Messages().Len() {
		c, err := rowcodec.Compile(dynamicpb.NewMessageType(file.Messages().Get(i)))
		if err != nil {
			return nil, err
		}
		for _, other := range codecs {
			if key, ok := schema.Overlap(other.Schema, c.Schema); ok {
				return nil, fmt.Errorf("tables %s and %s both match %q", other.Name, c.Name, key)
			}
		}
		codecs = append(codecs, c)
	}
	return codecs, nil
}

// misfit returns why the table does not read a row exactly, or "".
func misfit(c *rowcodec.Table, r *row) string {
	m := c.New()
	if err := c.Decode(r.Value, "", m); err != nil {
		return "rejected: " + undecodable(c, r, err)
	}
	for i, token := range c.Schema.Pattern {
		if token.Var < 0 {
			continue
		}
		v := &c.Schema.Vars[token.Var]
		text := r.token(i, v.Tail)
		if !every(strings.Split(text, "."), func(token string) bool { return keyenc.InImage(v.Enc, v.Kind, token) }) {
			return fmt.Sprintf("rejected: {%s} is not a valid %v", v.Name, v.Kind)
		}
		if !v.KeyOnly() && !c.Fills() && m.ProtoReflect().Get(v.Field()).String() != text {
			return fmt.Sprintf("rejected: field %s differs from the key", v.Name)
		}
	}
	written, err := c.Encode(m)
	switch {
	case r.malformed && c.Schema.Codec == foldv1.Codec_CODEC_RAW:
		return "broken: the value begins as JSON but is not valid; the table reads it as it is"
	case err != nil, c.Schema.Codec == foldv1.Codec_CODEC_RAW && !bytes.Equal(written, r.Value):
		return "inexact: the value can't be written back"
	case c.ReadsProto() && hasUnknown(m):
		return "inexact: the value has fields that the message lacks"
	case c.ReadsProto(), c.Schema.Codec == foldv1.Codec_CODEC_RAW, r.json == nil:
		return ""
	}
	if path, ok := preserved(r.json, parseJSON(written)); !ok {
		return fmt.Sprintf("inexact: value%.200s would be rounded or dropped", path)
	}
	return ""
}

// undecodable describes a decoding error without its text, which may quote a secret.
func undecodable(c *rowcodec.Table, r *row, err error) string {
	switch {
	case c.ReadsProto():
		return "the value is not binary protobuf of this message"
	case r.kind == kindBinary:
		return "the value has control characters or is not UTF-8, and the table's others are JSON"
	case r.cut:
		return "the value is not valid JSON: it is cut off"
	case r.kind&kindNotJSON != 0:
		return "the value is not valid JSON"
	case r.kind != kindObject && c.Schema.Codec == foldv1.Codec_CODEC_JSON:
		return "the value is not a JSON object, and the table's others are"
	case strings.Contains(err.Error(), "duplicate"):
		return "a JSON object has the same name twice"
	case strings.Contains(err.Error(), "escape"):
		return "a JSON string has half of a surrogate pair"
	}
	return "the JSON has a type or a number that the table's fields don't hold"
}

// preserved reports whether got has all that want has, or else the path of a difference. Null counts as absent, and a
// number or a time may be spelled in another way.
func preserved(want, got any) (path string, ok bool) {
	switch want := want.(type) {
	case nil:
		list, isList := got.([]any)
		o, isObject := got.(object)
		return "", got == nil || (isList || isObject) && len(list)+len(o) == 0
	case object:
		have := columnsOf([]any{got})
		for _, m := range want {
			if path, ok := preserved(m.value, append(have.values[m.name], nil)[0]); !ok {
				return "." + m.name + path, false
			}
		}
		return "", have.objects == 1
	case []any:
		have, isList := got.([]any)
		for i := range min(len(want), len(have)) {
			if path, ok := preserved(want[i], have[i]); !ok {
				return fmt.Sprintf("[%d]%s", i, path), false
			}
		}
		return "", isList && len(have) == len(want)
	}
	return "", want == got || sameScalar(want, got)
}

func sameScalar(want, got any) bool {
	if a, ok := instant(want); ok {
		b, ok := instant(got)
		return ok && a.Equal(b)
	}
	if kindOf(want) != kindNumber && kindOf(got) != kindNumber {
		return false
	}
	if text, ok := want.(string); ok && !quotedNumber.MatchString(text) {
		return false
	}
	a, b := json.Number(fmt.Sprint(want)), json.Number(fmt.Sprint(got))
	x, _ := a.Float64()
	y, err := b.Float64()
	return a == b || err == nil && x == y && fitsDouble(string(a))
}
