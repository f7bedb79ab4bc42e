package schema

import (
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// initialisms are the words that Go style writes in one case. The list is closed: a word added to it renames
// generated fields.
var initialisms = map[string]bool{
	"acl": true, "api": true, "ascii": true, "cpu": true, "css": true, "dns": true, "eof": true, "guid": true,
	"html": true, "http": true, "https": true, "id": true, "ip": true, "json": true, "qps": true, "ram": true,
	"rpc": true, "sla": true, "smtp": true, "sql": true, "ssh": true, "tcp": true, "tls": true, "ttl": true,
	"udp": true, "ui": true, "uid": true, "uri": true, "url": true, "utf8": true, "uuid": true, "vm": true,
	"xml": true,
}

// fieldGoName turns node_id into NodeID and spec.host into SpecHost.
func fieldGoName(name string) string {
	var b strings.Builder
	for word := range strings.FieldsFuncSeq(name, func(r rune) bool { return r == '_' || r == '.' }) {
		if initialisms[word] {
			b.WriteString(strings.ToUpper(word))
			continue
		}
		if b.Len() > 0 && isDigit(word[0]) && isDigit(b.String()[b.Len()-1]) {
			b.WriteByte('_') // a_1_2 and a_12 stay two names
		}
		b.WriteString(strings.ToUpper(word[:1]) + word[1:])
	}
	if s := b.String(); s != "" && !isDigit(s[0]) {
		return s
	}
	return "X" + b.String()
}

// BucketGoName returns the generated name of a bucket's schema: AppConfig for "app-config".
func BucketGoName(bucket string) string { return fieldGoName(strings.ReplaceAll(bucket, "-", "_")) }

// messageGoName returns protoc-gen-go's name for the message: Outer_Inner for a nested one.
func messageGoName(md protoreflect.MessageDescriptor) string {
	name := string(md.FullName())
	if pkg := string(md.ParentFile().Package()); pkg != "" {
		name = strings.TrimPrefix(name, pkg+".")
	}
	var b strings.Builder
	for i := range len(name) {
		c := name[i]
		beforeLower := i+1 < len(name) && isLower(name[i+1])
		switch {
		case c == '.' && beforeLower:
		case c == '.':
			b.WriteByte('_')
		case c == '_' && (i == 0 || name[i-1] == '.'):
			b.WriteByte('X')
		case c == '_' && beforeLower:
		case isLower(c) && (i == 0 || !isLower(name[i-1]) && !isUpper(name[i-1])):
			b.WriteByte(c - 'a' + 'A')
		default:
			b.WriteByte(c)
		}
	}
	return b.String()
}

func isExportedName(s string) bool {
	if s == "" || !isUpper(s[0]) {
		return false
	}
	for i := range len(s) {
		if c := s[i]; !isLower(c) && !isDigit(c) && !isUpper(c) && c != '_' {
			return false
		}
	}
	return true
}

func isLower(c byte) bool { return c >= 'a' && c <= 'z' }
func isUpper(c byte) bool { return c >= 'A' && c <= 'Z' }
func isDigit(c byte) bool { return c >= '0' && c <= '9' }
