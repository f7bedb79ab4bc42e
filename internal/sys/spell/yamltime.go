package spell

import (
	"fmt"
	"regexp"
)

// yamlTime matches a timestamp of https://yaml.org/type/timestamp.html that has a time zone. The zone may also
// lack its colon, as in the output of date +%z.
var yamlTime = regexp.MustCompile(`^(\d{4})-(\d\d?)-(\d\d?)(?:[Tt]|[ \t]+)` +
	`(\d\d?):(\d\d:\d\d(?:\.\d+)?)[ \t]*(?:Z|([-+])(?:(\d\d?)(?::(\d\d))?|(\d\d)(\d\d)))$`)

// RFC3339 rewrites a YAML timestamp, such as "2030-01-31 12:00:00 +1", in the form of RFC 3339. It returns any other
// text unchanged. That includes a time without a zone, which is UTC to YAML but often local time to its author.
func RFC3339(text string) string {
	m := yamlTime.FindStringSubmatch(text)
	if m == nil {
		return text
	}

	zone := "Z"
	if sign := m[6]; sign != "" {
		zone = fmt.Sprintf("%s%02s:%02s", sign, m[7]+m[9], m[8]+m[10])
	}
	return fmt.Sprintf("%s-%02s-%02sT%02s:%s%s", m[1], m[2], m[3], m[4], m[5], zone)
}
