package infer

import (
	"regexp"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"
)

// whole matches any of the space-separated expressions as the whole text, in any letter case.
func whole(list string) *regexp.Regexp {
	return regexp.MustCompile(`^(?i:` + strings.Join(strings.Fields(list), "|") + `)$`)
}

// Tokens of keys.
var (
	digits      = whole(`\d+`)
	generatedID = whole(`-?\d[-\d_TZ]* .*[0-9a-f]{8}-[0-9a-f]{4}-.* [0-9a-f]{12,} .*\d{3}.* .*\d[a-z]+\d.* .*[=/].*`)
	numberedID  = whole(`.*\d.* .{30,}`)
	digitWord   = whole(`v\d+((alpha|beta)\d*)? s3 k8s ec2 oauth2 ipv[46] i18n l10n 2fa co2 sha\d+ md5 x509 b2[bc]`)
	environment = whole(`prod production staging stage stg dev development qa uat sandbox`)
	region      = whole(`(us|eu|ap|sa|ca|af|me|europe|asia)(-(east|west|north|south|central)\w*(-\d\w?)?) us eu apac emea`)
	locale      = whole(`(en|de|fr|es|it|ja|zh|pt|nl|ko|ru|pl|sv)([-_][a-z]{2})?`)
	date        = whole(`\d{4}-\d\d-\d\d 20\d\d[01]\d[0-3]\d`)
	year        = whole(`20[0-4]\d`)
	ipv4        = whole(`\d{1,3}(\.\d{1,3}){3}([-_/]\d+)?`)
	version     = whole(`v?\d{1,3}(\.\d+){2}(-.*)? v\d+\.\d+`)
	topLevel    = whole(`com net org io edu gov local internal example arpa`)
	extension   = whole(`json ya?ml toml txt conf ini xml html css js md png jpe?g svg pdf pem crt csv gz zip`)
	versionWord = whole(`.*version.* ver fw firmware release`)
	settingWord = whole(`(flag|feature|toggle|setting|config)s? ff cfg`)
	indexWord   = whole(`by[-_]?.+ idx index v\d+ config settings state status meta global current latest leader version`)
	// metaWord matches the last token of a key that describes its neighbors.
	metaWord = whole(`_.* status version latest current leader`)
	// noun matches literals that are usually followed by the name of one such thing.
	noun = whole(`(counter|tag|role|event|tenant|org|account|customer|user|team|group|project|app|service|svc|instance|node|host|device|sensor|site|zone|` +
		`region|env|cluster|namespace|session|order|cart|product|item|job|task|worker|queue|route|flag|feature|lock|lease|room|player|token|shard)s?`)
	// owner matches literals that name the variable after them, even if another one follows.
	owner = whole(`(tenant|org|account|customer|user|team|project|app|service|svc|cluster|zone|region|site)s?`)
	// section matches literals under which each key is usually a document of its own kind.
	section = whole(`config cfg settings meta system sys global`)
)

// Names of JSON fields, in snake case.
var (
	idField = whole(`(.*_)?(id|key|no|number)`)
	ownID   = whole(`(.*_)?(ids?|uuid)`)
	// groupField matches plurals that usually hold unlike things under fixed names.
	groupField    = whole(`(.*_)?(options|opts|details|credentials|coords|coordinates|dimensions|bounds|preferences)`)
	kindField     = whole(`(.*_)?(type|kind)`)
	mapField      = whole(`(.*_)?(labels|tags|annotations|headers|env|vars|attributes|attrs|overrides|weights|translations|variants|(by|per)_.*)`)
	openField     = whole(`meta metadata extra params properties props`)
	fractionField = whole(`(.*_)?(temp|temperature|humidity|pressure|voltage|lat|latitude|lon|lng|longitude|price|ratio|percent|percentage|pct)`)
)

// isValue reports whether a token looks like data, and not like a word that a programmer chose.
func isValue(token string) bool {
	return (numberedID.MatchString(token) || generatedID.MatchString(token)) && !digitWord.MatchString(token) ||
		environment.MatchString(token) || region.MatchString(token)
}

var (
	wordStart = regexp.MustCompile(`([a-z0-9])([A-Z])|([A-Z])([A-Z][a-z]{2})`)
	separator = regexp.MustCompile(`[^a-z0-9]+`)
)

// snake returns text in ASCII lower_snake_case. The result may be empty.
func snake(text string) string {
	text = strings.Map(func(c rune) rune {
		if unicode.Is(unicode.Mn, c) {
			return -1
		}
		return c
	}, norm.NFKD.String(strings.ReplaceAll(text, "ß", "ss")))
	text = strings.ToLower(wordStart.ReplaceAllString(text, "${1}${3}_${2}${4}"))
	return strings.Trim(separator.ReplaceAllString(text[:min(len(text), 80)], "_"), "_")
}

// identifier is like snake, but begins with prefix if the result would not begin with a letter.
func identifier(text, prefix string) string {
	if text = snake(text); text == "" || text[0] <= '9' {
		return strings.TrimSuffix(prefix+"_"+text, "_")
	}
	return text
}

// camel returns the default JSON name of a field.
func camel(name string) string {
	words := strings.Split(name, "_")
	for i, w := range words {
		if i > 0 && w != "" {
			words[i] = strings.ToUpper(w[:1]) + w[1:]
		}
	}
	return strings.Join(words, "")
}

func pascal(name string) string { return camel("_" + name) }

func squash(name string) string { return strings.ToLower(strings.ReplaceAll(name, "_", "")) }

var (
	notPlural = whole(`.*(ss|us|is|os|dns|tls|gps|\ds) .{0,2}s (.*_)?(series|news|alias|stats|settings|prefs|kubernetes|postgres|nats|cors|https)`)
	pluralES  = whole(`.*(ss|x|tch|nch|sh|status|alias)es`)
)

func singular(word string) string {
	switch {
	case notPlural.MatchString(word):
		return word
	case pluralES.MatchString(word):
		return word[:len(word)-2]
	case strings.HasSuffix(word, "ies") && word != "cookies" && word != "movies":
		return word[:len(word)-3] + "y"
	}
	return strings.TrimSuffix(word, "s")
}

// names is a scope. Names that differ only in case and underscores collide, as they would in JSON or Go.
type names map[string]bool

// claim returns name, with a number if it is taken. It also reserves the result followed by each suffix.
func (n names) claim(name string, suffixes ...string) string {
	suffixes = append(suffixes, "")
	free := name
	for i := 2; !every(suffixes, func(s string) bool { return !n[squash(free+s)] }); i++ {
		free = name + strconv.Itoa(i)
	}
	for _, s := range suffixes {
		n[squash(free+s)] = true
	}
	return free
}
