// Package input reads settings as people write them. All clients of Tenure are tested against the
// same cases, in crates/api/tests/input.json.
package input

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

const byteOrderMark, undecodable = "\ufeff", "\ufffd"

func isSpace(r rune) bool { return unicode.IsSpace(r) || r == '\ufeff' }

// Trim removes the white space and byte order marks around a value.
func Trim(text string) string { return strings.TrimFunc(text, isSpace) }

// List splits at commas, semicolons and white space. It drops quotes, which docker --env-file leaves.
func List(text string) []string {
	var items []string
	for _, item := range strings.FieldsFunc(text, func(r rune) bool { return isSpace(r) || r == ',' || r == ';' }) {
		if item = strings.Trim(item, `"'`); item != "" {
			items = append(items, item)
		}
	}
	return items
}

// Address reads host:port, http://host[:port] or https://host[:port]. The scheme is in lower case,
// or empty.
func Address(text string) (scheme, hostPort string, err error) {
	refuse := func(why string) (string, string, error) {
		return "", "", errors.New(why + "; it must be host:port, http://host:port or https://host:port")
	}
	rest, port := Trim(text), ""
	if before, after, ok := strings.Cut(rest, "://"); ok {
		scheme, rest = strings.ToLower(before), after
		if port = map[string]string{"http": "80", "https": "443"}[scheme]; port == "" {
			return refuse("has another scheme")
		}
	}
	host := strings.TrimRight(rest, "/")
	if strings.Contains(host, "@") {
		return refuse("has a user name")
	}
	if strings.ContainsAny(host, "/?#") {
		return refuse("has a path")
	}
	colon := strings.LastIndex(host, ":")
	hasPort := colon >= 0 && !strings.HasSuffix(host, "]")
	if hasPort {
		host, port = host[:colon], host[colon+1:]
	}
	number, err := strconv.ParseUint(port, 10, 16)
	switch {
	case host == "":
		return refuse("has no host")
	case strings.Contains(host, ":") && strings.Trim(host, ":0123456789abcdefABCDEF") == "":
		return refuse("needs brackets around an IPv6 address, as in [::1]:7601")
	case !isHost(host):
		return refuse("has a host that is not a valid name or IP address")
	case !hasPort && scheme == "":
		return refuse("has no port")
	case err != nil:
		return refuse("has a port that is not a number from 0 to 65535")
	}
	return scheme, fmt.Sprintf("%s:%d", host, number), nil
}

func isHost(host string) bool {
	if strings.HasPrefix(host, "[") && strings.HasSuffix(host, "]") {
		ip, err := netip.ParseAddr(host[1 : len(host)-1])
		return err == nil && ip.Is6()
	}
	return !strings.ContainsFunc(host, func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune(".-_", r)
	})
}

// Text returns the text of a file in UTF-8, or in UTF-16 after a byte order mark, with \n for each
// line end.
func Text(file []byte) (string, error) {
	var text strings.Builder
	for i, line := range strings.SplitAfter(decode(file), "\n") {
		if strings.ContainsAny(line, "\x00"+undecodable) {
			return "", fmt.Errorf("line %d is not UTF-8 text: save the file as UTF-8", i+1)
		}
		text.WriteString(strings.TrimLeft(line, byteOrderMark))
	}
	return text.String(), nil
}

// PEM returns a PEM file in the strict form. Parsers skip a block whose first line is indented, has
// a byte order mark, or follows the last block without a line end.
func PEM(file []byte) string {
	loose := strings.NewReplacer(byteOrderMark, "", undecodable, "").Replace(decode(file))
	var text strings.Builder
	for line := range strings.Lines(strings.ReplaceAll(loose, "----------BEGIN ", "-----\n-----BEGIN ")) {
		if line = strings.TrimSpace(line); line != "" {
			text.WriteString(line + "\n")
		}
	}
	return text.String()
}

// decode returns text with \n for each line end, and U+FFFD for what cannot be decoded.
func decode(file []byte) string {
	text := strings.ToValidUTF8(string(file), undecodable)
	if bytes.HasPrefix(file, []byte{0xff, 0xfe}) {
		text = fromUTF16(file, binary.LittleEndian)
	} else if bytes.HasPrefix(file, []byte{0xfe, 0xff}) {
		text = fromUTF16(file, binary.BigEndian)
	}
	return strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text)
}

// fromUTF16 saves the module a dependency on golang.org/x/text.
func fromUTF16(file []byte, order binary.ByteOrder) string {
	units := make([]uint16, len(file)/2)
	for i := range units {
		units[i] = order.Uint16(file[2*i:])
	}
	return string(utf16.Decode(units)) + strings.Repeat(undecodable, len(file)%2)
}

// IsScope reports whether a node takes text as a scope, and it has at most so many characters.
func IsScope(text string, most int) bool { return IsKey(text, most) && !strings.Contains(text, ":") }

// IsKey reports whether a text is a valid key of at most this many characters.
func IsKey(text string, most int) bool {
	return utf8.ValidString(text) && utf8.RuneCountInString(text) <= most && strings.TrimSpace(text) != "" &&
		!strings.ContainsFunc(text, unicode.IsControl)
}
