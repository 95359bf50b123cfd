//! The certificate, the key and the CA bundle of a node: read at the start, and again on SIGHUP and
//! when a file has changed.
//!
//! New files that do not fit together are refused, and the node goes on with the old ones. So does a
//! CA bundle that does not verify the node's own certificate, because no other node would accept
//! this one. Connections that are open stay open.

use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tenure_transport::tls::{NodePem, NodeTls, NotAfter};
use tokio::signal::unix::Signal;
use tokio::time::{Instant, sleep};

use crate::pki::{Certificate, DAY, Moment};

/// How often the files are read, to see whether they have changed.
const LOOK_EVERY: Duration = Duration::from_secs(30);
/// A certificate that expires sooner is warned of at the start and every day.
const WARN_BEFORE: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The files of a node's certificate. All are PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TlsFiles {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
    /// The CAs that the node trusts. There are two during a rotation.
    pub(crate) ca: PathBuf,
    /// The CAs of HTTP clients, if those must have certificates.
    pub(crate) http_client_ca: Option<PathBuf>,
}

impl TlsFiles {
    /// Reads the files. Fails if others can read the key, or if a file does not hold what it should.
    pub(crate) fn read(&self) -> anyhow::Result<NodePem> {
        let certificates = |path: &PathBuf| {
            let pem = read(path)?;
            Certificate::all(&pem).with_context(|| path.display().to_string())?;
            anyhow::Ok(pem)
        };
        Ok(NodePem {
            certificate: certificates(&self.certificate)?,
            key: read_key(&self.key)?,
            ca: certificates(&self.ca)?,
            http_client_ca: self.http_client_ca.as_ref().map(certificates).transpose()?,
        })
    }

    /// The id of the cluster that the node's certificate names.
    pub(crate) fn cluster_id(&self) -> anyhow::Result<String> {
        let own = Certificate::first(&read(&self.certificate)?)
            .with_context(|| self.certificate.display().to_string())?;
        let id = own.peer_of().with_context(|| {
            format!(
                "{} is not the certificate of a node: it is valid for {}, and no name begins with \
                 urn:tenure:peer: (see `tenure cert node --help`)",
                self.certificate.display(),
                own.valid_for().join(", ")
            )
        })?;
        Ok(id.to_owned())
    }

    /// Makes the node's side of TLS from the files.
    pub(crate) fn load(&self, cluster_id: &str) -> anyhow::Result<NodeTls> {
        NodeTls::new(cluster_id, &self.read()?).with_context(|| self.names())
    }

    /// When the certificates in `tls` expire, which was made from these files.
    pub(crate) fn ends(&self, tls: &NodeTls) -> [End<'_>; 2] {
        let NotAfter { certificate, ca } = tls.not_after();
        [
            End {
                what: "certificate",
                until: Moment::from_unix(certificate),
                file: &self.certificate,
                command: "tenure cert node --renew",
            },
            End {
                what: "CA",
                until: Moment::from_unix(ca),
                file: &self.ca,
                command: "tenure cert ca",
            },
        ]
    }

    fn names(&self) -> String {
        let Self { certificate, key, ca, .. } = self;
        format!("{}, {} and {}", certificate.display(), key.display(), ca.display())
    }

    /// What the files hold now. None for one that cannot be read.
    fn contents(&self) -> [Option<Vec<u8>>; 4] {
        [Some(&self.certificate), Some(&self.key), Some(&self.ca), self.http_client_ca.as_ref()]
            .map(|path| fs::read(path?).ok())
    }
}

/// The end of a certificate's validity.
#[derive(Debug)]
pub(crate) struct End<'a> {
    /// What the node uses it for.
    pub(crate) what: &'static str,
    pub(crate) until: Moment,
    pub(crate) file: &'a Path,
    /// What makes the next one.
    pub(crate) command: &'static str,
}

impl End<'_> {
    pub(crate) fn is_over(&self) -> bool {
        self.until.left().is_zero()
    }

    /// Whether it is time for the next one.
    pub(crate) fn is_near(&self) -> bool {
        self.until.left() < WARN_BEFORE
    }
}

/// Warns if the node's certificate or its CA has expired, or will soon. Returns whether it has
/// warned.
fn warn_of_end(files: &TlsFiles, tls: &NodeTls) -> bool {
    let mut has_warned = false;
    for end in files.ends(tls) {
        let End { what, until, file, command } = &end;
        let file = file.display();
        if end.is_over() {
            tracing::error!(
                "THE {what} OF THIS NODE EXPIRED ON {until}: others refuse to connect to it. Replace \
                 {file}: see `{command} --help`"
            );
        } else if end.is_near() {
            tracing::warn!(
                "the {what} of this node expires on {until}: replace {file}: see `{command} --help`"
            );
        }
        has_warned |= end.is_near();
    }
    has_warned
}

/// Reads the files again on each SIGHUP, and when they have changed. Never returns.
pub(crate) async fn watch(files: TlsFiles, tls: NodeTls, mut hangups: Signal) {
    let mut reload = Reload { seen: files.contents(), files, tls, refused: None };
    let mut warned: Option<Instant> = None;
    loop {
        if warned.is_none_or(|at| at.elapsed() >= DAY) {
            warned = warn_of_end(&reload.files, &reload.tls).then(Instant::now);
        }
        let asked = tokio::select! {
            _ = hangups.recv() => true,
            () = sleep(LOOK_EVERY) => false,
        };
        if reload.look(asked) {
            warned = None;
        }
    }
}

/// Replaces the certificate that is in use by the one in the files.
struct Reload {
    files: TlsFiles,
    tls: NodeTls,
    /// What the files held at the last look.
    seen: [Option<Vec<u8>>; 4],
    /// Why the files were refused then.
    refused: Option<String>,
}

impl Reload {
    /// Reads the files if they have changed, or if `asked`. Refused ones are read again each time,
    /// because the reason can be one that their contents do not show, like the mode of the key.
    /// Returns whether they are in use now.
    fn look(&mut self, asked: bool) -> bool {
        let Self { files, tls, seen, refused } = self;
        let now = files.contents();
        if !asked && refused.is_none() && now == *seen {
            return false;
        }
        *seen = now;
        let replaced =
            files.read().and_then(|pem| tls.replace(&pem).with_context(|| files.names()));
        let why = replaced.err().map(|error| format!("{error:#}"));
        match &why {
            None => tracing::info!(
                certificate = %files.certificate.display(),
                valid_until = %Moment::from_unix(tls.not_after().certificate),
                "certificates were read again; new connections use them"
            ),
            Some(error) if asked || why != *refused => tracing::error!(
                "new certificates are refused, and the old ones stay in use: {error}"
            ),
            Some(_) => {}
        }
        *refused = why;
        refused.is_none()
    }
}

fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    fs::read(path).with_context(|| format!("cannot read {}", path.display()))
}

/// Reads a private key. Fails if other users could read it, too. A group may read a file of another
/// owner, because that is how secrets are mounted into containers.
fn read_key(path: &Path) -> anyhow::Result<Vec<u8>> {
    let cannot = || format!("cannot read {}", path.display());
    let mut file = File::open(path).with_context(cannot)?;
    let facts = file.metadata().with_context(cannot)?;
    let is_own = facts.uid() == rustix::process::geteuid().as_raw();
    let forbidden = if is_own { 0o077 } else { 0o007 };
    ensure!(
        facts.mode() & forbidden == 0,
        "other users can read {}: do `chmod 600` on it",
        path.display()
    );
    let mut key = Vec::new();
    file.read_to_end(&mut key).with_context(cannot)?;
    Ok(key)
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt as _;

    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, date_time_ymd};
    use tempfile::TempDir;

    use super::*;
    use crate::pki::Authority;

    fn write(ca: &str, authority: &Authority, lifetime: Duration) -> (TempDir, TlsFiles) {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let files = TlsFiles {
            certificate: path("crt"),
            key: path("key"),
            ca: path("ca"),
            http_client_ca: None,
        };
        fs::write(&files.ca, ca).unwrap();
        renew(&files, authority, lifetime);
        (dir, files)
    }

    fn renew(files: &TlsFiles, authority: &Authority, lifetime: Duration) {
        let issued = authority.issue("c1", &[], lifetime).unwrap();
        fs::write(&files.certificate, issued.certificate).unwrap();
        fs::write(&files.key, issued.key).unwrap();
        fs::set_permissions(&files.key, Permissions::from_mode(0o600)).unwrap();
    }

    #[test]
    fn new_files_are_used_once_the_mode_of_the_key_is_right() {
        let authority = Authority::new("c1", DAY * 9).unwrap();
        let (_dir, files) = write(authority.pem(), &authority, DAY);
        let tls = files.load("c1").unwrap();
        let before = tls.not_after();
        let mut reload = Reload { seen: files.contents(), files, tls, refused: None };
        assert!(!reload.look(false), "nothing has changed");

        renew(&reload.files, &authority, DAY * 2);
        fs::set_permissions(&reload.files.key, Permissions::from_mode(0o644)).unwrap();
        assert!(!reload.look(false) && reload.tls.not_after() == before);
        fs::set_permissions(&reload.files.key, Permissions::from_mode(0o600)).unwrap();
        assert!(reload.look(false) && reload.tls.not_after() != before);
    }

    #[test]
    fn a_node_starts_with_an_expired_ca() {
        let key = KeyPair::generate().unwrap();
        let ca = |until_year| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, "Tenure CA 1");
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.not_after = date_time_ymd(until_year, 1, 1);
            params.self_signed(&key).unwrap().pem()
        };
        let authority = Authority::from_pem(ca(2045).as_bytes(), &key.serialize_pem()).unwrap();
        let (_dir, files) = write(&ca(2020), &authority, DAY);
        let tls = files.load("c1").unwrap();
        assert!(warn_of_end(&files, &tls));
    }
}
