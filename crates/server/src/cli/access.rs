//! The flags by which a client trusts the nodes of a secured cluster, and proves who it is.

use std::path::{Path, PathBuf};

use tenure_api::greeting::Secret;
use tenure_client::ClientTls;
use tenure_state_machine::Invalid;
use tenure_state_machine::access::Principal;

/// The variable with the credential itself. It is no flag, because others can read the arguments of
/// a process.
const CREDENTIAL: &str = "TENURE_CREDENTIAL";
const CREDENTIAL_FILE: &str = "TENURE_CREDENTIAL_FILE";

#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Access")]
pub(crate) struct Access {
    /// The CA of a secured cluster, in PEM [default with a credential or https://: the CAs that this
    /// machine trusts]
    #[arg(long, global = true, env = "TENURE_CA", value_name = "FILE")]
    ca: Option<PathBuf>,
    /// File with a credential [env: TENURE_CREDENTIAL_FILE=, or TENURE_CREDENTIAL= with the
    /// credential itself]
    #[arg(long, global = true, value_name = "FILE")]
    credential_file: Option<PathBuf>,
}

/// What a client needs for a secured cluster. Without TLS there is no credential: it would be sent
/// in the clear.
#[derive(Debug, Clone, Default)]
pub(crate) struct Keys {
    pub(crate) tls: Option<ClientTls>,
    pub(crate) credential: Option<Secret>,
}

impl Access {
    /// The access that the environment gives, with the CA of this file.
    pub(crate) fn with_ca(ca: &Path) -> Self {
        Self { ca: Some(ca.to_owned()), credential_file: None }
    }

    /// The access with the CA and the credential in these files.
    pub(crate) fn of(ca: PathBuf, credential: PathBuf) -> Self {
        Self { ca: Some(ca), credential_file: Some(credential) }
    }

    /// Reads the files. `addresses` are those of the nodes: one with `https://` asks for TLS, too.
    pub(crate) fn keys(&self, addresses: &[String]) -> Result<Keys, Invalid> {
        let credential = self.credential()?;
        let is_https = addresses.iter().any(|address| address.starts_with("https://"));
        if self.ca.is_none() && credential.is_none() && !is_https {
            return Ok(Keys::default());
        }
        Ok(Keys { tls: Some(tls(self.ca.as_deref())?), credential })
    }

    fn credential(&self) -> Result<Option<Secret>, Invalid> {
        let file = match (&self.credential_file, std::env::var(CREDENTIAL)) {
            (Some(file), _) => file.clone(),
            (None, Ok(text)) if !text.is_empty() => return checked(CREDENTIAL, &text).map(Some),
            (None, _) => match std::env::var_os(CREDENTIAL_FILE).filter(|file| !file.is_empty()) {
                Some(file) => file.into(),
                None => return Ok(None),
            },
        };
        let name = file.display().to_string();
        let text = read(&file, "credential-file")?;
        checked(&name, &String::from_utf8_lossy(&text)).map(Some)
    }
}

/// TLS that trusts the CAs of this file, or those of the machine.
fn tls(ca: Option<&Path>) -> Result<ClientTls, Invalid> {
    let pem = ca.map(|file| read(file, "ca")).transpose()?;
    let from = ca.map_or("the CAs of this machine".to_owned(), |file| file.display().to_string());
    ClientTls::new(pem.as_deref())
        .map_err(|error| Invalid::argument("ca", format!("{from}: {error}")))
}

fn read(file: &Path, flag: &'static str) -> Result<Vec<u8>, Invalid> {
    let cannot = |error| format!("cannot read {}: {error}", file.display());
    std::fs::read(file).map_err(|error| Invalid::argument(flag, cannot(error)))
}

fn checked(from: &str, text: &str) -> Result<Secret, Invalid> {
    let reason = || format!("{from} must hold one credential, tnr_ID_SECRET, on one line");
    let text = text.trim();
    Principal::from_text(text).map_err(|_| Invalid::argument("credential", reason()))?;
    Ok(Secret(text.to_owned()))
}
