//! Fuzzes what callers and peers prove themselves with: credentials and certificates.

use tenure_state_machine::access::Principal;
use tenure_transport::tls::{Facts, read_certificates};

/// Only one form is a credential, and a refusal tells nothing of the text.
pub(crate) fn credential(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    let read = Principal::from_text(&text);
    let Ok(principal) = &read else {
        assert_eq!(read, Principal::from_text(""), "a refusal depends on the text");
        return false;
    };
    let secret = text.strip_prefix(&format!("tnr_{}_", principal.id)).expect("its own id");
    assert!(secret.len() == 43 && secret.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    true
}

/// A certificate in DER, as a peer shows it, or in PEM, as a file has it. A URI makes its owner a
/// peer, so none may be read that is not there.
pub(crate) fn certificate(bytes: &[u8]) -> bool {
    let Ok(facts) = Facts::of(bytes) else { return read_certificates(bytes).is_ok() };
    for uri in facts.uris.iter().filter(|uri| !uri.is_empty()) {
        assert!(bytes.windows(uri.len()).any(|part| part == uri.as_bytes()), "{uri} is not there");
    }
    true
}
