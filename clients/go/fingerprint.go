package tenure

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"unicode/utf16"
)

// PortableFingerprint hashes a request for [WithFingerprint]. It returns the SHA-256 of v's
// canonical JSON (RFC 8785), which is the same in every language's client. Pass a [json.RawMessage]
// for JSON that is already encoded.
//
// It returns an error for values that [JSON] does not encode, maps with non-string keys, and
// integers beyond ±(2^53 - 1). Languages format times and decimals differently, so pass those as
// strings.
func PortableFingerprint(v any) (string, error) {
	var canonical bytes.Buffer
	var value any
	text, err := marshal(v, true)
	if err == nil {
		err = unmarshal(text, &value, false)
	}
	if err == nil {
		err = writeCanonical(&canonical, value)
	}
	if err != nil {
		return "", invalid("fingerprint", "%v", err)
	}
	hash := sha256.Sum256(canonical.Bytes())
	return hex.EncodeToString(hash[:]), nil
}

func writeCanonical(w *bytes.Buffer, value any) error {
	switch value := value.(type) {
	case nil:
		w.Write(null)
	case bool:
		fmt.Fprint(w, value)
	case string:
		writeCanonicalText(w, value)
	case json.Number:
		return writeCanonicalNumber(w, value)
	case []any:
		w.WriteByte('[')
		for i, item := range value {
			if i > 0 {
				w.WriteByte(',')
			}
			if err := writeCanonical(w, item); err != nil {
				return err
			}
		}
		w.WriteByte(']')
	case map[string]any:
		w.WriteByte('{')
		for i, name := range slices.SortedFunc(maps.Keys(value), compareUTF16) {
			if i > 0 {
				w.WriteByte(',')
			}
			writeCanonicalText(w, name)
			w.WriteByte(':')
			if err := writeCanonical(w, value[name]); err != nil {
				return err
			}
		}
		w.WriteByte('}')
	}
	return nil
}

func compareUTF16(a, b string) int {
	return slices.Compare(utf16.Encode([]rune(a)), utf16.Encode([]rune(b)))
}

// writeCanonicalText escapes less than encoding/json, which also escapes U+2028 and U+2029.
func writeCanonicalText(w *bytes.Buffer, text string) {
	w.WriteByte('"')
	for _, r := range text {
		if short := strings.IndexRune("\"\\\b\f\n\r\t", r); short >= 0 {
			w.Write([]byte{'\\', `"\bfnrt`[short]})
		} else if r < ' ' {
			fmt.Fprintf(w, `\u%04x`, r)
		} else {
			w.WriteRune(r)
		}
	}
	w.WriteByte('"')
}

func writeCanonicalNumber(w *bytes.Buffer, number json.Number) error {
	float, err := number.Float64()
	if err != nil {
		return errors.New("a number is too large for a float")
	}
	// From 1e21 on, a float is written with an exponent, and so no language reads an integer.
	isInteger := !strings.ContainsAny(string(number), ".eE") || math.Abs(float) < 1e21
	if isInteger && math.Abs(float) >= 1<<53 {
		return errors.New("an integer beyond ±(2^53 - 1) has no portable form: pass it as a string")
	}
	if float == 0 {
		float = 0 // and not -0
	}
	// encoding/json writes a float as ECMAScript does.
	text, err := json.Marshal(float)
	w.Write(text)
	return err
}
