//! Keys that are not text.

use std::borrow::Cow;

use uuid::Uuid;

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
