//! Encrypted connections: which node, peer and client reach each other, and how the others fail.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test says by a panic that it failed")]

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    SanType, date_time_ymd,
};
use tenure_transport::tls::{
    ClientTls, NodePem, NodeTls, NotAccepted, TlsError, cluster_uri, read_certificates,
};
use tenure_transport::{Dialler, Memory, Socket};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// A certificate authority.
struct Ca(CertifiedIssuer<'static, KeyPair>);

impl Ca {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// The files of a node with the name `node`.
    fn sign(&self, cluster: &str, change: impl FnOnce(&mut CertificateParams)) -> NodePem {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["node".to_owned()]).unwrap();
        params.subject_alt_names.push(SanType::URI(cluster_uri(cluster).try_into().unwrap()));
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        change(&mut params);
        let certificate = params.signed_by(&key, &self.0).unwrap().pem().into_bytes();
        NodePem {
            certificate,
            key: key.serialize_pem().into_bytes(),
            ca: self.pem(),
            http_client_ca: None,
        }
    }

    fn pem(&self) -> Vec<u8> {
        self.0.pem().into_bytes()
    }

    fn node(&self, cluster: &str) -> NodeTls {
        NodeTls::new(cluster, &self.sign(cluster, |_| {})).unwrap()
    }
}

/// What the two ends of a connection make of it. A connection is used in both directions.
async fn meet(
    node: &NodeTls,
    dialler: impl FnOnce(Arc<dyn Dialler>) -> Arc<dyn Dialler>,
) -> (io::Result<()>, Result<Result<(), String>, NotAccepted>) {
    let net = Memory::default();
    let listener = net.listen("node:1");
    let dialler = dialler(Arc::new(net));
    let client = async {
        let mut socket = dialler.dial("node:1").await?;
        socket.write.write_all(b"to the node").await?;
        let mut answer = [0; 6];
        socket.read.read_exact(&mut answer).await?;
        Ok(())
    };
    let server = async {
        let (socket, _) = listener.accept().await.unwrap();
        let (Socket { mut read, mut write }, is_peer) = node.accept_rpc(socket).await?;
        let mut text = [0; 11];
        read.read_exact(&mut text).await?;
        write.write_all(b"answer").await?;
        write.flush().await?;
        Ok(is_peer)
    };
    tokio::join!(client, server)
}

#[tokio::test]
async fn nodes_of_one_cluster_know_each_other_and_clients_know_the_node() {
    let ca = Ca::new();
    let (node, other) = (ca.node("c"), ca.node("c"));
    let (dialled, is_peer) = meet(&node, |net| other.dialler(net)).await;
    assert_eq!((dialled.unwrap(), is_peer.unwrap()), ((), Ok(())));

    let client = ClientTls::new(Some(&ca.pem())).unwrap();
    let (dialled, is_peer) = meet(&node, |net| Arc::new(client.over(net))).await;
    dialled.unwrap();
    let why = is_peer.unwrap().unwrap_err();
    assert!(why.contains("no certificate"), "{why}");
}

#[tokio::test]
async fn a_node_of_another_cluster_or_with_another_ca_or_an_old_certificate_is_no_peer() {
    let ca = Ca::new();
    let node = ca.node("c");
    let (dialled, _) = meet(&node, |net| ca.node("other").dialler(net)).await;
    let why = format!("{:?}", dialled.unwrap_err());
    assert!(why.contains("urn:tenure:peer:other") && why.contains("urn:tenure:peer:c"), "{why}");

    let (dialled, accepted) = meet(&node, |net| Ca::new().node("c").dialler(net)).await;
    assert!(dialled.is_err() && accepted.is_err());

    let old = ca.sign("c", |params| params.not_after = date_time_ymd(2020, 1, 1));
    let old = NodeTls::new("c", &old).unwrap();
    assert_eq!(old.not_after().certificate, 1_577_836_800);
    let (dialled, accepted) = meet(&node, |net| old.dialler(net)).await;
    assert!(dialled.is_err() && accepted.is_err());
    assert!(meet(&old, |net| node.dialler(net)).await.0.is_err());
}

#[tokio::test]
async fn a_node_that_is_dialled_checks_the_cluster_of_the_caller() {
    let ca = Ca::new();
    // It names both clusters, so that the caller does not give up first.
    let both = ca.sign("c", |params| {
        params.subject_alt_names.push(SanType::URI(cluster_uri("other").try_into().unwrap()));
    });
    let node = NodeTls::new("c", &both).unwrap();
    let (_, is_peer) = meet(&node, |net| ca.node("other").dialler(net)).await;
    let why = is_peer.unwrap().unwrap_err();
    assert!(why.contains("urn:tenure:peer:other"), "{why}");
}

#[tokio::test]
async fn a_client_refuses_a_node_of_another_name_or_ca() {
    let ca = Ca::new();
    let named = ca.sign("c", |params| {
        params.subject_alt_names.retain(|name| matches!(name, SanType::URI(_)));
    });
    let client = ClientTls::new(Some(&ca.pem())).unwrap();
    let node = NodeTls::new("c", &named).unwrap();
    let (dialled, _) = meet(&node, |net| Arc::new(client.over(net))).await;
    let why = dialled.unwrap_err().to_string();
    assert!(why.contains("not valid for name"), "{why}");

    let stranger = ClientTls::new(Some(&Ca::new().pem())).unwrap();
    assert!(meet(&ca.node("c"), |net| Arc::new(stranger.over(net))).await.0.is_err());
}

#[tokio::test]
async fn plain_text_is_told_from_a_failed_handshake_on_both_sides() {
    let (ca, net) = (Ca::new(), Memory::default());
    let listener = net.listen("node:1");
    let mut plain = net.dial("node:1").await.unwrap();
    plain.write.write_all(b"GET / HTTP/1.1").await.unwrap();
    let (socket, _) = listener.accept().await.unwrap();
    let accepted = ca.node("c").accept_rpc(socket).await;
    assert!(matches!(accepted, Err(NotAccepted::PlainText(_))));

    let client = ClientTls::new(Some(&ca.pem())).unwrap().over(Arc::new(net));
    let server = async {
        let (mut socket, _) = listener.accept().await.unwrap();
        socket.write.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
        socket
    };
    let (dialled, _socket) = tokio::join!(client.dial("node:1"), server);
    let why = dialled.unwrap_err().to_string();
    assert!(why.contains("does not speak TLS"), "{why}");
}

#[tokio::test]
async fn the_end_of_a_large_message_does_not_wait_for_the_next_one() {
    let ca = Ca::new();
    let (node, net) = (ca.node("c"), Memory::default());
    let listener = net.listen("node:1");
    let dialler = ca.node("c").dialler(Arc::new(net));
    let message = vec![7; 1024 * 1024];
    let client = async {
        let mut socket = dialler.dial("node:1").await.unwrap();
        socket.write.write_all(&message).await.unwrap();
        socket.read.read_u8().await.unwrap()
    };
    let server = async {
        let (socket, _) = listener.accept().await.unwrap();
        let (Socket { mut read, mut write }, _) = node.accept_rpc(socket).await.unwrap();
        let mut received = vec![0; message.len()];
        read.read_exact(&mut received).await.unwrap();
        write.write_all(&[1]).await.unwrap();
        write
    };
    let met = async { tokio::join!(client, server) };
    let met = tokio::time::timeout(Duration::from_secs(20), met).await;
    assert_eq!(met.expect("the whole message arrives").0, 1);
}

#[tokio::test]
async fn a_new_certificate_counts_from_the_next_connection_and_a_wrong_one_changes_nothing() {
    let (old, new) = (Ca::new(), Ca::new());
    let node = old.node("c");
    let mut both = new.sign("c", |_| {});
    let wrong = NodePem { ca: old.pem(), ..both.clone() };
    assert!(matches!(node.replace(&wrong), Err(TlsError::NotSigned(_))));
    let trusting_old = ClientTls::new(Some(&old.pem())).unwrap();
    let trusting_new = ClientTls::new(Some(&new.pem())).unwrap();
    let reaches = async |client: &ClientTls| {
        meet(&node, |net| Arc::new(client.clone().over(net))).await.0.is_ok()
    };
    assert!(reaches(&trusting_old).await && !reaches(&trusting_new).await);
    both.ca.extend(old.pem());
    node.replace(&both).unwrap();
    assert!(!reaches(&trusting_old).await && reaches(&trusting_new).await);
    let (dialled, is_peer) = meet(&node, |net| old.node("c").dialler(net)).await;
    assert!(dialled.is_err() || is_peer.is_err(), "the other node does not trust the new CA yet");
}

#[test]
fn a_bundle_loses_no_certificate_to_its_encoding() {
    let text = |ca: Ca| String::from_utf8(ca.pem()).unwrap();
    let (a, b) = (text(Ca::new()), text(Ca::new()));
    let plain = format!("{a}{b}");
    let wanted = read_certificates(plain.as_bytes()).unwrap();
    assert_eq!(wanted.len(), 2);
    let utf16 = format!("\u{feff}{plain}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let texts = [
        format!("\u{feff}{a}\u{feff}{b}"),
        plain.replace('\n', "\r\n"),
        plain.replace('\n', "\r"),
        plain.replace('\n', "\n    "),
        format!("{}{b}", a.trim_end()),
        format!("subject=CN = a\n{a}\n# b\n{b}"),
        a.replace(" CERT", " X509 CERT") + &b.replace(" CERT", " TRUSTED CERT"),
    ];
    for variant in texts.into_iter().map(String::into_bytes).chain([utf16]) {
        let read = read_certificates(&variant).unwrap();
        assert_eq!(read, wanted, "{}", String::from_utf8_lossy(&variant));
    }
    for damaged in [&plain[1..], &plain[..plain.len() - 40], &plain.replacen('M', "?", 1)] {
        let why = read_certificates(damaged.as_bytes()).unwrap_err().to_string();
        assert!(why.contains("damaged"), "{why}");
    }
}

#[test]
fn files_that_do_not_fit_are_named() {
    let (ca, cluster) = (Ca::new(), "c");
    let good = ca.sign(cluster, |_| {});
    let of = |pem: NodePem| NodeTls::new(cluster, &pem).unwrap_err().to_string();
    let key = of(NodePem { key: ca.sign(cluster, |_| {}).key, ..good.clone() });
    assert!(key.contains("key does not belong"), "{key}");
    for (wrong, name) in [
        (NodePem { key: b"?".to_vec(), ..good.clone() }, "the key"),
        (NodePem { certificate: good.key.clone(), ..good.clone() }, "the certificate"),
        (NodePem { ca: Vec::new(), ..good.clone() }, "the CA certificate"),
    ] {
        let why = of(wrong);
        assert!(why.starts_with(name), "{why}");
    }
    let other = of(ca.sign("other", |_| {}));
    assert!(other.contains("peer:other") && other.contains("peer:c"), "{other}");
}

#[tokio::test]
async fn the_http_port_can_ask_for_a_certificate_of_another_ca() {
    let (ca, of_clients) = (Ca::new(), Ca::new());
    let pem = NodePem { http_client_ca: Some(of_clients.pem()), ..ca.sign("c", |_| {}) };
    let node = NodeTls::new("c", &pem).unwrap();
    let both = [ca.pem(), of_clients.pem()].concat();
    let client = NodeTls::new("c", &NodePem { ca: both, ..of_clients.sign("c", |_| {}) }).unwrap();
    let net = Arc::new(Memory::default());
    let listener = net.listen("node:1");
    let without: Arc<dyn Dialler> =
        Arc::new(ClientTls::new(Some(&ca.pem())).unwrap().over(net.clone()));
    for (dialler, is_taken) in
        [(client.dialler(net.clone()), true), (ca.node("c").dialler(net), false), (without, false)]
    {
        let accept = async { node.accept_http(listener.accept().await.unwrap().0).await };
        let (_socket, accepted) = tokio::join!(dialler.dial("node:1"), accept);
        assert_eq!(accepted.is_ok(), is_taken);
    }
    assert!(meet(&node, |net| client.dialler(net)).await.1.is_err(), "that CA makes no peers");
}
