//! The two-part name of a record.

use std::fmt;
use std::sync::Arc;

use serde::de::{self, Deserialize, Deserializer, Visitor};
use serde::{Serialize, Serializer};

use crate::invalid::{Invalid, in_length};
use crate::limits::{KEY_CHARS, SCOPE_CHARS};
use crate::version::ClusterVersion;

/// The name of a record: a scope and a key, compared byte for byte.
///
/// It is kept in its stored form: the scope's length in bytes (u16, big-endian), the scope, and the
/// key. So names have the same order as stored records, all names of a scope are next to each
/// other, and two different pairs never have the same stored form. Clones share the bytes.
///
/// `Debug` and `Display` show the scope alone. [`NameKey`](crate::NameKey) tells records apart in
/// the logs of a cluster.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(Arc<[u8]>);

/// Length of the length prefix, in bytes.
const PREFIX: usize = 2;
/// Stands between a key and the number of a slot. It is a control character, so no key has it.
const SLOT_MARK: char = '\u{1f}';

impl Name {
    /// The first cluster version with the names of slots.
    pub const SLOTS_SINCE: ClusterVersion = ClusterVersion(8);

    /// Checks both parts against the limits: see [`crate::limits`].
    ///
    /// # Errors
    /// [`Invalid::Argument`] on `scope` or `key`.
    pub fn new(scope: &str, key: &str) -> Result<Self, Invalid> {
        check_scope(scope)?;
        check("key", key, KEY_CHARS)?;
        Ok(Self([&prefix(scope.len())[..], scope.as_bytes(), key.as_bytes()].concat().into()))
    }

    /// As [`Name::new`], but also takes the key of a [slot](Name::slot), as a grant or a listing
    /// shows it.
    ///
    /// # Errors
    /// [`Invalid::Argument`] on `scope` or `key`.
    pub fn of_record(scope: &str, key: &str) -> Result<Self, Invalid> {
        let (key, slot) = split_slot(key);
        let name = Self::new(scope, key)?;
        Ok(if slot == 0 { name } else { name.slot(slot) })
    }

    /// The name of a slot of this record's semaphore. Slot 0 is the plain record. The others have its
    /// key, U+001F and their number.
    #[must_use]
    pub fn slot(&self, slot: u8) -> Self {
        if self.slot_number() == slot {
            return self.clone();
        }
        let mut stored = Self::scope_prefix(self.scope());
        stored.extend_from_slice(split_slot(self.key()).0.as_bytes());
        if slot > 0 {
            stored.extend_from_slice(format!("{SLOT_MARK}{slot}").as_bytes());
        }
        Self(stored.into())
    }

    /// Which slot this is. 0 for a plain record.
    #[must_use]
    pub fn slot_number(&self) -> u8 {
        if may_end_in_slot(&self.0) { split_slot(self.key()).1 } else { 0 }
    }

    /// The first bytes of all stored names in `scope`. No other names begin with them.
    #[must_use]
    pub fn scope_prefix(scope: &str) -> Vec<u8> {
        Self::stored_prefix(scope.len(), scope)
    }

    /// The first bytes of all stored names whose scopes have `length` bytes and begin with `text`.
    #[must_use]
    pub fn stored_prefix(length: usize, text: &str) -> Vec<u8> {
        let mut stored = Vec::with_capacity(PREFIX + text.len() + 32);
        stored.extend_from_slice(&prefix(length));
        stored.extend_from_slice(text.as_bytes());
        stored
    }

    /// Reads a name from its stored form.
    ///
    /// # Errors
    /// [`Invalid::Argument`] if [`Name::of_record`] could not have made these bytes.
    pub fn from_stored(stored: &[u8]) -> Result<Self, Invalid> {
        let parts = split(stored);
        // Every node checks every name that it decodes, and most are plain ASCII.
        if parts.is_some_and(|(scope, key)| {
            is_plain(scope, SCOPE_CHARS) && !scope.contains(&b':') && is_plain(key, KEY_CHARS)
        }) {
            return Ok(Self(stored.into()));
        }
        let (scope, key) = parts
            .and_then(|(scope, key)| text(scope).zip(text(key)))
            .ok_or_else(|| Invalid::argument("scope", "the stored name is not well formed"))?;
        check_scope(scope)?;
        check("key", split_slot(key).0, KEY_CHARS)?;
        Ok(Self(stored.into()))
    }

    /// The stored form.
    #[must_use]
    pub fn as_stored(&self) -> &[u8] {
        &self.0
    }

    /// The scope.
    #[must_use]
    pub fn scope(&self) -> &str {
        split(&self.0).and_then(|(scope, _)| text(scope)).unwrap_or("")
    }

    /// The key.
    #[must_use]
    pub fn key(&self) -> &str {
        split(&self.0).and_then(|(_, key)| text(key)).unwrap_or("")
    }
}

/// Checks a scope without a key, for a listing.
///
/// # Errors
/// [`Invalid::Argument`] on `scope`.
pub fn check_scope(scope: &str) -> Result<(), Invalid> {
    check("scope", scope, SCOPE_CHARS)?;
    if scope.contains(':') {
        return Err(Invalid::argument("scope", "must not contain ':'"));
    }
    Ok(())
}

/// The length of a principal's hash in a scope.
pub const HASH_CHARS: usize = 64;

/// The service of a scope of the form `SERVICE.HASH`, in which the proxy and the middleware keep one
/// principal's records.
#[must_use]
pub fn service_of(scope: &str) -> Option<&str> {
    let (service, hash) = scope.rsplit_once('.')?;
    (hash.len() == HASH_CHARS && hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
        .then_some(service)
}

fn check(field: &'static str, text: &str, max: usize) -> Result<(), Invalid> {
    if is_plain(text.as_bytes(), max) {
        return Ok(());
    }
    in_length(field, text, 1, max)?;
    if text.chars().all(char::is_whitespace) {
        return Err(Invalid::argument(field, "must not be blank"));
    }
    if text.chars().any(char::is_control) {
        return Err(Invalid::argument(field, "must not contain control characters"));
    }
    Ok(())
}

/// Whether these are 1 to `max` visible ASCII characters. Without an early exit, the compiler checks many
/// bytes at once.
fn is_plain(bytes: &[u8], max: usize) -> bool {
    (1..=max).contains(&bytes.len())
        && bytes.iter().fold(true, |is_plain, byte| is_plain & byte.is_ascii_graphic())
}

/// The plain key and the slot. A number has only one spelling, so that a slot has only one name.
fn split_slot(key: &str) -> (&str, u8) {
    if !may_end_in_slot(key.as_bytes()) {
        return (key, 0);
    }
    let slot = key.rsplit_once(SLOT_MARK).and_then(|(plain, digits)| {
        let slot = digits.parse().ok().filter(|_| !digits.starts_with(['0', '+']))?;
        Some((plain, slot))
    });
    slot.unwrap_or((key, 0))
}

/// Asked for each command, so it reads only the bytes that a mark and three digits would take.
fn may_end_in_slot(bytes: &[u8]) -> bool {
    bytes.iter().rev().take(4).any(|byte| char::from(*byte) == SLOT_MARK)
}

/// A valid scope has at most 4 * [`SCOPE_CHARS`] bytes, which fits.
fn prefix(scope_bytes: usize) -> [u8; PREFIX] {
    u16::try_from(scope_bytes).unwrap_or(u16::MAX).to_be_bytes()
}

fn split(stored: &[u8]) -> Option<(&[u8], &[u8])> {
    let (prefix, rest) = stored.split_first_chunk::<PREFIX>()?;
    rest.split_at_checked(usize::from(u16::from_be_bytes(*prefix)))
}

fn text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}

impl fmt::Display for Name {
    /// `scope/..`: keys never appear in logs or errors. Not a hash of the key, either: it would let
    /// everybody confirm a guessed key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/..", self.scope())
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for Name {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Name {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Stored;
        impl Visitor<'_> for Stored {
            type Value = Name;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a stored name")
            }
            fn visit_bytes<E: de::Error>(self, stored: &[u8]) -> Result<Name, E> {
                Name::from_stored(stored).map_err(E::custom)
            }
        }
        deserializer.deserialize_bytes(Stored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_name_is_valid_only_if_its_parts_are() {
        let lengths = [0, SCOPE_CHARS, SCOPE_CHARS + 1, KEY_CHARS, KEY_CHARS + 1];
        let odd = ["a:b", " ", "a b", "a\n", "\u{7f}", "é", "k\u{1f}1"].map(str::to_owned);
        let parts = Vec::from_iter(lengths.map(|length| "x".repeat(length)).into_iter().chain(odd));
        for scope in &parts {
            for key in &parts {
                let stored = [&Name::scope_prefix(scope), key.as_bytes()].concat();
                let expected = Name::of_record(scope, key).ok();
                assert_eq!(Name::from_stored(&stored).ok(), expected, "{scope:?}, {key:?}");
            }
        }
    }

    #[test]
    fn a_slot_of_the_longest_key_has_one_name_that_no_plain_key_has() {
        let plain = Name::new("s", &"é".repeat(KEY_CHARS)).unwrap();
        for slot in [1, 99, 255] {
            let name = plain.slot(slot);
            assert_eq!((name.slot_number(), name.slot(0)), (slot, plain.clone()));
            assert_eq!(Name::from_stored(name.as_stored()).unwrap(), name);
            assert_eq!(Name::of_record("s", name.key()).unwrap(), name);
            assert!(Name::new("s", name.key()).is_err());
        }
        for suffix in ["", "0", "01", "+1", "256", "x", "1\u{1f}1"] {
            assert!(Name::of_record("s", &format!("k\u{1f}{suffix}")).is_err(), "{suffix}");
        }
    }
}
