package tenure

import (
	"crypto/sha1"
	"fmt"
	"uuid"
)

// keyNamespace is a UUID. Providers store the keys, so their derivation must never change.
const keyNamespace = "\x0f\x5f\xa0\x73\x52\x05\x5d\x69\x9f\xd4\x68\x00\x6e\x77\x7b\x0a"

// IdempotencyKey returns an idempotency key for another service, such as a payment provider: a UUID
// that is derived from [Lease.Name] and step. Every holder of the record gets the same UUID, in every
// language. Pass "" for an action's only call, and give each further call its own step.
func (l *Lease) IdempotencyKey(step string) string { return idempotencyKey(l.Name(), step) }

// idempotencyKey returns a version 5 UUID (RFC 9562).
func idempotencyKey(name Name, step string) string {
	id := sha1.Sum(fmt.Appendf(nil, "%s%s:%d:%s:%s", keyNamespace, name.Scope, len(name.Key), name.Key, step))
	id[6], id[8] = id[6]&0x0f|0x50, id[8]&0x3f|0x80
	return uuid.UUID(id[:16]).String()
}
