//! The client's side of TLS: which CAs it trusts.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, fs, io};

use parking_lot::Mutex;
use rustls::crypto::aws_lc_rs;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use tracing::{info, warn};

use super::certificate::{self, certificates};
use super::{AS_NODE, TlsError, connect, roots, server_name};
use crate::net::{Dialler, Dialling};
use crate::tcp::Tcp;

/// Makes encrypted connections from a client to nodes. The certificate of a node must have the name
/// or the IP address that was dialled.
#[derive(Clone)]
pub struct ClientTls {
    trust: Arc<Trust>,
    net: Arc<dyn Dialler>,
}

struct Trust {
    /// The CA file, which is read again for each connection.
    file: Option<PathBuf>,
    /// The last text of the file, and the configuration from its last valid text.
    loaded: Mutex<(Vec<u8>, Arc<ClientConfig>)>,
}

fn read(file: &Path) -> io::Result<Vec<u8>> {
    fs::File::open(file).and_then(tenure_api::input::read)
}

impl ClientTls {
    /// Trusts the CA certificates in this PEM text. Without one, trusts those of the platform.
    ///
    /// # Errors
    /// [`TlsError::Missing`], [`TlsError::Malformed`], [`TlsError::Unusable`] and [`TlsError::NoRoots`].
    pub fn new(ca: Option<&[u8]>) -> Result<Self, TlsError> {
        Ok(Self::trusting(None, Vec::new(), config(ca)?))
    }

    /// Trusts the CA certificates in this PEM file, and reads the file again for each new connection.
    /// While the file is missing or damaged, the last valid certificates stay. A pipe is read once.
    ///
    /// # Errors
    /// [`TlsError::Unreadable`], and those of [`ClientTls::new`].
    pub fn from_file(file: impl AsRef<Path>) -> Result<Self, TlsError> {
        let unreadable = |error: io::Error| TlsError::Unreadable(error.to_string());
        let pem = read(file.as_ref()).map_err(unreadable)?;
        // Links stay unresolved, because Kubernetes replaces a file by swapping a link.
        let file = std::path::absolute(file).map_err(unreadable)?;
        let config = config(Some(&pem))?;
        Ok(Self::trusting(file.is_file().then_some(file), pem, config))
    }

    /// Shows a node's certificate to the HTTP port, which then allows everything, with or without a
    /// leader. The certificate and its key are in PEM.
    ///
    /// # Errors
    /// [`TlsError`] if they are malformed, or do not belong together.
    pub fn as_node(&self, certificate: &[u8], key: &[u8]) -> Result<Self, TlsError> {
        let mut config = ClientConfig::clone(&self.trust.current());
        let (chain, key) = (certificates(certificate, "the certificate")?, certificate::key(key)?);
        let certified = CertifiedKey::from_der(chain, key, config.crypto_provider());
        let certified = SingleCertAndKey::from(certified.map_err(TlsError::Key)?);
        config.client_auth_cert_resolver = Arc::new(certified);
        config.alpn_protocols = vec![AS_NODE.to_vec(), b"http/1.1".to_vec()];
        Ok(Self::trusting(None, Vec::new(), Arc::new(config)).over(Arc::clone(&self.net)))
    }

    fn trusting(file: Option<PathBuf>, pem: Vec<u8>, config: Arc<ClientConfig>) -> Self {
        let trust = Trust { file, loaded: Mutex::new((pem, config)) };
        Self { trust: Arc::new(trust), net: Arc::new(Tcp) }
    }

    /// Uses `net` to open connections.
    #[must_use]
    pub fn over(self, net: Arc<dyn Dialler>) -> Self {
        Self { net, ..self }
    }
}

impl Trust {
    fn current(&self) -> Arc<ClientConfig> {
        let found = self.file.as_ref().map(|file| (file.display(), read(file).unwrap_or_default()));
        let (seen, current) = &mut *self.loaded.lock();
        if let Some((file, pem)) = found.filter(|(_, pem)| pem != seen) {
            match config(Some(&pem)) {
                Ok(changed) => {
                    info!(%file, "reloaded the CA file");
                    *current = changed;
                }
                Err(error) => {
                    warn!(%file, %error, "invalid CA file; keeping the previous certificates")
                }
            }
            *seen = pem;
        }
        Arc::clone(current)
    }
}

fn config(ca: Option<&[u8]>) -> Result<Arc<ClientConfig>, TlsError> {
    let roots = match ca {
        Some(pem) => roots(&certificates(pem, "the CA certificate")?)?,
        // Some platforms have certificates that no library understands.
        None => {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            roots
        }
    };
    if roots.is_empty() {
        return Err(TlsError::NoRoots);
    }
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(TlsError::Setup)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config))
}

impl Dialler for ClientTls {
    fn dial<'a>(&'a self, address: &'a str) -> Dialling<'a> {
        Box::pin(async move {
            let name = server_name(address)?;
            let socket = self.net.dial(address).await?;
            connect(self.trust.current(), name, socket).await
        })
    }
}

/// Clones are equal.
impl PartialEq for ClientTls {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.trust, &other.trust)
    }
}

impl Eq for ClientTls {}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientTls")
    }
}
