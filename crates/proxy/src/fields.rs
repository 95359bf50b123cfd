//! The header fields that a proxy removes and adds (RFC 9110 section 7.6.1, RFC 7239).

use std::net::IpAddr;

use bytes::Bytes;
use http::header::{CONNECTION, EXPECT, FORWARDED, GetAll, HOST, TE, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tenure_client::LeaseHandle;

const RECORD: &str = "tenure-record";
const TOKEN: &str = "tenure-token";
const TOOK_OVER: &str = "tenure-took-over";
/// Fields in which gateways name the protocol, and the address, of their client.
const GATEWAY_PROTO: [&str; 7] = [
    "x-forwarded-proto",
    "x-forwarded-protocol",
    "x-forwarded-scheme",
    "x-forwarded-ssl",
    "x-scheme",
    "x-url-scheme",
    "front-end-https",
];
const GATEWAY_ADDRESS: [&str; 5] =
    ["x-real-ip", "x-client-ip", "client-ip", "true-client-ip", "cf-connecting-ip"];
/// All but the unreserved characters of a URI.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The other end of a connection.
#[derive(Debug)]
pub(crate) struct Caller {
    pub(crate) address: IpAddr,
    has_tls: bool,
    /// The caller's `for=` in `Forwarded`.
    hop: String,
}

impl Caller {
    pub(crate) fn new(address: IpAddr, has_tls: bool) -> Self {
        let hop = match address.to_canonical() {
            IpAddr::V4(address) => format!("for={address}"),
            IpAddr::V6(address) => format!("for=\"[{address}]\""),
        };
        Self { address, has_tls, hop }
    }
}

/// The items of a field that is a list.
fn items<'a>(lines: &GetAll<'a, HeaderValue>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let lines = lines.iter();
    lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

fn has_item(lines: &GetAll<'_, HeaderValue>, wanted: &str) -> bool {
    items(lines).any(|item| item.eq_ignore_ascii_case(wanted.as_bytes()))
}

/// Removes the fields of one connection, and those that `is_unwanted`. Most messages have none or
/// one, so it goes through their names instead of looking each of ours up.
fn remove_hop_by_hop(fields: &mut HeaderMap, is_unwanted: impl Fn(&HeaderName) -> bool) {
    let (named, is_chunked) = (fields.get_all(CONNECTION), fields.contains_key(TRANSFER_ENCODING));
    let is_of_the_hop = |name: &HeaderName| match name.as_str() {
        "connection"
        | "keep-alive"
        | "proxy-authenticate"
        | "proxy-authorization"
        | "proxy-connection"
        | "te"
        | "upgrade" => true,
        "content-length" if is_chunked => true,
        name => has_item(&named, name),
    };
    let removed = fields.keys().filter(|name| is_of_the_hop(name) || is_unwanted(name));
    let removed: Vec<_> = removed.cloned().collect();
    for name in removed {
        fields.remove(name);
    }
}

/// Makes the fields of a request those for the upstream. Returns the protocol to which it asks to
/// upgrade. Its framing and its trace context stay.
pub(crate) fn inbound(fields: &mut HeaderMap, caller: &Caller) -> Option<HeaderValue> {
    // In a tunnel of HTTP/2, requests would pass unseen.
    let is_http = |name: &[u8]| {
        let name = name.to_ascii_lowercase();
        [&b"h2"[..], b"http/", b"tls/"].iter().any(|start| name.starts_with(start))
    };
    let upgrade = fields.get(UPGRADE).cloned().filter(|_| {
        has_item(&fields.get_all(CONNECTION), "upgrade")
            && !items(&fields.get_all(UPGRADE)).any(is_http)
    });
    let takes_trailers = has_item(&fields.get_all(TE), "trailers");
    // The proxy has answered this expectation when it reads the body.
    let is_answered = has_item(&fields.get_all(EXPECT), "100-continue");
    remove_hop_by_hop(fields, |name| is_about_the_lease(name) || (is_answered && name == EXPECT));
    if takes_trailers {
        fields.insert(TE, HeaderValue::from_static("trailers"));
    }
    describe_caller(fields, caller);
    upgrade
}

/// CGI and its heirs give `Tenure_Token` the variable of `Tenure-Token`.
fn is_about_the_lease(name: &HeaderName) -> bool {
    let name = name.as_str();
    name.starts_with("tenure")
        && [RECORD, TOKEN, TOOK_OVER].contains(&&*name.replace(['_', '.'], "-"))
}

/// Tells the upstream of the caller, without contradicting a gateway in front. Rack, for one,
/// prefers the last `proto` and `for` of `Forwarded` to all other fields.
fn describe_caller(fields: &mut HeaderMap, caller: &Caller) {
    let is_of_gateway = |name: &str| {
        name.starts_with("x-forwarded-")
            || GATEWAY_PROTO.contains(&name)
            || GATEWAY_ADDRESS.contains(&name)
    };
    let hop = if fields.contains_key(FORWARDED) {
        Some(caller.hop.clone())
    } else if fields.keys().any(|name| is_of_gateway(name.as_str())) {
        None
    } else {
        Some(first_hop(fields, caller))
    };
    // Most frameworks read only this field, and would redirect to plain HTTP.
    if caller.has_tls && !names_proto(fields) {
        fields.insert("x-forwarded-proto", HeaderValue::from_static("https"));
    }
    if let Some(Ok(hop)) = hop.map(|hop| HeaderValue::from_maybe_shared(Bytes::from(hop))) {
        fields.append(FORWARDED, hop);
    }
}

fn names_proto(fields: &HeaderMap) -> bool {
    let has_proto = |hop: &[u8]| hop.windows(6).any(|part| part.eq_ignore_ascii_case(b"proto="));
    GATEWAY_PROTO.iter().any(|name| fields.contains_key(*name))
        || items(&fields.get_all(FORWARDED)).any(has_proto)
}

fn first_hop(fields: &HeaderMap, caller: &Caller) -> String {
    let proto = if caller.has_tls { ";proto=https" } else { ";proto=http" };
    let host = fields.get(HOST).and_then(|host| host.to_str().ok());
    match host.filter(|host| !host.contains(['"', '\\'])) {
        Some(host) => [caller.hop.as_str(), proto, ";host=\"", host, "\""].concat(),
        None => [caller.hop.as_str(), proto].concat(),
    }
}

/// Makes the fields of a response those for the caller, whose connection has its own framing.
pub(crate) fn outbound(fields: &mut HeaderMap) {
    remove_hop_by_hop(fields, |name| name == TRANSFER_ENCODING);
}

/// Asks for an upgrade, or agrees to it.
pub(crate) fn upgrade_to(fields: &mut HeaderMap, protocol: HeaderValue) {
    fields.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    fields.insert(UPGRADE, protocol);
}

/// Tells the upstream of the lease, so that it can fence, or look before it acts.
pub(crate) fn add_lease(fields: &mut HeaderMap, lease: &LeaseHandle) {
    let [scope, key] =
        [lease.name().scope(), lease.name().key()].map(|part| utf8_percent_encode(part, ESCAPED));
    if let Ok(record) = HeaderValue::try_from(format!("{scope}/{key}")) {
        fields.insert(RECORD, record);
    }
    fields.insert(TOKEN, lease.token().get().into());
    if lease.peek_may_have_run() {
        fields.insert(TOOK_OVER, HeaderValue::from_static("true"));
    }
}

/// The text of a field that a message has exactly once.
pub(crate) fn only<'a>(fields: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let mut lines = fields.get_all(name).into_iter();
    let line = lines.next().filter(|_| lines.next().is_none())?;
    str::from_utf8(line.as_bytes()).ok()
}
