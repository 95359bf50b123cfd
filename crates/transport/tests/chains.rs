//! Chains as other CAs make them. A node's verdict on each is compared with that of `openssl verify`.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test says by a panic that it failed"
)]

use std::fs;
use std::process::Command;

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::KeyUsagePurpose::{CrlSign, DigitalSignature, KeyCertSign, KeyEncipherment};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, GeneralSubtree, IsCa, Issuer, KeyPair,
    NameConstraints, SanType, date_time_ymd,
};
use tenure_transport::tls::{NodePem, NodeTls, cluster_uri};

const HOST: &str = "one.nodes.example";

/// What three certificates say, and in which files they are.
struct Plan {
    root: CertificateParams,
    issuing: CertificateParams,
    node: CertificateParams,
    /// The certificates in the node's file and in the bundle: `n`, `i` and `r` for the three, `I` and
    /// `R` for expired ones with the same name and key, and `x` for an expired CA of no concern.
    files: (&'static str, &'static str),
}

fn named(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn ca(name: &str) -> CertificateParams {
    let mut params = named(name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyCertSign, CrlSign];
    params
}

fn names(host: &str) -> Vec<SanType> {
    let uri = SanType::URI(cluster_uri("c").try_into().unwrap());
    vec![uri, SanType::DnsName(host.try_into().unwrap())]
}

fn only_below(domain: &str) -> Option<NameConstraints> {
    let permitted_subtrees = vec![GeneralSubtree::DnsName(domain.to_owned())];
    Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() })
}

fn ends(params: &mut CertificateParams, year: i32) {
    params.not_after = date_time_ymd(year, 1, 1);
}

fn begins(params: &mut CertificateParams, year: i32) {
    params.not_before = date_time_ymd(year, 1, 1);
}

fn files(change: impl FnOnce(&mut Plan)) -> NodePem {
    let mut node = named("Node");
    node.subject_alt_names = names(HOST);
    node.extended_key_usages = vec![ServerAuth, ClientAuth];
    let mut plan = Plan { root: ca("Root"), issuing: ca("Issuing"), node, files: ("ni", "r") };
    change(&mut plan);
    let [root_key, issuing_key, key] = [(); 3].map(|()| KeyPair::generate().unwrap());
    let root = Issuer::from_params(&plan.root, &root_key);
    let issuing = Issuer::from_params(&plan.issuing, &issuing_key);
    let expired = |params: &CertificateParams| {
        let mut params = params.clone();
        ends(&mut params, 2020);
        params
    };
    let certificate = |letter| match letter {
        'n' => plan.node.signed_by(&key, &issuing),
        'i' => plan.issuing.signed_by(&issuing_key, &root),
        'I' => expired(&plan.issuing).signed_by(&issuing_key, &root),
        'r' => plan.root.self_signed(&root_key),
        'R' => expired(&plan.root).self_signed(&root_key),
        _ => expired(&ca("Other")).self_signed(&KeyPair::generate().unwrap()),
    };
    let file = |letters: &str| {
        letters.chars().map(|it| certificate(it).unwrap().pem()).collect::<String>().into_bytes()
    };
    let (certificate, ca) = (file(plan.files.0), file(plan.files.1));
    NodePem { certificate, key: key.serialize_pem().into_bytes(), ca, http_client_ca: None }
}

fn openssl_accepts(pem: &NodePem) -> bool {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("node.crt"), &pem.certificate).unwrap();
    fs::write(dir.path().join("ca.crt"), &pem.ca).unwrap();
    ["sslserver", "sslclient"].iter().all(|purpose| {
        let mut openssl = Command::new("openssl");
        openssl.args(["verify", "-no-CApath", "-CAfile", "ca.crt", "-untrusted", "node.crt"]);
        openssl.args(["-purpose", purpose, "-verify_hostname", HOST, "node.crt"]);
        openssl.current_dir(&dir).output().unwrap().status.success()
    })
}

/// What a running node says when it gets these files.
fn reload(pem: &NodePem) -> Result<NodeTls, String> {
    let node = NodeTls::for_hosts("c", vec![HOST.to_owned()], &files(|_| {})).unwrap();
    node.replace(pem).map(|()| node).map_err(|error| error.to_string())
}

type Change = fn(&mut Plan);

#[test]
fn a_node_accepts_what_openssl_accepts() {
    let cases: [(&str, Change); 14] = [
        ("an intermediate", |_| {}),
        ("the root in the node's file", |it| it.files.0 = "nir"),
        ("the root before the intermediate", |it| it.files.0 = "nri"),
        ("the intermediate in the bundle", |it| it.files = ("n", "ir")),
        ("the intermediate in both", |it| it.files.1 = "ri"),
        ("an expired CA of no concern", |it| it.files = ("nxi", "xr")),
        ("a renewed root", |it| it.files.1 = "Rr"),
        ("a renewed intermediate", |it| it.files.0 = "nIi"),
        ("an intermediate that is younger than the certificate", |it| {
            begins(&mut it.issuing, 2020)
        }),
        ("a wildcard", |it| it.node.subject_alt_names = names("*.nodes.example")),
        ("capitals", |it| it.node.subject_alt_names = names("ONE.Nodes.Example")),
        ("no extended key usage", |it| it.node.extended_key_usages.clear()),
        ("a name constraint", |it| it.issuing.name_constraints = only_below("example")),
        ("a path length", |it| {
            it.root.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
            it.issuing.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
            it.node.key_usages = vec![DigitalSignature, KeyEncipherment];
        }),
    ];
    for (case, change) in cases {
        let pem = files(change);
        assert!(openssl_accepts(&pem), "{case}");
        reload(&pem).unwrap_or_else(|why| panic!("{case}: {why}"));
    }
}

#[test]
fn a_node_refuses_what_openssl_refuses_and_says_why() {
    let cases: [(&str, Change); 21] = [
        ("certificate lacks clientAuth", |it| it.node.extended_key_usages = vec![ServerAuth]),
        ("certificate lacks serverAuth", |it| it.node.extended_key_usages = vec![ClientAuth]),
        ("\"Issuing\" lacks clientAuth", |it| it.issuing.extended_key_usages = vec![ServerAuth]),
        ("\"Root\" lacks clientAuth", |it| it.root.extended_key_usages = vec![ServerAuth]),
        ("lacks digitalSignature", |it| it.node.key_usages = vec![KeyEncipherment]),
        ("\"Issuing\" lacks keyCertSign", |it| it.issuing.key_usages = vec![CrlSign]),
        ("the certificate expired on 2020-01-01", |it| ends(&mut it.node, 2020)),
        ("the certificate is not valid yet", |it| begins(&mut it.node, 3000)),
        ("the certificate expired", |it| {
            ends(&mut it.node, 2020);
            begins(&mut it.issuing, 2021);
        }),
        ("intermediate CA \"Issuing\" expired", |it| it.files.0 = "nI"),
        ("intermediate CA \"Issuing\" expired", |it| it.files = ("n", "Ir")),
        ("\"Issuing\" is not valid yet", |it| begins(&mut it.issuing, 3000)),
        ("the CA \"Root\" expired", |it| it.files.1 = "R"),
        ("the CA \"Root\" expired", |it| it.files.1 = "iR"),
        ("\"Root\" is not valid yet", |it| begins(&mut it.root, 3000)),
        ("an intermediate CA is missing", |it| it.files.0 = "n"),
        ("one.nodes.example, the node's host: its subjectAltName has DNS:other.example", |it| {
            it.node.subject_alt_names = names("other.example");
        }),
        ("name constraints", |it| it.root.name_constraints = only_below("elsewhere")),
        ("pathlen", |it| it.root.is_ca = IsCa::Ca(BasicConstraints::Constrained(0))),
        ("lacks CA:TRUE", |it| it.issuing.is_ca = IsCa::ExplicitNoCa),
        ("\"Root\" cannot sign certificates", |it| it.root.is_ca = IsCa::ExplicitNoCa),
    ];
    for (reason, change) in cases {
        let pem = files(change);
        assert!(!openssl_accepts(&pem), "{reason}");
        let why = reload(&pem).expect_err(reason);
        assert!(why.contains(reason), "{reason}: {why}");
    }
}

#[test]
fn the_differences_from_openssl_are_those_of_the_manual() {
    let no_root = files(|it| it.files = ("n", "i"));
    assert!(!openssl_accepts(&no_root) && reload(&no_root).is_ok());
    let signs = files(|it| it.node.is_ca = IsCa::Ca(BasicConstraints::Unconstrained));
    assert!(openssl_accepts(&signs) && reload(&signs).unwrap_err().contains("CA:TRUE"));
    let common_name = files(|it| {
        it.node.subject_alt_names.truncate(1);
        it.node.distinguished_name.push(DnType::CommonName, HOST);
    });
    assert!(openssl_accepts(&common_name) && reload(&common_name).unwrap_err().contains("no host"));
}

#[test]
fn the_end_of_the_cas_is_the_earliest_in_the_chain() {
    let year = |year| date_time_ymd(year, 1, 1).unix_timestamp();
    for layout in [("ni", "r"), ("n", "ir"), ("nIi", "xRr")] {
        for (issuing, root) in [(2200, 2300), (2300, 2200)] {
            let pem = files(|it| {
                ends(&mut it.node, 2400);
                ends(&mut it.issuing, issuing);
                ends(&mut it.root, root);
                it.files = layout;
            });
            let until = reload(&pem).unwrap().not_after();
            assert_eq!((until.certificate, until.ca), (year(2400), year(2200)), "{layout:?}");
        }
    }
}
