//! Checks a node's own certificate as others will.
//!
//! The verifier of rustls finds the chain. It takes a CA for a name and a key, and ignores key usage.
//! Clients that use OpenSSL do neither, so those rules of RFC 5280 are checked here.

use std::time::{Duration, UNIX_EPOCH};

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use webpki::{EndEntityCert, Error, ExtendedKeyUsageValidator, KeyPurposeIdIter};
use x509_parser::certificate::X509Certificate;

use super::certificate::{malformed, parse};
use super::{Facts, TlsError};

/// A certificate in the chain from a node to its CA.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Link {
    /// What messages call it, like `the CA "Example Root"`.
    pub name: String,
    /// Whether the certificate is from the CA bundle, and not from the file with the node's
    /// certificate.
    pub is_in_bundle: bool,
    /// The certificate's contents.
    pub facts: Facts,
}

impl Link {
    /// Checks that it is valid at the present time.
    ///
    /// # Errors
    /// [`TlsError::Expired`] and [`TlsError::NotValidYet`].
    pub fn check_dates(&self) -> Result<(), TlsError> {
        let now = i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX);
        let Facts { not_before, not_after, .. } = self.facts;
        let date = |seconds| humantime::format_rfc3339_seconds(UNIX_EPOCH + since_1970(seconds));
        let what = self.name.clone();
        if now >= not_after {
            Err(TlsError::Expired { what, on: date(not_after).to_string() })
        } else if now < not_before {
            Err(TlsError::NotValidYet { what, from: date(not_before).to_string() })
        } else {
            Ok(())
        }
    }
}

fn since_1970(seconds: i64) -> Duration {
    Duration::from_secs(seconds.try_into().unwrap_or(0))
}

/// A certificate from one of the node's files.
struct Known<'a> {
    der: &'a CertificateDer<'a>,
    parsed: X509Certificate<'a>,
    link: Link,
}

impl<'a> Known<'a> {
    fn all(file: &'a [CertificateDer<'a>], is_in_bundle: bool) -> Result<Vec<Self>, TlsError> {
        let mut all = Vec::new();
        for der in file {
            let (parsed, facts) = (parse(der)?, Facts::of(der)?);
            let name = if all.is_empty() && !is_in_bundle {
                "the certificate".to_owned()
            } else if is_self_issued(&parsed) {
                format!("the CA {:?}", facts.subject)
            } else {
                format!("the intermediate CA {:?}", facts.subject)
            };
            all.push(Self { der, parsed, link: Link { name, is_in_bundle, facts } });
        }
        Ok(all)
    }

    fn refuse<T>(&self, why: &str) -> Result<T, TlsError> {
        Err(TlsError::Unusable(format!("{} {why}", self.link.name)))
    }

    /// A node is a server to all, and a client to its peers.
    fn check_both_uses(&self) -> Result<(), TlsError> {
        let Some(uses) = self.parsed.extended_key_usage().map_err(malformed)? else {
            return Ok(());
        };
        let missing = match (uses.value.server_auth, uses.value.client_auth) {
            (true, true) => return Ok(()),
            (true, false) => "clientAuth",
            (false, true) => "serverAuth",
            (false, false) => "serverAuth and clientAuth",
        };
        self.refuse(&format!(
            "lacks {missing} in its extended key usage: nodes are both servers and clients in TLS"
        ))
    }

    /// `below` intermediate CAs are between this one and the node.
    fn check_issuer(&self, below: usize) -> Result<(), TlsError> {
        let usage = self.parsed.key_usage().map_err(malformed)?;
        if usage.is_some_and(|usage| !usage.value.key_cert_sign()) {
            return self.refuse("lacks keyCertSign in its key usage");
        }
        let Some(basic) = self.parsed.basic_constraints().map_err(malformed)? else {
            return Ok(());
        };
        if !basic.value.ca {
            return self.refuse("cannot sign certificates: its basic constraints say CA:FALSE");
        }
        match basic.value.path_len_constraint {
            Some(most) if u64::from(most) < below as u64 => self.refuse(&format!(
                "allows {most} intermediate CAs below it (pathlen), and the chain has {below}"
            )),
            Some(_) | None => Ok(()),
        }
    }
}

fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    certificate.subject().as_raw() == certificate.issuer().as_raw()
}

/// Leaves the uses to [`Known::check_both_uses`], which can name the certificate that lacks one.
struct AnyUse;

impl ExtendedKeyUsageValidator for AnyUse {
    fn validate(&self, _: KeyPurposeIdIter<'_, '_>) -> Result<(), Error> {
        Ok(())
    }
}

/// The chain from the first certificate of `own` to a CA in `bundle`, checked but for its dates. Of
/// several, it is the one that lasts longest.
pub(super) fn find(
    own: &[CertificateDer<'_>],
    bundle: &[CertificateDer<'_>],
    hosts: &[String],
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> Result<Vec<Link>, TlsError> {
    let (known, authorities) = (Known::all(own, false)?, Known::all(bundle, true)?);
    let (node, intermediates) =
        known.first().zip(own.get(1..)).ok_or(TlsError::Missing("the certificate"))?;
    let verifier = EndEntityCert::try_from(node.der).map_err(|error| explain(&error))?;
    check_node(node, &verifier, hosts)?;
    // Other times than the present find the chain of an expired certificate.
    let begins = known.iter().map(|it| since_1970(it.link.facts.not_before));
    let times = [UnixTime::now()].into_iter().chain(begins.map(UnixTime::since_unix_epoch));
    let mut refusal = None;
    for time in times {
        let mut chains = Vec::new();
        for authority in &authorities {
            let anchors = [webpki::anchor_from_trusted_cert(authority.der).map_err(malformed)?];
            let verified = verifier.verify_for_usage(
                algorithms,
                &anchors,
                intermediates,
                time,
                AnyUse,
                None,
                None,
            );
            let checked = match verified {
                Ok(path) => {
                    let used = path.intermediate_certificates().map(|used| used.der());
                    let used = used.filter_map(|der| known.iter().find(|it| **it.der == *der));
                    let path = [node].into_iter().chain(used).chain([authority]);
                    check_path(up_to_the_root(path.collect(), &authorities))
                }
                Err(Error::UnknownIssuer) => continue,
                Err(Error::CertExpired { .. } | Error::CertNotValidYet { .. }) => continue,
                Err(Error::InvalidCertValidity) => continue,
                Err(error) => Err(explain(&error)),
            };
            match checked {
                Ok(chain) => chains.push(chain),
                Err(error) => refusal = refusal.or(Some(error)),
            }
        }
        if let Some(chain) = chains.into_iter().max_by_key(|chain| lasts(chain)) {
            return Ok(chain);
        }
    }
    let outdated = || known.iter().find_map(|it| it.link.check_dates().err());
    let unknown = TlsError::NotSigned(CertificateError::UnknownIssuer.into());
    Err(refusal.or_else(outdated).unwrap_or(unknown))
}

/// Orders chains: one that is valid now before all others, then by its earliest end.
fn lasts(chain: &[Link]) -> (bool, Option<i64>) {
    let is_valid = chain.iter().all(|link| link.check_dates().is_ok());
    (is_valid, chain.iter().map(|link| link.facts.not_after).min())
}

/// An intermediate CA in the bundle ends the chain for nodes. OpenSSL goes on to the root.
fn up_to_the_root<'a, 'b>(
    mut path: Vec<&'a Known<'b>>,
    authorities: &'a [Known<'b>],
) -> Vec<&'a Known<'b>> {
    while let Some(last) = path.last().filter(|last| !is_self_issued(&last.parsed)) {
        let issuer = last.parsed.issuer().as_raw();
        let named = authorities.iter().filter(|it| it.parsed.subject().as_raw() == issuer);
        let unused = named.filter(|it| path.iter().all(|used| used.der != it.der));
        let Some(next) = unused.max_by_key(|it| lasts(std::slice::from_ref(&it.link))) else {
            break;
        };
        path.push(next);
    }
    path
}

fn check_path(mut path: Vec<&Known<'_>>) -> Result<Vec<Link>, TlsError> {
    // A self-signed certificate may be its own CA.
    path.dedup_by(|next, before| next.der == before.der);
    let mut below = 0;
    for issuer in path.iter().skip(1) {
        issuer.check_both_uses()?;
        issuer.check_issuer(below)?;
        below += usize::from(!is_self_issued(&issuer.parsed));
    }
    Ok(path.into_iter().map(|it| it.link.clone()).collect())
}

fn check_node(
    node: &Known<'_>,
    verifier: &EndEntityCert<'_>,
    hosts: &[String],
) -> Result<(), TlsError> {
    if node.link.facts.is_ca {
        return node.refuse(
            "is a CA certificate (CA:TRUE): a node certificate has CA:FALSE, and \
            comes first in its file",
        );
    }
    node.check_both_uses()?;
    let usage = node.parsed.key_usage().map_err(malformed)?;
    if usage.is_some_and(|usage| !usage.value.digital_signature()) {
        return node.refuse("lacks digitalSignature in its key usage");
    }
    let is_named = |host: &&String| {
        let name = ServerName::try_from(host.as_str());
        name.is_ok_and(|name| verifier.verify_is_valid_for_subject_name(&name).is_ok())
    };
    let Some(host) = hosts.iter().find(|host| !is_named(host)) else { return Ok(()) };
    let Facts { dns_names, addresses, .. } = &node.link.facts;
    let names = dns_names.iter().map(|name| format!("DNS:{}", name.escape_debug()));
    let names: Vec<_> = names.chain(addresses.iter().map(|ip| format!("IP:{ip}"))).collect();
    let names = if names.is_empty() { "no host".to_owned() } else { names.join(", ") };
    node.refuse(&format!(
        "is not valid for {host}, the node's host: its subjectAltName has {names}"
    ))
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the other errors are rare, and have a name")]
fn explain(error: &Error) -> TlsError {
    let why = match error {
        Error::InvalidSignatureForPublicKey => {
            return TlsError::NotSigned(CertificateError::BadSignature.into());
        }
        Error::UnsupportedSignatureAlgorithmContext(_) => {
            "a signature uses an algorithm that is not supported, like SHA-1"
        }
        Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            "the CA of that name has not signed it, or has a key of a kind that is not supported"
        }
        Error::EndEntityUsedAsCa => "an intermediate CA lacks CA:TRUE in its basic constraints",
        Error::PathLenConstraintViolated => "an intermediate CA allows no other below it (pathlen)",
        Error::NameConstraintViolation => {
            "a name is outside the name constraints of a CA, or those constrain URIs or subjects"
        }
        Error::UnsupportedCriticalExtension => "a critical extension is not supported",
        other => return TlsError::Unusable(format!("the certificate's chain is invalid: {other}")),
    };
    TlsError::Unusable(format!("the certificate's chain is invalid: {why}"))
}
