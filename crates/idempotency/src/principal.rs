//! What a principal function may return instead of a principal.

use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName, HeaderValue};

/// The principal of a request that is known to be anonymous: return `Some(ANONYMOUS.into())`. With
/// [`allow_anonymous`](crate::IdempotencyBuilder::allow_anonymous), the request then passes even if
/// it has an `Authorization` header, such as the password of a staging site.
pub const ANONYMOUS: &str = "\0anonymous";

/// What a missing user becomes when a program converts it to text.
const PLACEHOLDERS: [&str; 10] = [
    "None",
    "AnonymousUser",
    "anonymousUser",
    "undefined",
    "null",
    "NaN",
    "[object Object]",
    "0",
    "<nil>",
    "00000000-0000-0000-0000-000000000000",
];

/// Whether all anonymous users would share this principal. It is public only for the proxy.
#[doc(hidden)]
#[must_use]
pub fn is_placeholder_principal(principal: &str) -> bool {
    PLACEHOLDERS.contains(&principal)
}

/// The `WWW-Authenticate` for a request that has credentials.
pub(crate) fn challenge(request: &HeaderMap) -> Option<HeaderValue> {
    let credentials = request.get(AUTHORIZATION)?.as_bytes().trim_ascii();
    // A single word is a bare secret, which must not be echoed. A scheme is a token, as is the name
    // of a header.
    let scheme = memchr::memchr(b' ', credentials)
        .and_then(|end| credentials.get(..end))
        .filter(|scheme| HeaderName::from_bytes(scheme).is_ok())
        .and_then(|scheme| HeaderValue::from_bytes(scheme).ok());
    (!credentials.is_empty()).then(|| scheme.unwrap_or(HeaderValue::from_static("Bearer")))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    #[test]
    fn the_placeholders_are_those_of_all_languages() {
        let table: Value = serde_json::from_str(include_str!("../tests/cases.json")).unwrap();
        assert_eq!(table["placeholders"]["principals"], json!(super::PLACEHOLDERS));
    }
}
