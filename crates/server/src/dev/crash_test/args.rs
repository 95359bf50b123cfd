//! The flags of `tenure crash-test`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::ArgGroup;
use hyper::Method;
use hyper::header::HeaderName;

use crate::common::durations::Millis;

/// The end of the help.
pub(crate) const AFTER_HELP: &str = r#"Placeholders:
  {key}      a fresh UUID for each trial, also sent as Idempotency-Key
  {number}   nine fresh digits for each trial
  {attempt}  fresh for each retry
  {port}     the value of PORT
  {before}   the output of --before

Exit codes: 0 valid, 1 invalid, 2 not tested

Example:
  tenure crash-test --url 'http://127.0.0.1:{port}/orders' --data '{"order": "{key}"}' \
    --count "psql -Atc \"select count(*) from orders where id = '{key}'\"" \
    --via DATABASE_URL --api STRIPE_URL -- ./serve"#;

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("delivery").required(true).args(["url", "send"])))]
pub(crate) struct Args {
    /// URL of the request, such as 'http://127.0.0.1:{port}/orders'
    #[arg(long)]
    pub(super) url: Option<String>,
    /// Method of the request [default: POST]
    #[arg(short = 'X', long, conflicts_with = "send")]
    pub(super) method: Option<Method>,
    /// Header of the request, as 'Name: value'; may be repeated
    #[arg(short = 'H', long, value_parser = header, conflicts_with = "send")]
    pub(super) header: Vec<(HeaderName, String)>,
    /// Body of the request, or @FILE. Sent as JSON if it begins with { or [, and otherwise as a form
    #[arg(short, long, conflicts_with = "send")]
    pub(super) data: Option<String>,
    /// For a worker, instead of --url: shell command that enqueues the message {key}
    #[arg(long, value_name = "CMD", requires = "pending")]
    pub(super) send: Option<String>,
    /// Shell command that prints the number of messages that are queued or unacknowledged
    #[arg(long, value_name = "CMD")]
    pub(super) pending: Option<String>,
    /// Shell command that prints the number of effects of {key} or {number}; may be repeated
    #[arg(long, value_name = "CMD", required = true)]
    pub(super) count: Vec<String>,
    /// Relay and break the connections to the database whose URL or host:port is in this
    /// environment variable; may be repeated
    #[arg(long, value_name = "VAR")]
    pub(super) via: Vec<String>,
    /// Forward, count and break the writes to the mock of an HTTP API whose URL is in this
    /// environment variable; may be repeated
    #[arg(long, value_name = "VAR")]
    pub(super) api: Vec<String>,
    /// Shell command to run before each new key, for example to log in; its output is {before}
    #[arg(long, value_name = "CMD")]
    pub(super) before: Option<String>,
    /// Run only the trial with this name, or else those whose names contain it; may be repeated
    #[arg(long, value_name = "NAME")]
    pub(super) only: Vec<String>,
    /// Continue after a trial that is invalid or not tested
    #[arg(long)]
    pub(super) all: bool,
    /// Maximum time for one request, including a restart, retries and a redelivery
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = patience)]
    pub(super) patience: Millis,
    /// Write the service's output to this file
    #[arg(long, value_name = "FILE")]
    pub(super) log: Option<PathBuf>,
    /// Allow --url, --via and --api to name an address that is not loopback
    #[arg(long)]
    pub(super) allow_remote: bool,
    /// The service and its arguments
    #[arg(last = true, required = true, value_name = "CMD")]
    pub(super) command: Vec<OsString>,
}

fn header(text: &str) -> Result<(HeaderName, String), &'static str> {
    const FORM: &str = "use the form 'Name: value'";
    let (name, value) = text.split_once(':').ok_or(FORM)?;
    Ok((name.parse().map_err(|_| FORM)?, value.trim().to_owned()))
}

fn patience(text: &str) -> Result<Millis, String> {
    let patience: Millis = text.parse()?;
    let is_sensible = (1000..=24 * 60 * 60 * 1000).contains(&patience.0);
    is_sensible.then_some(patience).ok_or_else(|| "must be between 1s and 24h".to_owned())
}
