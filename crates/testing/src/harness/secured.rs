//! The certificates and the first credential of a secured cluster.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    SanType,
};
use tenure_network::Security;
use tenure_state_machine::access::Principal;
use tenure_transport::tls::{ClientTls, NodePem, NodeTls, cluster_uri};

/// The credential that all nodes know from their settings.
pub const FIRST_ADMIN: &str = "tnr_firstadmin00_3q9VnZ5c1bT7Xk2mLr8WdYp4sHfJgQeA6uNtCvBxKyM";

/// How a client reaches a secured node.
#[derive(Debug, Clone)]
pub struct Access {
    /// Trusts the CA of the cluster.
    pub tls: ClientTls,
    /// The credential, or none.
    pub credential: Option<String>,
}

/// The CA of a secured cluster.
#[derive(Debug)]
pub struct Ca {
    cluster_id: String,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl Ca {
    /// A new CA for the nodes of this cluster.
    ///
    /// # Panics
    /// When the certificate cannot be made.
    #[must_use]
    pub fn new(cluster_id: &str) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let issuer = CertifiedIssuer::self_signed(params, key).unwrap();
        Self { cluster_id: cluster_id.to_owned(), issuer }
    }

    /// The files of a node on this machine.
    ///
    /// # Panics
    /// When the certificate cannot be made.
    #[must_use]
    pub fn sign(&self) -> NodePem {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        params
            .subject_alt_names
            .push(SanType::URI(cluster_uri(&self.cluster_id).try_into().unwrap()));
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(&key, &self.issuer).unwrap().pem().into_bytes();
        NodePem {
            certificate,
            key: key.serialize_pem().into_bytes(),
            ca: self.pem(),
            http_client_ca: None,
        }
    }

    fn pem(&self) -> Vec<u8> {
        self.issuer.pem().into_bytes()
    }

    /// The settings of a node.
    ///
    /// # Panics
    /// When the certificate is not accepted.
    #[must_use]
    pub fn node(&self) -> Security {
        let tls = NodeTls::new(&self.cluster_id, &self.sign()).unwrap();
        Security::Secured { tls, first_admin: Some(Principal::from_text(FIRST_ADMIN).unwrap()) }
    }

    /// A client with this credential.
    ///
    /// # Panics
    /// When the CA is not accepted.
    #[must_use]
    pub fn access(&self, credential: Option<&str>) -> Access {
        let tls = ClientTls::new(Some(&self.pem())).unwrap();
        Access { tls, credential: credential.map(str::to_owned) }
    }
}
