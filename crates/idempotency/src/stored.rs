//! The payload of a response. Status and header fields are attributes, the body is the payload's
//! body, and the media type is its type.
//!
//! The attributes are `http-response` (the version of this format), `status` (three digits), and
//! either `fields` or `not-kept`. `fields` has a line `name: value` for each header field, in
//! order. Bytes above ASCII are stored as the characters with the same numbers. `not-kept` is the
//! reason why a response was not stored. So people can read a response with `tenure get`.
//! The last lines of `fields` are those of the request's [`Site`].

use std::collections::HashSet;
use std::fmt::Write as _;
use std::sync::Arc;

use http::header::{self, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use http::response::Parts;
use http::{Response, StatusCode};
use tenure_client::Payload;
use tenure_state_machine::limits::{ATTRIBUTES_BYTES, TYPE_BYTES};

use crate::site::{HOST_LINE, PATH_LINE, Site};

/// The attribute that marks a payload as a response. Its value is the version of the format.
const FORM: &str = "http-response";
/// The only version so far.
const VERSION: &str = "1";
const STATUS: &str = "status";
const FIELDS: &str = "fields";
const NOT_KEPT: &str = "not-kept";
/// Most bytes of header fields: the limit for all attributes, less the others and the site.
const FIELDS_BYTES: usize = ATTRIBUTES_BYTES - 256;

/// Header fields that are never stored or replayed, even if a record has them.
const PRIVATE: [&str; 3] = ["set-cookie", HOST_LINE, PATH_LINE];
/// Header fields that belong to one connection or one message, not to its content. A replay is
/// another message on another connection (RFC 9110 sections 6.6.1 and 7.6.1).
const OF_ONE_MESSAGE: [HeaderName; 8] = [
    header::CONNECTION,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    header::PROXY_AUTHENTICATE,
    // The stored body has its own length.
    header::CONTENT_LENGTH,
    header::DATE,
];
/// More of them, for which `http` has no constants.
const OF_ONE_CONNECTION: [&str; 2] = ["keep-alive", "proxy-connection"];

/// Why a response is not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NotKept {
    BodyTooLarge,
    FieldsTooLarge,
    HookFailed,
}

impl NotKept {
    fn as_str(self) -> &'static str {
        match self {
            Self::BodyTooLarge => "body-too-large",
            Self::FieldsTooLarge => "fields-too-large",
            Self::HookFailed => "hook-failed",
        }
    }
}

/// What a record has of an earlier request.
#[derive(Debug)]
pub(crate) enum Stored {
    /// The handler's response.
    Response(Response<Vec<u8>>),
    /// Only its status, or nothing: for example, an operator has completed the record.
    NotKept(Option<StatusCode>),
}

/// The payload for a response, without the fields named in `left_out`. `None` if no valid payload
/// is possible.
pub(crate) fn write(
    head: &Parts,
    body: Vec<u8>,
    left_out: &[HeaderName],
    site: &Site,
) -> Option<Arc<Payload>> {
    let kind = kind_of(&head.headers);
    let Some(fields) = fields(&head.headers, kind.is_some(), left_out) else {
        return mark(head.status, NotKept::FieldsTooLarge, site);
    };
    let attributes = [(STATUS, head.status.as_str()), (FIELDS, &(fields + &site.lines()))];
    payload(kind, body, &attributes).or_else(|| mark(head.status, NotKept::BodyTooLarge, site))
}

/// The payload for a response that is not stored.
pub(crate) fn mark(status: StatusCode, why: NotKept, site: &Site) -> Option<Arc<Payload>> {
    let lines = site.lines();
    let mut attributes = vec![(STATUS, status.as_str()), (NOT_KEPT, why.as_str())];
    // A mark acknowledges a webhook's delivery. Other requests get only a refusal from it.
    attributes.extend(site.path.is_some().then_some((FIELDS, lines.as_str())));
    payload(None, Vec::new(), &attributes)
}

/// Where the request of a record has run.
pub(crate) fn site(payload: Option<&Payload>) -> Site {
    let lines = payload.and_then(|payload| payload.attributes().get(FIELDS));
    lines.map(|lines| Site::in_lines(lines)).unwrap_or_default()
}

pub(crate) fn is_mark(payload: &Payload) -> bool {
    payload.attributes().contains_key(NOT_KEPT)
}

fn payload(
    kind: Option<String>,
    body: Vec<u8>,
    attributes: &[(&str, &str)],
) -> Option<Arc<Payload>> {
    let form = [(FORM, VERSION)];
    let attributes = form.iter().chain(attributes);
    let attributes = attributes.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Payload::new(kind, body, attributes.collect()).ok().map(Arc::new)
}

/// The media type, if there is exactly one and it is valid as a payload's type.
fn kind_of(headers: &HeaderMap) -> Option<String> {
    let mut values = headers.get_all(CONTENT_TYPE).into_iter();
    let kind = values.next().filter(|_| values.next().is_none())?.to_str().ok()?;
    let fits = !kind.is_empty() && kind.len() <= TYPE_BYTES && kind.trim() == kind;
    fits.then(|| kind.to_owned())
}

/// The lines of the stored fields. `None` if they are too long.
fn fields(headers: &HeaderMap, has_kind: bool, left_out: &[HeaderName]) -> Option<String> {
    let named: HashSet<String> = headers
        .get_all(header::CONNECTION)
        .into_iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|names| names.split(','))
        .map(|name| name.trim().to_ascii_lowercase())
        .collect();
    let mut lines = String::new();
    for (name, value) in headers {
        let of_one_message = OF_ONE_MESSAGE.contains(name)
            || OF_ONE_CONNECTION.contains(&name.as_str())
            || named.contains(name.as_str());
        let is_left_out = PRIVATE.contains(&name.as_str()) || left_out.contains(name);
        if of_one_message || is_left_out || (has_kind && name == CONTENT_TYPE) {
            continue;
        }
        let value: String = value.as_bytes().iter().map(|byte| char::from(*byte)).collect();
        writeln!(lines, "{name}: {value}").ok()?;
        if lines.len() > FIELDS_BYTES {
            return None;
        }
    }
    Some(lines)
}

/// The response in a payload. `None` if it has a result that [`write`] or [`mark`] cannot have made.
pub(crate) fn read(payload: Option<&Payload>) -> Option<Stored> {
    let has_result = |payload: &&Payload| {
        **payload != Payload::default() && tenure_client::NotKept::of(payload).is_none()
    };
    let Some(payload) = payload.filter(has_result) else { return Some(Stored::NotKept(None)) };
    let attributes = payload.attributes();
    let known =
        attributes.keys().all(|name| [FORM, STATUS, FIELDS, NOT_KEPT].contains(&name.as_str()));
    if !known || attributes.get(FORM)? != VERSION {
        return None;
    }
    let status = StatusCode::from_bytes(attributes.get(STATUS)?.as_bytes()).ok()?;
    if attributes.contains_key(NOT_KEPT) {
        return Some(Stored::NotKept(Some(status)));
    }
    let mut response = Response::new(payload.body().to_vec());
    *response.status_mut() = status;
    let headers = response.headers_mut();
    if let Some(kind) = payload.kind() {
        headers.insert(CONTENT_TYPE, HeaderValue::from_str(kind).ok()?);
    }
    for line in attributes.get(FIELDS)?.lines() {
        let (name, value) = line.split_once(": ")?;
        let value: Option<Vec<u8>> = value.chars().map(|char| u8::try_from(char).ok()).collect();
        let name = HeaderName::from_bytes(name.as_bytes()).ok()?;
        if !PRIVATE.contains(&name.as_str()) {
            headers.try_append(name, HeaderValue::from_bytes(&value?).ok()?).ok()?;
        }
    }
    Some(Stored::Response(response))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOWHERE: &Site = &Site { host: None, path: None };

    fn head(status: u16, fields: &[(&'static str, &[u8])]) -> Parts {
        let mut response = Response::new(());
        *response.status_mut() = StatusCode::from_u16(status).unwrap();
        for (name, value) in fields {
            let value = HeaderValue::from_bytes(value).unwrap();
            response.headers_mut().append(HeaderName::from_static(name), value);
        }
        response.into_parts().0
    }

    fn round(head: &Parts, body: &[u8]) -> Response<Vec<u8>> {
        match read(write(head, body.to_vec(), &[], NOWHERE).as_deref()).unwrap() {
            Stored::Response(response) => response,
            Stored::NotKept(status) => panic!("{status:?} is not kept"),
        }
    }

    #[test]
    fn a_response_comes_back_as_it_was() {
        let fields: [(&str, &[u8]); 6] = [
            ("content-type", b"application/json; charset=utf-8"),
            ("location", b"/payments/1"),
            ("x-many", b"one"),
            ("x-many", b"two: 2"),
            ("x-raw", b"caf\xe9\t\x80"),
            ("x-empty", b""),
        ];
        let head = head(201, &fields);
        let back = round(&head, b"{\"id\":1}\0\xff");
        assert_eq!(back.status(), 201);
        assert_eq!(back.headers(), &head.headers);
        assert_eq!(back.body(), b"{\"id\":1}\0\xff");
    }

    #[test]
    fn the_stored_form_is_the_same_in_every_version() {
        let fields: [(&str, &[u8]); 2] = [("content-type", b"text/plain"), ("location", b"/p/1")];
        let payload = write(&head(201, &fields), b"paid".to_vec(), &[], NOWHERE).unwrap();
        assert_eq!(payload.kind(), Some("text/plain"));
        assert_eq!(payload.body(), b"paid");
        let attributes =
            [("fields", "location: /p/1\n"), ("http-response", "1"), ("status", "201")];
        let attributes = attributes.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(payload.attributes(), &attributes.into());
        let marked = mark(StatusCode::CREATED, NotKept::BodyTooLarge, NOWHERE).unwrap();
        let attributes =
            [("http-response", "1"), ("not-kept", "body-too-large"), ("status", "201")];
        let attributes = attributes.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(marked.attributes(), &attributes.into());
    }

    #[test]
    fn fields_of_one_connection_or_message_and_those_left_out_are_not_kept() {
        let fields: [(&str, &[u8]); 8] = [
            ("connection", b"close, X-Hop"),
            ("x-hop", b"1"),
            ("keep-alive", b"timeout=5"),
            ("transfer-encoding", b"chunked"),
            ("content-length", b"9"),
            ("date", b"Tue, 01 Dec 2026 00:00:00 GMT"),
            ("set-cookie", b"session=secret"),
            ("x-kept", b"1"),
        ];
        let back = round(&head(200, &fields), b"");
        assert_eq!(back.headers().len(), 1);
        assert_eq!(back.headers()["x-kept"], "1");
    }

    #[test]
    fn a_media_type_that_is_no_type_of_a_payload_stays_a_field() {
        let long = [b'x'; TYPE_BYTES + 1];
        for kinds in [vec![&long[..]], vec![&b"text/plain"[..], b"text/html"], vec![b"caf\xe9"]] {
            let fields: Vec<_> = kinds.into_iter().map(|kind| ("content-type", kind)).collect();
            let head = head(200, &fields);
            assert_eq!(round(&head, b"").headers(), &head.headers);
        }
    }

    #[test]
    fn more_than_a_record_takes_is_marked() {
        let large = [b'x'; 8 * 1024];
        let head = head(201, &[("x-a", &large), ("x-b", &large)]);
        let too_many = write(&head, Vec::new(), &[], NOWHERE).unwrap();
        assert_eq!(too_many.attributes()[NOT_KEPT], "fields-too-large");
        let body = vec![0; tenure_state_machine::limits::BODY_BYTES + 1];
        let too_large = write(&self::head(201, &[]), body, &[], NOWHERE).unwrap();
        assert_eq!(too_large.attributes()[NOT_KEPT], "body-too-large");
        for payload in [too_many, too_large] {
            let read = read(Some(&payload));
            assert!(matches!(read, Some(Stored::NotKept(Some(StatusCode::CREATED)))), "{read:?}");
        }
    }

    #[test]
    fn the_longest_host_name_fits_behind_the_largest_fields() {
        let value = vec![b'x'; FIELDS_BYTES - "x-a: \n".len()];
        let own = Site { host: Some("a".repeat(200)), path: None };
        let payload = write(&head(201, &[("x-a", &value)]), Vec::new(), &[], &own).unwrap();
        assert!(!is_mark(&payload) && payload.attributes()[FIELDS].ends_with("aa\n"));
        assert_eq!(site(Some(&payload)), own);
    }

    #[test]
    fn a_cookie_that_an_earlier_version_has_stored_is_not_replayed() {
        let stored = payload(None, Vec::new(), &[(STATUS, "200"), (FIELDS, "set-cookie: a=b\n")]);
        let read = read(stored.as_deref());
        assert!(matches!(&read, Some(Stored::Response(it)) if it.headers().is_empty()), "{read:?}");
    }

    #[test]
    fn what_was_written_by_others_is_not_read() {
        let whole = [("http-response", "1"), ("status", "200"), ("fields", "a: b\n")];
        let read_with = |name: &str, value: Option<&str>| {
            let mut attributes: std::collections::BTreeMap<String, String> =
                whole.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            match value {
                Some(value) => attributes.insert(name.to_owned(), value.to_owned()),
                None => attributes.remove(name),
            };
            read(Some(&Payload::new(None, Vec::new(), attributes).unwrap()))
        };
        assert!(read_with("status", Some("404")).is_some());
        for (name, value) in [
            ("http-response", None),
            ("http-response", Some("2")),
            ("status", None),
            ("status", Some("99")),
            ("status", Some("two")),
            ("fields", None),
            ("fields", Some("no colon\n")),
            ("fields", Some("bad name: x\n")),
            ("fields", Some("a: \u{1}\n")),
            ("fields", Some("a: \u{100}\n")),
            ("encoding", Some("gzip")),
        ] {
            assert!(read_with(name, value).is_none(), "{name}: {value:?}");
        }
    }

    #[test]
    fn a_record_without_a_result_is_done() {
        let mark = tenure_client::NotKept::new("too_large", "it has 2 MiB").mark();
        for payload in [None, Some(&Payload::default()), Some(&*mark)] {
            assert!(matches!(read(payload), Some(Stored::NotKept(None))), "{payload:?}");
        }
    }
}
