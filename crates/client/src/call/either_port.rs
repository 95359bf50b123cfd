//! Learns the RPC addresses of a cluster from the HTTP port of one of its nodes, so that an
//! endpoint may be either port.

use std::io;

use serde::Deserialize;
use tenure_api::handshake::Secret;
use tenure_transport::{Dialler, Socket};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// HTTP/1.0, so that the body ends with the connection and needs no decoding. The node accepts only
/// known names as a Host, against web pages of other sites. `localhost` is always one of them.
const REQUEST: &str = "GET /v1/cluster HTTP/1.0\r\nHost: localhost\r\n";
/// What a secured node answers to plain text.
const ONLY_TLS: &[u8] = b"\r\n\r\nthis port speaks only TLS";
/// Largest answer, in bytes. A member takes about 200.
const ANSWER_BYTES: u64 = 1024 * 1024;

/// The part of the answer that is needed here.
#[derive(Debug, Deserialize)]
struct Cluster {
    /// The id of the node that answers.
    id: u64,
    members: Vec<Member>,
}

#[derive(Debug, Deserialize)]
struct Member {
    id: u64,
    rpc: String,
}

/// Asks the node behind the HTTP port `address`. Returns its own RPC address first, and then those
/// of the other members. So different endpoints lead to different nodes. If the credential may not
/// observe the cluster, a secured node tells its own address alone.
///
/// # Errors
/// [`io::ErrorKind::ConnectionRefused`] if the port speaks only TLS.
pub(crate) async fn rpc_addresses(
    net: &dyn Dialler,
    address: &str,
    credential: Option<&Secret>,
) -> io::Result<Vec<String>> {
    let Socket { read, mut write } = net.dial(address).await?;
    write.write_all(request(credential).as_bytes()).await?;
    let mut answer = Vec::new();
    read.take(ANSWER_BYTES).read_to_end(&mut answer).await?;
    if answer.windows(ONLY_TLS.len()).any(|part| part == ONLY_TLS) {
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    parse(&answer).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "not a node's answer"))
}

/// A credential with other characters than a credential has is left out, so that it cannot add
/// headers.
fn request(credential: Option<&Secret>) -> String {
    let credential = credential.map(|secret| secret.0.trim());
    let credential = credential.filter(|text| text.bytes().all(|byte| byte.is_ascii_graphic()));
    let authorization = credential.map(|text| format!("Authorization: Bearer {text}\r\n"));
    format!("{REQUEST}{}\r\n", authorization.unwrap_or_default())
}

fn parse(answer: &[u8]) -> Option<Vec<String>> {
    const END: &[u8] = b"\r\n\r\n";
    let head = answer.windows(END.len()).position(|bytes| bytes == END)?;
    let (head, body) = answer.split_at_checked(head + END.len())?;
    let mut status = head.split(|byte| *byte == b' ');
    if !status.next()?.starts_with(b"HTTP/1.") {
        return None;
    }
    match status.next()? {
        b"200" => {}
        b"403" => return own_address(head).map(|address| vec![address]),
        _ => return None,
    }
    let Cluster { id, mut members } = serde_json::from_slice(body).ok()?;
    members.sort_by_key(|member| (member.id != id, member.id));
    let addresses = members.into_iter().map(|member| member.rpc);
    Some(addresses.filter(|address| !address.is_empty()).collect())
}

fn own_address(head: &[u8]) -> Option<String> {
    let mut lines = str::from_utf8(head).ok()?.lines();
    lines.find_map(|line| {
        let (name, address) = line.split_once(':')?;
        name.eq_ignore_ascii_case("X-Tenure-Rpc").then(|| address.trim().to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_request_has_the_credential_but_never_a_header_from_within_it() {
        let lines = |credential: &str| {
            let request = request(Some(&Secret(credential.to_owned())));
            assert!(request.ends_with("\r\n\r\n"));
            request.trim_end().lines().skip(2).map(str::to_owned).collect::<Vec<_>>()
        };
        assert_eq!(lines("tnr_a_b\n"), ["Authorization: Bearer tnr_a_b"]);
        assert!(lines("tnr_a_b\r\nHost: evil").is_empty());
        assert_eq!(request(None).lines().count(), 3);
    }

    #[test]
    fn the_asked_node_comes_first_and_what_is_no_node_gives_nothing() {
        let members = r#"[{"id":1,"rpc":"a:1"},{"id":2,"rpc":"b:1","new":0},{"id":3,"rpc":""}]"#;
        let body = format!(r#"{{"id":2,"leader":null,"members":{members}}}"#);
        let answer = |status: &str, body: &str| {
            parse(format!("HTTP/1.1 {status}\r\nX: y\r\n\r\n{body}").as_bytes())
        };
        assert_eq!(answer("200 OK", &body).unwrap(), ["b:1", "a:1"]);
        assert_eq!(answer("404 Not Found", &body), None);
        assert_eq!(answer("403 Forbidden", "{}"), None);
        let forbidden = b"HTTP/1.1 403 Forbidden\r\nx-tenure-rpc: a:1\r\n\r\n{}";
        assert_eq!(parse(forbidden).unwrap(), ["a:1"]);
        assert_eq!(answer("200 OK", &body[1..]), None);
        assert_eq!(answer("200 OK", ""), None);
        for cut in [&b""[..], b"HTTP/1.1 200 OK\r\n", b"\r\n\r\n", b"SSH-2.0 200 \r\n\r\n"] {
            assert_eq!(parse(cut), None);
        }
    }
}
