package rowcodec

import (
	"strconv"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// exactDigits is the length up to which a double holds every integer.
const exactDigits = 15

// isUntyped reports whether md is Value, ListValue or Struct, which hold numbers as doubles. md may be nil.
func isUntyped(md protoreflect.MessageDescriptor) bool {
	return md != nil && md.ParentFile().Path() == "google/protobuf/struct.proto"
}

// mayContain reports whether is is true of md or of a message in it. An Any or an extension may be any message.
func mayContain(md protoreflect.MessageDescriptor, is func(protoreflect.MessageDescriptor) bool, seen map[protoreflect.FullName]bool) bool {
	if md == nil || seen[md.FullName()] {
		return false
	}
	seen[md.FullName()] = true
	for i := range md.Fields().Len() {
		if mayContain(md.Fields().Get(i).Message(), is, seen) {
			return true
		}
	}
	return is(md) || md.FullName() == anyName || md.ExtensionRanges().Len() > 0
}

// hasLongDigits reports whether text has more than exactDigits digits in a row.
func hasLongDigits(text []byte) bool {
	run := 0
	for _, c := range text {
		if c < '0' || c > '9' {
			run = 0
		} else if run++; run > exactDigits {
			return true
		}
	}
	return false
}

// wouldRound reports whether n is an integer that has other digits as a double.
func wouldRound(n string) bool {
	f, _ := strconv.ParseFloat(n, 64) // infinite if out of range
	return !strings.ContainsAny(n, ".eE") && strconv.FormatFloat(f, 'f', -1, 64) != n
}
