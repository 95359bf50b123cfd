//! The fingerprint of a request: a hash of its method, path, query and body.
//!
//! Records hold these hashes, so they must never change. Otherwise a retry after an upgrade would
//! look like another request.

use data_encoding::HEXLOWER;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use memchr::memmem;
use sha2::{Digest, Sha256};
use tenure_client::Fingerprint;
use tenure_state_machine::Invalid;

/// The hash of a request's meaning: the boundary of a multipart body is no part of it.
pub(crate) fn of(parts: &Parts, body: &[u8]) -> Result<Fingerprint, Invalid> {
    with_target(parts, target(parts), body)
}

/// The hash that a request has once the trailing slash of its path is added or removed.
pub(crate) fn with_other_slash(parts: &Parts, body: &[u8]) -> Result<Fingerprint, Invalid> {
    let path = parts.uri.path();
    let query = target(parts).strip_prefix(path).unwrap_or_default();
    let target = match path.strip_suffix('/') {
        Some(bare) => format!("{bare}{query}"),
        None => format!("{path}/{query}"),
    };
    with_target(parts, &target, body)
}

fn with_target(parts: &Parts, target: &str, body: &[u8]) -> Result<Fingerprint, Invalid> {
    let Some(boundary) = boundary(parts) else { return of_request(parts, target, &[body]) };
    let delimiter = [b"--", boundary].concat();
    let (mut pieces, mut start) = (Vec::with_capacity(body.len()), 0);
    for end in memmem::find_iter(body, &delimiter).chain([body.len()]) {
        let piece = body.get(start..end).unwrap_or_default();
        pieces.extend_from_slice(&length(piece));
        pieces.extend_from_slice(piece);
        start = end + delimiter.len();
    }
    of_request(parts, target, &[&pieces, b"multipart"])
}

/// The hash of a request as it was received. Earlier versions stored it for every request.
pub(crate) fn of_bytes(parts: &Parts, body: &[u8]) -> Result<Fingerprint, Invalid> {
    of_request(parts, target(parts), &[body])
}

fn target(parts: &Parts) -> &str {
    parts.uri.path_and_query().map_or("", |target| target.as_str())
}

fn of_request(parts: &Parts, target: &str, rest: &[&[u8]]) -> Result<Fingerprint, Invalid> {
    let mut hash = Sha256::new();
    for part in [parts.method.as_str().as_bytes(), target.as_bytes()].iter().chain(rest) {
        hash.update(length(part));
        hash.update(part);
    }
    Fingerprint::new(HEXLOWER.encode(&hash.finalize()))
}

/// Each part follows its length, so that different requests never give the same bytes.
fn length(part: &[u8]) -> [u8; 8] {
    (part.len() as u64).to_be_bytes()
}

/// The hash of what a user's function has made of a request.
pub(crate) fn of_identity(identity: &[u8]) -> Result<Fingerprint, Invalid> {
    Fingerprint::new(HEXLOWER.encode(&Sha256::digest(identity)))
}

/// The boundary of a multipart request.
pub(crate) fn boundary(parts: &Parts) -> Option<&[u8]> {
    let field = parts.headers.get(CONTENT_TYPE)?.as_bytes();
    let mut items = field.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
    after(items.next()?, b"multipart/")?;
    let value = items.find_map(|item| after(item, b"boundary="))?;
    let unquoted = value.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\""));
    Some(unquoted.unwrap_or(value)).filter(|boundary| !boundary.is_empty())
}

/// What follows a prefix, in any case.
fn after<'a>(text: &'a [u8], prefix: &[u8]) -> Option<&'a [u8]> {
    let (first, rest) = text.split_at_checked(prefix.len())?;
    first.eq_ignore_ascii_case(prefix).then_some(rest)
}

/// The hash of a principal, which is part of a scope.
pub(crate) fn of_principal(principal: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(principal.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Request;

    fn print(method: &str, uri: &str, body: &str) -> String {
        let request = Request::builder().method(method).uri(uri).body(()).unwrap();
        of(&request.into_parts().0, body.as_bytes()).unwrap().as_str().to_owned()
    }

    #[test]
    fn every_part_counts_and_so_does_where_it_ends() {
        let whole = print("POST", "/payments?a=1", "{}");
        assert_eq!(whole, print("POST", "/payments?a=1", "{}"));
        for (method, uri, body) in [
            ("PATCH", "/payments?a=1", "{}"),
            ("POST", "/payment?a=1", "{}"),
            ("POST", "/payments?a=2", "{}"),
            ("POST", "/payments?a=1", "{ }"),
            ("POST", "/payments?a=1{", "}"),
        ] {
            assert_ne!(whole, print(method, uri, body), "{method} {uri} {body}");
        }
        let absolute = print("POST", "http://example.org/payments?a=1", "{}");
        assert_eq!(whole, absolute, "the host is not part of it");
    }

    #[test]
    fn it_is_the_same_in_every_version_and_language() {
        assert_eq!(&print("POST", "/payments", "{\"amount\":5}")[..8], "72b9f873");
        let table: serde_json::Value =
            serde_json::from_str(include_str!("../tests/cases.json")).unwrap();
        for vector in table["fingerprints"].as_array().unwrap() {
            let text = |name: &str| vector[name].as_str().unwrap();
            let request = Request::post("/payments").header(CONTENT_TYPE, text("content_type"));
            let (parts, body) = request.body(text("body").as_bytes()).unwrap().into_parts();
            assert_eq!(of(&parts, body).unwrap().as_str(), text("fingerprint"), "{vector}");
            assert_eq!(of_bytes(&parts, body).unwrap().as_str(), text("raw"), "{vector}");
        }
    }
}
