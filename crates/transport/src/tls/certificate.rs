//! Reads certificates and keys, and what a certificate says that the TLS library does not tell.

use std::net::IpAddr;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tenure_api::input;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::x509::X509Name;

use super::TlsError;

/// What a certificate says. Its signature is not checked.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Facts {
    /// The certificate's DNS names.
    pub dns_names: Vec<String>,
    /// The certificate's IP addresses.
    pub addresses: Vec<IpAddr>,
    /// The certificate's URIs. That of a node names its cluster.
    pub uris: Vec<String>,
    /// The common name of its owner. Empty if it has none.
    pub subject: String,
    /// The common name of the CA that has signed it. Empty if it has none.
    pub issuer: String,
    /// Whether the certificate may sign other certificates.
    pub is_ca: bool,
    /// The owner's public key, as a SubjectPublicKeyInfo in DER.
    pub public_key: Vec<u8>,
    /// The beginning of its validity, in seconds since 1970.
    pub not_before: i64,
    /// The end of its validity, in seconds since 1970.
    pub not_after: i64,
}

impl Facts {
    /// Reads a certificate in DER.
    ///
    /// # Errors
    /// [`TlsError::Malformed`].
    pub fn of(der: &[u8]) -> Result<Self, TlsError> {
        let certificate = parse(der)?;
        let validity = certificate.validity();
        let mut facts = Self {
            subject: common_name(certificate.subject()),
            issuer: common_name(certificate.issuer()),
            is_ca: certificate.is_ca(),
            public_key: certificate.public_key().raw.to_vec(),
            not_before: validity.not_before.timestamp(),
            not_after: validity.not_after.timestamp(),
            ..Self::default()
        };
        let names = certificate.subject_alternative_name().map_err(malformed)?;
        for name in names.iter().flat_map(|names| &names.value.general_names) {
            if let GeneralName::DNSName(name) = name {
                facts.dns_names.push((*name).to_owned());
            } else if let GeneralName::URI(uri) = name {
                facts.uris.push((*uri).to_owned());
            } else if let GeneralName::IPAddress(bytes) = name {
                let short = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                let long = <[u8; 16]>::try_from(*bytes).map(IpAddr::from);
                facts.addresses.push(short.or(long).map_err(|_| malformed("an IP address"))?);
            }
        }
        Ok(facts)
    }
}

pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, TlsError> {
    match x509_parser::parse_x509_certificate(der).map_err(malformed)? {
        ([], certificate) => Ok(certificate),
        _ => Err(malformed(
            "other data follows it: extract the certificate with `openssl x509 -in FILE`",
        )),
    }
}

pub(super) fn malformed(error: impl std::fmt::Display) -> TlsError {
    TlsError::Malformed(error.to_string())
}

fn common_name(name: &X509Name<'_>) -> String {
    let name = name.iter_common_name().last().map(|name| name.as_slice()).unwrap_or_default();
    String::from_utf8_lossy(name).chars().filter(|c| !c.is_control()).collect()
}

/// The certificates in a PEM text: at least one, and none is skipped. `what` names the text.
pub(super) fn certificates(
    pem: &[u8],
    what: &'static str,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    // OpenSSL reads these labels, too.
    let text = input::pem(pem)
        .replace(" X509 CERTIFICATE-----", " CERTIFICATE-----")
        .replace(" TRUSTED CERTIFICATE-----", " CERTIFICATE-----");
    let all = CertificateDer::pem_slice_iter(text.as_bytes());
    let all: Vec<_> = all.collect::<Result<_, _>>().map_err(|_| damaged(what))?;
    match (all.len(), text.matches("END CERTIFICATE-----").count()) {
        (0, 0) => Err(TlsError::Missing(what)),
        (read, ends) if read == ends => Ok(all),
        _ => Err(damaged(what)),
    }
}

fn damaged(what: &str) -> TlsError {
    TlsError::Unusable(format!("{what} has a PEM section that is damaged or cut off"))
}

/// The private key in a PEM text.
pub(super) fn key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    let text = input::pem(pem);
    if text.contains("BEGIN ENCRYPTED ") || text.contains("Proc-Type: 4,ENCRYPTED") {
        let why = "the key has a passphrase: remove it with `openssl pkey -in FILE`";
        return Err(TlsError::Unusable(why.to_owned()));
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| TlsError::Missing("the key"))
}
