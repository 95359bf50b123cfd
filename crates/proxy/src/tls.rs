//! TLS toward callers.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tenure_api::input;
use tenure_client::Invalid;

/// The certificate that callers are shown.
#[derive(Debug, Clone)]
pub struct CallerTls(pub(crate) Arc<ServerConfig>);

impl CallerTls {
    /// Takes a chain and its key, in PEM.
    ///
    /// # Errors
    /// [`Invalid`] if one cannot be read, or they do not belong together.
    pub fn new(chain: &[u8], key: &[u8]) -> Result<Self, Invalid> {
        let chain = input::pem(chain);
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain.as_bytes()).collect();
        let chain = chain.ok().filter(|chain| !chain.is_empty());
        let chain =
            chain.ok_or_else(|| Invalid::argument("tls_cert", "must have certificates in PEM"))?;
        let key = PrivateKeyDer::from_pem_slice(input::pem(key).as_bytes());
        let key = key.map_err(|_| {
            Invalid::argument("tls_key", "must have a key in PEM, without a password")
        })?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
            .map_err(|error| {
                Invalid::argument("tls_key", format!("must belong to tls_cert: {error}"))
            })?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Self(Arc::new(config)))
    }
}
