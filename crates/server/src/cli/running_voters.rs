//! Asks the old voters whether they are still serving, before a restore or a recovery replaces them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use hyper::Method;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{AlertDescription, ClientConfig, DigitallySignedStruct, SignatureScheme};
use tenure_storage::backup::MemberSaved;
use tenure_transport::{Dialler, Dialling, Socket, Tcp};
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::common::http::Client;

/// Time for all voters together. A machine without power does not respond at all.
const LIMIT: Duration = Duration::from_secs(3);

/// The sign of life of any voter other than node `this`, for people. None if they all seem to be stopped.
pub(super) async fn find(members: &[MemberSaved], this: u64) -> Option<String> {
    let voters = members.iter().filter(|member| member.votes && member.id != this);
    let mut probes: FuturesUnordered<_> = voters.map(probe).collect();
    while let Some(probed) = probes.next().await {
        if probed.is_some() {
            return probed;
        }
    }
    None
}

async fn probe(MemberSaved { id, http, .. }: &MemberSaved) -> Option<String> {
    let is_ready = async |client: Client| {
        let asked = timeout(LIMIT, client.request(http, Method::GET, "/readyz", None, LIMIT));
        matches!(asked.await, Ok(Ok(answer)) if answer.status == 200)
    };
    let (plain, encrypted) = (Client::default(), Client::over(Arc::new(UnverifiedTls)));
    let ready = || Some(format!("node {id} responds to /readyz at {http}"));
    tokio::select! {
        true = is_ready(plain) => ready(),
        true = is_ready(encrypted) => ready(),
        true = demands_certificate(http) => {
            Some(format!("node {id} demands a client certificate at {http}"))
        }
        else => None,
    }
}

/// Whether the port has `http_client_ca`. In TLS 1.3, that alert follows the client's handshake. A
/// request could make the connection end with a reset instead, so nothing is sent.
async fn demands_certificate(address: &str) -> bool {
    let read = async { UnverifiedTls.dial(address).await?.read_u8().await };
    let Ok(Err(error)) = timeout(LIMIT, read).await else { return false };
    let alert = rustls::Error::AlertReceived(AlertDescription::CertificateRequired);
    error.get_ref().and_then(|inner| inner.downcast_ref()) == Some(&alert)
}

/// TLS that accepts any certificate, because a data directory has no CA. The probe sends no secret, and
/// a forged response can only make the command ask for a flag.
#[derive(Debug)]
struct UnverifiedTls;

impl Dialler for UnverifiedTls {
    fn dial<'a>(&'a self, address: &'a str) -> Dialling<'a> {
        Box::pin(async move {
            let config =
                ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
                    .with_safe_default_protocol_versions()
                    .map_err(io::Error::other)?
                    .dangerous()
                    .with_custom_certificate_verifier(Arc::new(Self))
                    .with_no_client_auth();
            let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
            let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
            let Socket { read, write } = Tcp.dial(address).await?;
            let connected = TlsConnector::from(Arc::new(config))
                .connect(name.map_err(io::Error::other)?, tokio::io::join(read, write));
            let (read, write) = tokio::io::split(connected.await?);
            Ok(Socket::new(read, write))
        })
    }
}

impl ServerCertVerifier for UnverifiedTls {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        aws_lc_rs::default_provider().signature_verification_algorithms.supported_schemes()
    }
}
