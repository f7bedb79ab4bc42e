package rowcodec

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"encoding/json/jsontext"
	"math"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// leaf appends an unwrapped item that has no parts. It takes the form of another value of the same field, if form is not nil.
func (p *patcher) leaf(it item, form *node) {
	switch x := it.v.Interface().(type) {
	case bool:
		p.out = strconv.AppendBool(p.out, x)
	case string:
		if form.kind() == '0' && isNumber(x) && (it.fd.ContainingMessage().FullName() != valueName || wouldRound(x)) {
			p.out = append(p.out, x...)
		} else {
			p.text(x)
		}
	case []byte:
		p.text(base64Of(form).EncodeToString(x))
	case protoreflect.EnumNumber:
		p.enum(it.fd.Enum(), x, form)
	case protoreflect.Message:
		text, err := protojson.Marshal(x.Interface())
		if err != nil {
			p.refuse("", err.Error())
		} else if x.Descriptor().Name() == "Timestamp" && form.kind() == '"' {
			text = timeLike(text, form.unquoted())
		}
		p.out = append(p.out, text...)
	case int64, uint64:
		p.number(it.v.String(), form, !p.plain)
	case float32, float64:
		p.float(it, form)
	default:
		p.number(it.v.String(), form, false)
	}
}

func (p *patcher) text(s string) {
	var err error
	if p.out, err = jsontext.AppendQuote(p.out, s); err != nil {
		p.refuse("", errNotUTF8.Error())
	}
}

// isNumber reports whether s is a JSON number.
func isNumber(s string) bool {
	return s != "" && strings.Trim(s, "+-.0123456789eE") == "" && json.Valid([]byte(s))
}

// number appends a number, in quotes if form has them or, without a form, if quoted is set. After 2.0 it writes 3.0, since
// some languages read 3 as another type, but not for an integer that they would then round.
func (p *patcher) number(text string, form *node, quoted bool) {
	if form != nil && isNumber(form.unquoted()) {
		quoted = form.kind() == '"'
		exact := len(text) <= 15 || form.fd.Kind() == protoreflect.DoubleKind || form.fd.Kind() == protoreflect.FloatKind
		if exact && bytes.ContainsAny(form.text, ".eE") && !strings.ContainsAny(text, ".e") {
			text += ".0"
		}
	}
	if quoted {
		p.text(text)
	} else {
		p.out = append(p.out, text...)
	}
}

func (p *patcher) float(it item, form *node) {
	text, err := json.Marshal(it.v.Interface())
	untyped := it.fd.ContainingMessage().FullName() == valueName
	switch f := it.v.Float(); {
	case err == nil:
		p.number(string(text), form, false)
	case untyped:
		p.refuse("", "a google.protobuf.Value can't hold NaN or an infinity")
	case math.IsNaN(f):
		p.text("NaN")
	case f > 0:
		p.text("Infinity")
	default:
		p.text("-Infinity")
	}
}

func (p *patcher) enum(ed protoreflect.EnumDescriptor, n protoreflect.EnumNumber, form *node) {
	switch named := ed.Values().ByNumber(n); {
	case ed.FullName() == nullName:
		p.out = append(p.out, "null"...)
	case named != nil && form.kind() != '0':
		p.text(string(named.Name()))
	case isUnknownName(ed, n) && p.names[n] != nil:
		p.out = append(p.out, p.names[n].text...)
	case isUnknownName(ed, n) && p.names != nil:
		p.refuse("", "it was read from an enum name that neither the schema nor this value has; add the name to the enum, or set another value")
	default:
		p.out = strconv.AppendInt(p.out, int64(n), 10)
	}
}

// base64Of returns the variant of base64 that form shows, or else the standard one.
func base64Of(form *node) *base64.Encoding {
	e := base64.StdEncoding
	if form.kind() != '"' {
		return e
	}
	if form.base64 != nil {
		return form.base64
	}
	text := form.unquoted()
	if strings.ContainsAny(text, "-_") {
		e = base64.URLEncoding
	}
	if len(text)%4 != 0 {
		e = e.WithPadding(base64.NoPadding)
	}
	form.base64 = e
	return e
}

// timeLike returns a time in JSON with the offset of form, and with at least its decimals.
func timeLike(utc []byte, form string) []byte {
	t, _ := time.Parse(`"`+time.RFC3339Nano+`"`, string(utc))
	model, err := time.Parse(time.RFC3339Nano, form)
	_, offset := model.Zone()
	if t = t.In(time.FixedZone("", offset)); err != nil || t.Year() < 1 || t.Year() > 9999 {
		return utc
	}
	zone := strings.LastIndexAny(form, "Z+-")
	_, decimals, _ := strings.Cut(form[:zone], ".")
	digits := strings.TrimPrefix(t.Format(".000000000"), ".")
	if digits = digits[:max(len(strings.TrimRight(digits, "0")), min(len(decimals), len(digits)))]; digits != "" {
		digits = "." + digits
	}
	return []byte(`"` + t.Format("2006-01-02T15:04:05") + digits + form[zone:] + `"`)
}
