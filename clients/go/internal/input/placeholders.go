package input

import "slices"

// What programs make of a missing value when they turn it into text. All clients have the same lists.
var (
	placeholderPrincipals = []string{
		"None", "AnonymousUser", "anonymousUser", "undefined", "null", "NaN", "[object Object]", "0", "<nil>",
		"00000000-0000-0000-0000-000000000000",
	}
	placeholderKeys = []string{"undefined", "null", "None", "[object Object]"}
)

// PlaceholderRule is the reason why a placeholder is refused as a key.
const PlaceholderRule = "must not be a placeholder for a missing value, such as undefined or null"

// IsPlaceholderPrincipal reports whether all anonymous users would share this principal.
func IsPlaceholderPrincipal(principal string) bool {
	return slices.Contains(placeholderPrincipals, principal)
}

// IsPlaceholderKey reports whether all requests without an ID would share this key.
func IsPlaceholderKey(key string) bool { return slices.Contains(placeholderKeys, key) }
