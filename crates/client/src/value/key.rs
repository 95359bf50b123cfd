//! Keys that are not text, and texts that are no keys.

use std::borrow::Cow;

use tenure_state_machine::Invalid;
use uuid::Uuid;

/// What a missing value becomes when a program converts it to text.
const PLACEHOLDERS: [&str; 4] = ["undefined", "null", "None", "[object Object]"];

/// Refuses a key that all requests without an ID would share. It is public only for Tenure's own
/// wrappers.
///
/// # Errors
/// [`Invalid`] on `key`.
#[doc(hidden)]
pub fn refuse_placeholder(key: &str) -> Result<(), Invalid> {
    if !PLACEHOLDERS.contains(&key) {
        return Ok(());
    }
    let reason =
        format!("must not be {key:?}, a placeholder for a missing value: pass the request's ID");
    Err(Invalid::argument("key", reason))
}

/// What can be the key of a record: text, an integer or a UUID. An integer is its decimal text, and
/// a UUID its hyphenated text in lower case, as in the clients of all languages.
pub trait Key {
    /// The key as text. Equal keys must give equal texts, in every process.
    fn text(&self) -> Cow<'_, str>;
}

impl Key for str {
    fn text(&self) -> Cow<'_, str> {
        Cow::Borrowed(self)
    }
}

impl Key for String {
    fn text(&self) -> Cow<'_, str> {
        Cow::Borrowed(self)
    }
}

impl<K: Key + ?Sized> Key for &K {
    fn text(&self) -> Cow<'_, str> {
        K::text(self)
    }
}

macro_rules! as_displayed {
    ($($key:ty),*) => {$(
        impl Key for $key {
            fn text(&self) -> Cow<'_, str> {
                Cow::Owned(self.to_string())
            }
        }
    )*};
}

as_displayed!(i8, i16, i32, i64, i128, isize, u8, u16, u32, u64, u128, usize, Uuid);

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    #[test]
    fn the_placeholders_are_those_of_all_languages() {
        let table: Value =
            serde_json::from_str(include_str!("../../../idempotency/tests/cases.json")).unwrap();
        assert_eq!(table["placeholders"]["keys"], json!(super::PLACEHOLDERS));
    }
}
