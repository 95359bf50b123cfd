package idempotency

import (
	"errors"
	"regexp"
	"strings"

	"tenure/internal/input"
)

const defaultHeader = "Idempotency-Key"

// The grammar of an Item of RFC 9651 that is a String. Its parameters are checked and ignored.
const (
	sfString    = `"(?:[ !#-\[\]-~]|\\["\\])*"`
	sfNumber    = `@?-?\d{1,15}|-?\d{1,12}\.\d{1,3}`
	sfToken     = `[A-Za-z*][!#$%&'*+.^_\x60|~0-9A-Za-z:/-]*`
	sfOther     = `:[A-Za-z0-9+/=]*:|\?[01]|%"(?:[ !#$&-~]|%[0-9a-f]{2})*"`
	sfParameter = `; *[a-z*][a-z0-9_.*-]*(?:=(?:` + sfString + `|` + sfNumber + `|` + sfToken + `|` + sfOther + `))?`
)

var (
	fieldName = regexp.MustCompile(`^[!#$%&'*+.^_\x60|~0-9A-Za-z-]+$`)
	quotedKey = regexp.MustCompile(`^(` + sfString + `)(?:` + sfParameter + `)*$`)
	// bareKey has no commas, semicolons or quotes: it could be several fields that a proxy has joined.
	bareKey  = regexp.MustCompile(`^[!#-+\--:<-~]*$`)
	unescape = strings.NewReplacer(`\"`, `"`, `\\`, `\`)
)

// readKey reads the key, which is the same with the quotes of the IETF draft and without.
func readKey(fields []string, isStrict bool) (string, error) {
	if len(fields) > 1 {
		return "", errors.New("the request has several Idempotency-Key headers")
	}
	key := strings.Trim(fields[0], " \t")
	if isStrict || strings.HasPrefix(key, `"`) {
		match := quotedKey.FindStringSubmatch(key)
		if match == nil {
			return "", errors.New(`it must be a structured-field string, in double quotes: "8e03978e-40d5"`)
		}
		key = unescape.Replace(match[1][1 : len(match[1])-1])
	} else if !bareKey.MatchString(key) {
		return "", errors.New("it must be one key without spaces, commas, semicolons and quotes, 8e03978e-40d5, " +
			`or a structured-field string, "8e03978e-40d5"`)
	}
	if key == "" || len(key) > 255 {
		return "", errors.New("it must have 1 to 255 characters")
	}
	if strings.TrimSpace(key) == "" {
		return "", errors.New("it must not be blank")
	}
	if input.IsPlaceholderKey(key) {
		return "", errors.New("it " + input.PlaceholderRule)
	}
	return key, nil
}
