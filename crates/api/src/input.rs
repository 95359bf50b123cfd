//! Settings as people write them: text files, lists, addresses and switches.
//!
//! The commands and the Rust client read each kind only here. The clients in other languages are
//! tested against the same cases, in `tests/input.json`.

use std::char::REPLACEMENT_CHARACTER;
use std::fmt;
use std::io::{self, Read as _};
use std::net::Ipv6Addr;
use std::str::FromStr;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// The maximum size of a file with settings, declarations, variables, a credential or certificates.
pub const FILE_BYTES: usize = 16 * 1024 * 1024;

/// The bytes of such a file, which may be a pipe or a device.
///
/// # Errors
/// Those of `file`, and if it has more than [`FILE_BYTES`]. The rest is not read.
pub fn read(file: impl io::Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if file.take(FILE_BYTES as u64 + 1).read_to_end(&mut bytes)? > FILE_BYTES {
        return Err(io::Error::other(format!("the file is larger than {} MiB", FILE_BYTES >> 20)));
    }
    Ok(bytes)
}

/// The content of a file is not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not UTF-8 text: save the file as UTF-8")]
pub struct NotText {
    line: usize,
}

/// The text of a file: UTF-8, or UTF-16 after a byte order mark. Every line end becomes `\n`. A mark
/// is dropped at the start of any line, where it stands after files were concatenated.
///
/// # Errors
/// [`NotText`] for another encoding, and for a NUL.
pub fn text(file: &[u8]) -> Result<String, NotText> {
    let (text, is_damaged) = decode(file);
    let is_bad =
        |line: &str| line.contains('\0') || is_damaged && line.contains(REPLACEMENT_CHARACTER);
    if let Some(index) = text.split('\n').position(is_bad) {
        return Err(NotText { line: index + 1 });
    }
    Ok(text.split_inclusive('\n').map(|line| line.trim_start_matches(BYTE_ORDER_MARK)).collect())
}

/// A PEM file in the strict form that parsers expect. They skip a block whose first line is
/// indented, has a byte order mark, or follows the last block without a line end. The text between
/// blocks may have any encoding.
#[must_use]
pub fn pem(file: &[u8]) -> String {
    let text = decode(file).0.replace([BYTE_ORDER_MARK, REPLACEMENT_CHARACTER], "");
    let text = text.replace("----------BEGIN ", "-----\n-----BEGIN ");
    text.lines().map(str::trim).filter(|line| !line.is_empty()).flat_map(|l| [l, "\n"]).collect()
}

/// The text with `\n` for each line end, and whether invalid bytes were replaced in it.
fn decode(file: &[u8]) -> (String, bool) {
    let (text, _, is_damaged) = encoding_rs::UTF_8.decode(file);
    (text.replace("\r\n", "\n").replace('\r', "\n"), is_damaged)
}

/// A single value without the white space and byte order mark around it.
#[must_use]
pub fn trim(text: &str) -> &str {
    text.trim_matches(is_space)
}

fn is_space(character: char) -> bool {
    character.is_whitespace() || character == BYTE_ORDER_MARK
}

/// The items of a list. Commas, semicolons and white space separate them, and empty ones are skipped.
/// Quotes around an item or the list are dropped: `docker --env-file` leaves them in a value.
pub fn list(text: &str) -> impl Iterator<Item = &str> {
    let items = text.split(|character| is_space(character) || matches!(character, ',' | ';'));
    items.map(|item| item.trim_matches(['"', '\''])).filter(|item| !item.is_empty())
}

/// A switch: `true`, `yes`, `on` or `1`, or `false`, `no`, `off` or `0`, in any case.
#[must_use]
pub fn switch(text: &str) -> Option<bool> {
    match trim(text).to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Some(true),
        "false" | "no" | "off" | "0" => Some(false),
        _ => None,
    }
}

/// The address of a node: `host:port`, `http://host[:port]` or `https://host[:port]`. It is displayed
/// as `host:port`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Address {
    /// A name, an IPv4 address, or an IPv6 address with or without brackets, as it was written.
    pub host: String,
    /// The given port, or that of the scheme.
    pub port: u16,
    /// Whether the address was written with `https://`.
    pub is_https: bool,
}

/// Why a text is no [`Address`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}; it must be host:port, http://host:port or https://host:port")]
pub struct NotAnAddress(&'static str);

impl FromStr for Address {
    type Err = NotAnAddress;

    fn from_str(text: &str) -> Result<Self, NotAnAddress> {
        let (usual_port, rest) = match trim(text).split_once("://") {
            None => (None, trim(text)),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (Some(80), rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (Some(443), rest),
            Some(_) => return Err(NotAnAddress("has another scheme")),
        };
        let rest = rest.trim_end_matches('/');
        if rest.contains('@') {
            return Err(NotAnAddress("has a user name"));
        }
        if rest.contains(['/', '?', '#']) {
            return Err(NotAnAddress("has a path"));
        }
        let (host, port) = match rest.rsplit_once(':') {
            Some((host, port)) if !rest.ends_with(']') => (host, Some(port)),
            _ => (rest, None),
        };
        check_host(host)?;
        let port = match port {
            None => usual_port.ok_or(NotAnAddress("has no port"))?,
            Some(digits) => Some(digits)
                .filter(|digits| digits.bytes().all(|digit| digit.is_ascii_digit()))
                .and_then(|digits| digits.parse().ok())
                .ok_or(NotAnAddress("has a port that is not a number from 0 to 65535"))?,
        };
        Ok(Self { host: host.to_owned(), port, is_https: usual_port == Some(443) })
    }
}

fn check_host(host: &str) -> Result<(), NotAnAddress> {
    let is_ipv6 = |inner: &str| {
        let without_zone = inner.split_once('%').map_or(inner, |(address, _)| address);
        without_zone.parse::<Ipv6Addr>().is_ok()
    };
    let is_of_name = |c: char| c.is_alphanumeric() || matches!(c, '.' | '-' | '_');
    match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(inner) if is_ipv6(inner) => Ok(()),
        None if host.is_empty() => Err(NotAnAddress("has no host")),
        None if host.chars().all(is_of_name) || is_ipv6(host) => Ok(()),
        None if host.chars().all(|c| c == ':' || c.is_ascii_hexdigit()) => {
            Err(NotAnAddress("needs brackets around an IPv6 address, as in [::1]:7601"))
        }
        _ => Err(NotAnAddress("has a host that is not a valid name or IP address")),
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each case is an input and what it means. Files are in hex.
    #[derive(serde::Deserialize)]
    struct Cases {
        lists: Vec<(String, Vec<String>)>,
        addresses: Vec<(String, String, bool)>,
        not_addresses: Vec<(String, String)>,
        files: Vec<(String, String)>,
        not_text: Vec<(String, usize)>,
        pem: Vec<(String, String)>,
    }

    fn cases() -> Cases {
        serde_json::from_str(include_str!("../tests/input.json")).unwrap()
    }

    fn bytes(hex: &str) -> Vec<u8> {
        let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        (0..hex.len()).step_by(2).map(byte).collect()
    }

    #[test]
    fn lists_have_any_usual_separator() {
        for (given, items) in cases().lists {
            assert_eq!(list(&given).collect::<Vec<_>>(), items, "{given:?}");
        }
    }

    #[test]
    fn an_address_is_read_or_refused_with_the_cause() {
        for (given, host_port, is_https) in cases().addresses {
            let address: Address = given.parse().unwrap();
            assert_eq!((address.to_string(), address.is_https), (host_port, is_https));
        }
        for (given, cause) in cases().not_addresses {
            let error = given.parse::<Address>().unwrap_err().to_string();
            assert!(error.starts_with(&cause), "{given}: {error}");
        }
    }

    #[test]
    fn a_file_is_read_as_editors_save_it_or_refused_with_the_line() {
        for (hex, expected) in cases().files {
            assert_eq!(text(&bytes(&hex)), Ok(expected), "{hex}");
        }
        for (hex, line) in cases().not_text {
            assert_eq!(text(&bytes(&hex)), Err(NotText { line }), "{hex}");
        }
    }

    #[test]
    fn a_replacement_character_that_the_file_really_has_is_text() {
        assert_eq!(text("a\u{fffd}".as_bytes()).unwrap(), "a\u{fffd}");
    }

    #[test]
    fn a_pem_bundle_keeps_every_block() {
        for (given, expected) in cases().pem {
            assert_eq!(pem(given.as_bytes()), expected, "{given:?}");
        }
        assert_eq!(pem(b"Z\xfcrich\n-----BEGIN X-----"), "Zrich\n-----BEGIN X-----\n");
    }

    #[test]
    fn a_switch_is_never_guessed() {
        let read = ["TRUE", "yes", "on\r", "1", "False", "no", "off", "0", "", "2"].map(switch);
        assert_eq!(read[..4], [Some(true); 4]);
        assert_eq!(read[4..8], [Some(false); 4]);
        assert_eq!(read[8..], [None; 2]);
    }
}
