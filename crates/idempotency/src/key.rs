//! Reads the header field with the key. The draft asks for an Item of RFC 9651 that is a String,
//! which is in double quotes. Most clients send the key alone. Both are the same key.

use http::HeaderMap;
use http::header::HeaderName;
use sfv::{BareItem, Item, Parser};
use tenure_state_machine::limits::KEY_CHARS;

/// The name of the request header that carries the idempotency key.
pub const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// Why a header field is not a valid key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Malformed {
    #[error("the request has several Idempotency-Key headers")]
    Several,
    #[error("it must be a structured-field string, in double quotes: \"8e03978e-40d5\"")]
    NoString,
    #[error(
        "it must be one key without spaces, commas, semicolons and quotes, 8e03978e-40d5, or a \
         structured-field string, \"8e03978e-40d5\""
    )]
    NoKey,
    #[error("it must have 1 to {KEY_CHARS} characters")]
    Length,
    #[error("it must not be blank")]
    Blank,
    #[error("it must not be a placeholder for a missing value, such as undefined or null")]
    Placeholder,
}

/// Reads the key of a request, if it has one. If it `is_strict`, only the quoted form is a key.
pub(crate) fn read(
    headers: &HeaderMap,
    name: &HeaderName,
    is_strict: bool,
) -> Result<Option<String>, Malformed> {
    let mut fields = headers.get_all(name).into_iter();
    let Some(field) = fields.next() else { return Ok(None) };
    if fields.next().is_some() {
        return Err(Malformed::Several);
    }
    let field = field.as_bytes();
    let key = if is_strict || field.trim_ascii_start().starts_with(b"\"") {
        quoted(field)?
    } else {
        alone(field)?
    };
    // Both forms are ASCII without control characters, so the length in bytes is the length in
    // characters.
    if key.is_empty() || key.len() > KEY_CHARS {
        return Err(Malformed::Length);
    }
    if key.trim().is_empty() {
        return Err(Malformed::Blank);
    }
    Ok(Some(key))
}

/// The key in a structured-field string. Parameters of the field are checked but ignored, as RFC
/// 9651 requires, because the field defines none.
fn quoted(field: &[u8]) -> Result<String, Malformed> {
    match Parser::new(field).parse::<Item>() {
        Ok(Item { bare_item: BareItem::String(key), .. }) => Ok(key.as_str().to_owned()),
        _ => Err(Malformed::NoString),
    }
}

/// A key that is sent without quotes. Commas, semicolons and quotes are refused: a proxy may have
/// joined several fields, or it may be a broken form of the quoted one.
fn alone(field: &[u8]) -> Result<String, Malformed> {
    let field = field.trim_ascii();
    let is_plain = |byte: &u8| byte.is_ascii_graphic() && !b",;\"".contains(byte);
    match str::from_utf8(field) {
        Ok(key) if field.iter().all(is_plain) => Ok(key.to_owned()),
        _ => Err(Malformed::NoKey),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    fn read_fields(fields: &[&str], is_strict: bool) -> Result<Option<String>, Malformed> {
        let mut headers = HeaderMap::new();
        for field in fields {
            let field = HeaderValue::from_bytes(field.as_bytes()).unwrap();
            headers.append(IDEMPOTENCY_KEY, field);
        }
        read(&headers, &IDEMPOTENCY_KEY, is_strict)
    }

    fn key(field: &str) -> Result<String, Malformed> {
        read_fields(&[field], false).map(|key| key.expect("a field gives a key or an error"))
    }

    fn strict_key(field: &str) -> Result<String, Malformed> {
        read_fields(&[field], true).map(|key| key.expect("a field gives a key or an error"))
    }

    #[test]
    fn a_quoted_string_is_a_key() {
        for key in [key, strict_key] {
            assert_eq!(key(r#""8e03978e-40d5-43e8""#).unwrap(), "8e03978e-40d5-43e8");
            assert_eq!(key(r#"  "a b"  "#).unwrap(), "a b", "spaces around it are not part of it");
            assert_eq!(key(r#""a\"b\\c""#).unwrap(), r#"a"b\c"#, "escapes stand for characters");
            assert_eq!(key(r#"" a""#).unwrap(), " a", "spaces within it are");
        }
    }

    #[test]
    fn a_key_without_quotes_is_the_same_key_unless_the_layer_is_strict() {
        for plain in ["8e03978e-40d5-43e8", "17", "aGk+/=", "a:b", "?1", "order_1.try'2'", "a\\b"] {
            assert_eq!(key(plain).unwrap(), plain);
            assert_eq!(key(&format!(" {plain} ")).unwrap(), plain);
            assert_eq!(strict_key(plain), Err(Malformed::NoString), "{plain}");
        }
        for field in
            ["a b", "a,b", "a, b", "a;b=1", r#"open""#, r#"%"caf""#, r#"("a")"#, "caf\u{e9}"]
        {
            assert_eq!(key(field), Err(Malformed::NoKey), "{field}");
        }
    }

    #[test]
    fn parameters_are_checked_and_ignored() {
        assert_eq!(key(r#""k";a=1;b;c="x";d=?0"#).unwrap(), "k");
        for field in [r#""k";"#, r#""k";A=1"#, r#""k";a="#, r#""k" ;a"#] {
            assert_eq!(key(field), Err(Malformed::NoString), "{field}");
        }
    }

    #[test]
    fn a_broken_string_is_no_key() {
        let fields = [
            r#"""#,
            r#""open"#,
            r#""a"b"#,
            r#""a", "b""#,
            r#""bad \n""#,
            r#""end \"#,
            "\"caf\u{e9}\"",
        ];
        for field in fields {
            assert_eq!(key(field), Err(Malformed::NoString), "{field}");
        }
        assert_eq!(strict_key(""), Err(Malformed::NoString));
        assert_eq!(read_fields(&["a", "a"], false), Err(Malformed::Several));
        assert_eq!(read_fields(&[], false), Ok(None));
    }

    #[test]
    fn a_key_has_the_length_that_a_record_takes() {
        for quote in ["\"", ""] {
            let of = |length: usize| format!("{quote}{}{quote}", "x".repeat(length));
            assert_eq!(key(&of(0)), Err(Malformed::Length));
            assert_eq!(key(&of(KEY_CHARS)).unwrap().len(), KEY_CHARS);
            assert_eq!(key(&of(KEY_CHARS + 1)), Err(Malformed::Length));
        }
        assert_eq!(key("\"   \""), Err(Malformed::Blank));
    }
}
