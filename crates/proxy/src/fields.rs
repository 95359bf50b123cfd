//! The header fields that a proxy removes and adds (RFC 9110 section 7.6.1, RFC 7239).

use std::net::IpAddr;

use http::header::{
    CONNECTION, CONTENT_LENGTH, EXPECT, FORWARDED, HOST, PROXY_AUTHENTICATE, PROXY_AUTHORIZATION,
    TE, TRANSFER_ENCODING, UPGRADE,
};
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tenure_client::LeaseHandle;

const RECORD: &str = "tenure-record";
const TOKEN: &str = "tenure-token";
const TOOK_OVER: &str = "tenure-took-over";
/// All but the unreserved characters of a URI.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The other end of a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Caller {
    pub(crate) address: IpAddr,
    pub(crate) has_tls: bool,
}

/// The items of a field that is a list.
fn items(fields: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    let lines = fields.get_all(name).into_iter();
    lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

fn has_item(fields: &HeaderMap, name: HeaderName, wanted: &str) -> bool {
    items(fields, name).any(|item| item.eq_ignore_ascii_case(wanted.as_bytes()))
}

/// Removes the fields of one connection.
fn remove_hop_by_hop(fields: &mut HeaderMap) {
    if fields.contains_key(TRANSFER_ENCODING) {
        fields.remove(CONTENT_LENGTH);
    }
    let named = items(fields, CONNECTION).filter_map(|name| HeaderName::from_bytes(name).ok());
    let named: Vec<_> = named.collect();
    let always = [CONNECTION, TE, UPGRADE, PROXY_AUTHENTICATE, PROXY_AUTHORIZATION];
    let unnamed = ["keep-alive", "proxy-connection"].map(HeaderName::from_static);
    for name in named.into_iter().chain(always).chain(unnamed) {
        fields.remove(name);
    }
}

/// Makes the fields of a request those for the upstream. Returns the protocol to which it asks to
/// upgrade. Its framing and its trace context stay.
pub(crate) fn inbound(fields: &mut HeaderMap, caller: Caller) -> Option<HeaderValue> {
    // In a tunnel of HTTP/2, requests would pass unseen (PX2).
    let is_http = items(fields, UPGRADE).any(|name| {
        let name = name.to_ascii_lowercase();
        [&b"h2"[..], b"http/", b"tls/"].iter().any(|start| name.starts_with(start))
    });
    let upgrades = has_item(fields, CONNECTION, "upgrade") && !is_http;
    let upgrade = fields.get(UPGRADE).filter(|_| upgrades).cloned();
    let takes_trailers = has_item(fields, TE, "trailers");
    remove_hop_by_hop(fields);
    if takes_trailers {
        fields.insert(TE, HeaderValue::from_static("trailers"));
    }
    // The proxy has answered this expectation when it reads the body.
    if has_item(fields, EXPECT, "100-continue") {
        fields.remove(EXPECT);
    }
    let forged: Vec<_> = fields.keys().filter(|name| is_about_the_lease(name)).cloned().collect();
    for name in forged {
        fields.remove(name);
    }
    // Most frameworks read only this field, and would redirect to plain HTTP.
    if caller.has_tls {
        fields.insert("x-forwarded-proto", HeaderValue::from_static("https"));
    }
    if let Ok(hop) = HeaderValue::try_from(forwarded(fields, caller)) {
        fields.append(FORWARDED, hop);
    }
    upgrade
}

/// CGI and its heirs give `Tenure_Token` the variable of `Tenure-Token`.
fn is_about_the_lease(name: &HeaderName) -> bool {
    let name = name.as_str();
    name.starts_with("tenure")
        && [RECORD, TOKEN, TOOK_OVER].contains(&&*name.replace(['_', '.'], "-"))
}

fn forwarded(fields: &HeaderMap, caller: Caller) -> String {
    let proto = if caller.has_tls { "https" } else { "http" };
    let mut hop = match caller.address.to_canonical() {
        IpAddr::V4(address) => format!("for={address};proto={proto}"),
        IpAddr::V6(address) => format!("for=\"[{address}]\";proto={proto}"),
    };
    let host = fields.get(HOST).and_then(|host| host.to_str().ok());
    if let Some(host) = host.filter(|host| !host.contains(['"', '\\'])) {
        hop.extend([";host=\"", host, "\""]);
    }
    hop
}

/// Makes the fields of a response those for the caller, whose connection has its own framing.
pub(crate) fn outbound(fields: &mut HeaderMap) {
    remove_hop_by_hop(fields);
    fields.remove(TRANSFER_ENCODING);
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
    if lease.may_have_run() {
        fields.insert(TOOK_OVER, HeaderValue::from_static("true"));
    }
}

/// The text of a field that a message has exactly once.
pub(crate) fn only<'a>(fields: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let mut lines = fields.get_all(name).into_iter();
    let line = lines.next().filter(|_| lines.next().is_none())?;
    str::from_utf8(line.as_bytes()).ok()
}
