//! Verifies the signature of a delivery, and finds its key.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::{digest, hmac};
use base64::Engine as _;
use base64::alphabet;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use data_encoding::HEXLOWER_PERMISSIVE;
use http::{HeaderMap, HeaderName};
use tenure_client::Invalid;
use tenure_idempotency::REQUEST_BYTES;

use crate::fields::only;
use crate::pointer::id_at;
use crate::problem::Problem;

/// How far the time of a signature may be from the clock by default, as in the senders' libraries.
const TOLERANCE: Duration = Duration::from_secs(5 * 60);
/// GitHub sends up to 25 MB.
const MAX_BODY: usize = 25 << 20;
const GITHUB_SIGNATURE: &str = "x-hub-signature-256";

/// How a sender signs its deliveries.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Scheme {
    /// Standard Webhooks, with a symmetric secret. Its fields may have the names of Svix.
    Standard,
    /// Stripe.
    Stripe,
    /// An HMAC of the body alone.
    Hmac {
        /// The field with the signature. It may begin with the name of the hash and `=`.
        header: HeaderName,
        /// The hash of the HMAC.
        hash: Hash,
        /// How the signature is written.
        encoding: Encoding,
        /// Where the key is.
        key: KeySource,
    },
    /// Shopify.
    Shopify,
    /// Slack.
    Slack,
}

impl Scheme {
    /// GitHub.
    #[must_use]
    pub fn github() -> Self {
        Self::Hmac {
            header: HeaderName::from_static(GITHUB_SIGNATURE),
            hash: Hash::Sha256,
            encoding: Encoding::Hex,
            key: KeySource::Header(HeaderName::from_static("x-github-delivery")),
        }
    }
}

/// The hash of an HMAC.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the names are the standard ones")]
pub enum Hash {
    Sha1,
    Sha256,
    Sha512,
}

impl Hash {
    fn name_and_algorithm(self) -> (&'static str, hmac::Algorithm) {
        match self {
            Self::Sha1 => ("sha1=", hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY),
            Self::Sha256 => ("sha256=", hmac::HMAC_SHA256),
            Self::Sha512 => ("sha512=", hmac::HMAC_SHA512),
        }
    }
}

/// How a signature is written.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Encoding {
    /// In either case.
    Hex,
    /// In either alphabet, with or without padding.
    Base64,
}

impl Encoding {
    fn decode(self, text: &str) -> Option<Vec<u8>> {
        match self {
            Self::Hex => HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok(),
            Self::Base64 => {
                let text = text.trim_end_matches('=');
                STANDARD_NO_PAD.decode(text).or_else(|_| URL_SAFE_NO_PAD.decode(text)).ok()
            }
        }
    }
}

/// Where a delivery has its key.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum KeySource {
    /// In this header field.
    Header(HeaderName),
    /// At this JSON pointer in the body.
    Json(String),
}

/// A sender's scheme, and its secrets.
#[derive(Clone)]
pub struct Webhook {
    scheme: Scheme,
    secrets: Vec<hmac::Key>,
    tolerance: Duration,
}

impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Webhook").field("scheme", &self.scheme).finish_non_exhaustive()
    }
}

/// What the header fields of a delivery claim.
struct Claim<'a> {
    /// What is signed before the body.
    preamble: String,
    signatures: Vec<Vec<u8>>,
    /// Seconds since 1970.
    time: Option<&'a str>,
}

impl Webhook {
    /// A delivery may be signed with any of the secrets, so that they can be rotated.
    ///
    /// # Errors
    /// [`Invalid`] if there is no secret, or one of another form. It does not show the secret.
    pub fn new(
        scheme: Scheme,
        secrets: &[String],
        tolerance: Option<Duration>,
    ) -> Result<Self, Invalid> {
        let hash = if let Scheme::Hmac { hash, .. } = scheme { hash } else { Hash::Sha256 };
        let key = |secret: &String| {
            let bytes = match scheme {
                Scheme::Standard => standard_secret(secret),
                // Two secrets on one line would be a third, which nobody has.
                Scheme::Stripe => {
                    (secret.rfind("whsec_") == Some(0)).then(|| secret.as_bytes().to_vec())
                }
                Scheme::Hmac { .. } | Scheme::Shopify | Scheme::Slack => {
                    Some(secret.as_bytes().to_vec())
                }
            };
            let bytes = bytes.filter(|bytes| !bytes.is_empty())?;
            Some(hmac::Key::new(hash.name_and_algorithm().1, &bytes))
        };
        let wrong = |reason| Invalid::argument("secret_file", reason);
        let secrets: Vec<_> = secrets.iter().map(key).collect::<Option<_>>().ok_or_else(|| {
            wrong("must have one secret per line, as the sender shows it: whsec_...")
        })?;
        if secrets.is_empty() {
            return Err(wrong("has no secret"));
        }
        Ok(Self { scheme, secrets, tolerance: tolerance.unwrap_or(TOLERANCE) })
    }

    /// The default limit of a body. A known sender cannot be asked to send less.
    pub(crate) fn max_body(&self) -> usize {
        match &self.scheme {
            Scheme::Hmac { header, .. } if header != GITHUB_SIGNATURE => REQUEST_BYTES,
            _ => MAX_BODY,
        }
    }

    /// The key of a delivery whose signature is right.
    #[expect(clippy::disallowed_methods, reason = "senders sign the time of their wall clocks")]
    pub(crate) fn verify(&self, fields: &HeaderMap, body: &[u8]) -> Result<String, Problem> {
        let claim = self.claim(fields).ok_or(Problem::SignatureInvalid)?;
        if !self.secrets.iter().any(|secret| claim.is_signed_with(secret, body)) {
            return Err(Problem::SignatureInvalid);
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let is_recent = |time: u64| time.abs_diff(now) <= self.tolerance.as_secs();
        if !claim.time.is_none_or(|time| time.parse().is_ok_and(is_recent)) {
            return Err(Problem::SignatureExpired);
        }
        self.key(fields, body).ok_or(Problem::DeliveryIdMissing)
    }

    /// Whether this is the form with which Slack checks a certificate. Slack does not sign it.
    pub(crate) fn is_ssl_check(&self, body: &[u8]) -> bool {
        matches!(self.scheme, Scheme::Slack)
            && body.split(|byte| *byte == b'&').any(|pair| pair == b"ssl_check=1")
    }

    fn claim<'a>(&self, fields: &'a HeaderMap) -> Option<Claim<'a>> {
        Some(match &self.scheme {
            Scheme::Standard => {
                let [id, time, signatures] = standard_fields(fields)?;
                let signatures = signatures.split(' ');
                let signatures =
                    signatures.filter_map(|one| Encoding::Base64.decode(one.strip_prefix("v1,")?));
                Claim {
                    preamble: format!("{id}.{time}."),
                    signatures: signatures.collect(),
                    time: Some(time),
                }
            }
            Scheme::Stripe => {
                let items = only(fields, "stripe-signature")?.split(',').map(str::trim);
                let time = items.clone().find_map(|item| item.strip_prefix("t="))?;
                let signatures =
                    items.filter_map(|item| Encoding::Hex.decode(item.strip_prefix("v1=")?));
                Claim {
                    preamble: format!("{time}."),
                    signatures: signatures.collect(),
                    time: Some(time),
                }
            }
            Scheme::Slack => {
                let time = only(fields, "x-slack-request-timestamp")?;
                let signature = only(fields, "x-slack-signature")?.strip_prefix("v0=")?;
                Claim {
                    preamble: format!("v0:{time}:"),
                    signatures: vec![Encoding::Hex.decode(signature)?],
                    time: Some(time),
                }
            }
            Scheme::Shopify => {
                let signature = Encoding::Base64.decode(only(fields, "x-shopify-hmac-sha256")?)?;
                Claim { preamble: String::new(), signatures: vec![signature], time: None }
            }
            Scheme::Hmac { header, hash, encoding, .. } => {
                let text = only(fields, header.as_str())?;
                let text = text.strip_prefix(hash.name_and_algorithm().0).unwrap_or(text);
                Claim {
                    preamble: String::new(),
                    signatures: vec![encoding.decode(text)?],
                    time: None,
                }
            }
        })
    }

    fn key(&self, fields: &HeaderMap, body: &[u8]) -> Option<String> {
        let in_field = |name| only(fields, name).map(str::to_owned);
        match &self.scheme {
            Scheme::Standard => standard_fields(fields).map(|[id, ..]| id.to_owned()),
            // Commands, interactions and the check of a URL have no id, but a nonce in their body.
            Scheme::Slack => id_at(body, "/event_id")
                .ok()
                .flatten()
                .or_else(|| Some(URL_SAFE_NO_PAD.encode(digest::digest(&digest::SHA256, body)))),
            // One event can be delivered under several topics.
            Scheme::Shopify => {
                let id =
                    in_field("x-shopify-event-id").or_else(|| in_field("x-shopify-webhook-id"));
                let [shop, topic] = ["x-shopify-shop-domain", "x-shopify-topic"]
                    .map(|name| only(fields, name).unwrap_or_default());
                id.filter(|id| !id.is_empty()).map(|id| format!("{shop}/{topic}/{id}"))
            }
            Scheme::Stripe => id_at(body, "/id").ok().flatten(),
            Scheme::Hmac { key: KeySource::Header(name), .. } => in_field(name.as_str()),
            Scheme::Hmac { key: KeySource::Json(pointer), .. } => {
                id_at(body, pointer).ok().flatten()
            }
        }
    }
}

/// Secrets that are made of random characters have unused bits that are set. The reference library
/// ignores those bits.
fn standard_secret(secret: &str) -> Option<Vec<u8>> {
    let text = secret.trim_start_matches("whsec_").trim_end_matches('=');
    let config = NO_PAD.with_decode_allow_trailing_bits(true);
    let decode = |alphabet| GeneralPurpose::new(alphabet, config).decode(text).ok();
    decode(&alphabet::STANDARD).or_else(|| decode(&alphabet::URL_SAFE))
}

/// The id, the time and the signatures, all under one set of names: the key must be the signed id.
fn standard_fields(fields: &HeaderMap) -> Option<[&str; 3]> {
    ["webhook", "svix"].iter().find_map(|prefix| {
        let field = |name| only(fields, &format!("{prefix}-{name}"));
        Some([field("id")?, field("timestamp")?, field("signature")?])
    })
}

impl Claim<'_> {
    fn is_signed_with(&self, secret: &hmac::Key, body: &[u8]) -> bool {
        let mut context = hmac::Context::with_key(secret);
        context.update(self.preamble.as_bytes());
        context.update(body);
        let right = context.sign();
        self.signatures.iter().any(|given| verify_slices_are_equal(given, right.as_ref()).is_ok())
    }
}
