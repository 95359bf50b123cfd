//! What a caller proves with its credential.

use std::fmt;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use serde::{Deserialize, Serialize, Serializer};
use sha2::{Digest, Sha256};

use crate::invalid::Invalid;
use crate::limits::CREDENTIAL_ID_CHARS;

/// What the text of a credential begins with, so that people and scanners for secrets recognize it.
const PREFIX: &str = "tnr_";
/// Digits of a secret: 256 bits in base 62.
const SECRET_CHARS: usize = 43;
const BASE_62: &[u8] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
/// Characters of an id that was drawn: 62 bits in base 36.
const DRAWN_ID_CHARS: usize = 12;
const BASE_36: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyz";

/// The public id of a credential: 1 to 16 lower-case letters and digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(try_from = "Box<str>")]
pub struct CredentialId {
    /// Zeros follow the characters.
    bytes: [u8; CREDENTIAL_ID_CHARS],
}

/// The id of a credential, and the SHA-256 of the secret that its caller has. Only
/// [`Access::grants`](super::Access::grants) knows whether the two belong together.
///
/// `Debug` shows only the id.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Principal {
    /// The id.
    pub id: CredentialId,
    /// The SHA-256 of the secret's digits, as `printf %s SECRET | sha256sum` computes it.
    #[serde(with = "serde_bytes")]
    pub hash: [u8; 32],
}

/// The text of a new credential, with its secret. Show it once, and never write it to a log.
///
/// `Debug` hides it.
pub struct CredentialText(String);

impl CredentialId {
    /// Checks the length and the characters.
    ///
    /// # Errors
    /// [`Invalid::Argument`] on `id`.
    pub fn new(text: &str) -> Result<Self, Invalid> {
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
        let mut bytes = [0; CREDENTIAL_ID_CHARS];
        match bytes.get_mut(..text.len()) {
            Some(start) if !text.is_empty() && text.bytes().all(is_plain) => {
                start.copy_from_slice(text.as_bytes());
                Ok(Self { bytes })
            }
            Some(_) | None => Err(Invalid::argument(
                "id",
                format!("must be 1 to {CREDENTIAL_ID_CHARS} lower-case letters and digits"),
            )),
        }
    }

    /// Makes an id of random bits. The caller draws them, because nothing in this crate is random.
    #[must_use]
    pub fn draw(random: u64) -> Self {
        let mut bytes = [0; CREDENTIAL_ID_CHARS];
        let drawn: [u8; DRAWN_ID_CHARS] = digits(&random.to_be_bytes(), BASE_36);
        for (byte, digit) in bytes.iter_mut().zip(drawn) {
            *byte = digit;
        }
        Self { bytes }
    }

    /// The characters.
    #[must_use]
    pub fn as_str(&self) -> &str {
        str::from_utf8(&self.bytes).unwrap_or_default().trim_end_matches('\0')
    }
}

impl Principal {
    /// Reads the text of a credential: `tnr_<id>_<secret>`. The secret is not kept.
    ///
    /// # Errors
    /// [`Invalid::Argument`] on `credential`. It repeats nothing of the text.
    pub fn from_text(text: &str) -> Result<Self, Invalid> {
        let is_secret = |secret: &str| {
            secret.len() == SECRET_CHARS && secret.bytes().all(|byte| BASE_62.contains(&byte))
        };
        let parts = text.strip_prefix(PREFIX).and_then(|rest| rest.split_once('_'));
        let parts = parts.filter(|(_, secret)| is_secret(secret));
        let read =
            parts.and_then(|(id, secret)| Some(Self::of(CredentialId::new(id).ok()?, secret)));
        read.ok_or_else(|| {
            let form =
                format!("must be {PREFIX}ID_SECRET on one line, as it was shown when created");
            Invalid::argument("credential", form)
        })
    }

    /// Makes a secret of 256 random bits for the credential `id`. The caller draws them.
    #[must_use]
    pub fn draw(id: CredentialId, random: &[u8; 32]) -> (Self, CredentialText) {
        let drawn: [u8; SECRET_CHARS] = digits(random, BASE_62);
        let secret: String = drawn.into_iter().map(char::from).collect();
        (Self::of(id, &secret), CredentialText(format!("{PREFIX}{id}_{secret}")))
    }

    /// Reads the hash of a secret. None unless it is 64 hex digits.
    #[must_use]
    pub fn from_hex(id: CredentialId, hex: &str) -> Option<Self> {
        Some(Self { id, hash: HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).ok()?.try_into().ok()? })
    }

    /// The hash of the secret, as 64 hex digits.
    #[must_use]
    pub fn hex(&self) -> String {
        HEXLOWER.encode(&self.hash)
    }

    fn of(id: CredentialId, secret: &str) -> Self {
        Self { id, hash: Sha256::digest(secret).into() }
    }
}

impl CredentialText {
    /// The text, on one line.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Principal({}, ..)", self.id)
    }
}

impl fmt::Debug for CredentialText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CredentialText(..)")
    }
}

impl fmt::Display for CredentialId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl fmt::Debug for CredentialId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl TryFrom<Box<str>> for CredentialId {
    type Error = Invalid;
    fn try_from(text: Box<str>) -> Result<Self, Invalid> {
        Self::new(&text)
    }
}

impl Serialize for CredentialId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

/// The last `COUNT` digits of a number in another base. The digits are characters of `alphabet`.
fn digits<const COUNT: usize>(number: &[u8], alphabet: &[u8]) -> [u8; COUNT] {
    let base = u32::try_from(alphabet.len()).unwrap_or(u32::MAX);
    let (mut number, mut digits) = (number.to_vec(), [0; COUNT]);
    for digit in digits.iter_mut().rev() {
        // A long division by the base: the remainder is the next digit from the right.
        let mut rest = 0;
        for byte in &mut number {
            let part = rest * 256 + u32::from(*byte);
            *byte = u8::try_from(part / base).unwrap_or(u8::MAX);
            rest = part % base;
        }
        let place = usize::try_from(rest).unwrap_or(usize::MAX);
        *digit = alphabet.get(place).copied().unwrap_or_default();
    }
    digits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drawn_credential_reads_back_and_its_hash_is_that_of_its_secret() {
        let id = CredentialId::draw(u64::MAX);
        for random in [[0; 32], [1; 32], [255; 32]] {
            let (principal, text) = Principal::draw(id, &random);
            assert_eq!(Principal::from_text(text.as_str()), Ok(principal));
            let (_, secret) = text.as_str().rsplit_once('_').unwrap();
            assert_eq!(principal.hash, <[u8; 32]>::from(Sha256::digest(secret)));
        }
        // 2^256 - 1 and 2^64 - 1, as Python writes them in these bases.
        let (_, text) = Principal::draw(id, &[255; 32]);
        assert_eq!(text.as_str(), "tnr_w5e11264sgsf_yhjskwdA6OZ1AL1YmHWZWm8LLG7HjnuCA2j5rOw8Xp1");
    }

    #[test]
    fn a_text_that_is_cut_or_has_a_tail_is_refused_without_repeating_it() {
        let (_, text) = Principal::draw(CredentialId::new("ops").unwrap(), &[7; 32]);
        let text = text.as_str();
        let wrong = [
            String::new(),
            text[..text.len() - 1].to_owned(),
            format!("{text}\n"),
            format!(" {text}"),
            format!("{text}0"),
            text.replace("tnr_", "TNR_"),
            text.replace("ops", ""),
            text.replace("ops", "Ops"),
            text.replace("ops", "abcdefghijklmnopq"),
            text.replace("ops_", "ops_\u{e9}"),
        ];
        for wrong in wrong {
            let refused = Principal::from_text(&wrong).unwrap_err().to_string();
            assert!(refused.starts_with("credential: must be tnr_ID_SECRET"), "{refused}");
        }
    }

    #[test]
    fn nothing_that_is_printed_shows_a_secret() {
        let (principal, text) = Principal::draw(CredentialId::new("ops").unwrap(), &[7; 32]);
        assert_eq!(format!("{principal:?} {text:?}"), "Principal(ops, ..) CredentialText(..)");
    }
}
