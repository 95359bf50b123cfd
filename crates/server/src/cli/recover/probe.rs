//! Asks the old voters whether they are still serving.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use hyper::Method;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use tenure_storage::backup::MemberSaved;
use tenure_transport::{Dialler, Dialling, Socket, Tcp};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::common::http::Client;

/// Time for all voters together. A machine without power does not respond at all.
const LIMIT: Duration = Duration::from_secs(3);

/// The voters that respond to `/readyz` with 200, with or without TLS.
pub(super) async fn ready<'a>(
    voters: impl Iterator<Item = &'a MemberSaved>,
) -> Vec<&'a MemberSaved> {
    let plain = Client::default();
    let encrypted = Client::over(Arc::new(UnverifiedTls));
    let is_ready = async |client: &Client, voter: &MemberSaved| {
        let asked =
            timeout(LIMIT, client.request(&voter.http, Method::GET, "/readyz", None, LIMIT));
        matches!(asked.await, Ok(Ok(answer)) if answer.status == 200)
    };
    let probes = voters.map(async |voter| {
        let (plain, encrypted) = join(is_ready(&plain, voter), is_ready(&encrypted, voter)).await;
        (plain || encrypted).then_some(voter)
    });
    join_all(probes).await.into_iter().flatten().collect()
}

/// TLS that accepts any certificate, because a data directory has no CA. The probe sends no secret, and
/// a forged response can only make `recover` ask for a flag.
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
