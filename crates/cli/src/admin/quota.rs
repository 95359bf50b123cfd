//! `tenure quota`: how many records a scope may have, over HTTP.

use std::process::ExitCode;

use anyhow::Context as _;
use hyper::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Value, json};

use super::nodes::{self, Nodes};
use crate::common::http::Answer;
use crate::common::output::{self, Format};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tenure quota set mail --records 100000 --per-second 500
  tenure quota set --prefix team-a/ --records 1000000     # shared by these scopes
  tenure quota list
  tenure quota rm mail

A scope over its quota gets no new records (quota_exceeded). Running actions can still complete,
and duplicates still get their results. Expired records count until they are purged.")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    nodes: Nodes,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Set or replace the quota of a scope
    Set {
        #[command(flatten)]
        of: Scopes,
        /// Maximum number of records
        #[arg(long, value_name = "N", required_unless_present = "per_second")]
        records: Option<u64>,
        /// Maximum new records per second; also the burst size
        #[arg(long, value_name = "N")]
        per_second: Option<u64>,
    },
    /// List the quotas and their usage
    List,
    /// Remove the quota of a scope
    Rm {
        #[command(flatten)]
        of: Scopes,
    },
}

/// The scopes of a quota.
#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
struct Scopes {
    /// The scope, or a prefix followed by *
    scope: Option<String>,
    /// One shared quota for all scopes with this prefix; "" matches every scope
    #[arg(long)]
    prefix: Option<String>,
}

impl Scopes {
    fn parameter(&self) -> (&'static str, &str) {
        crate::common::input::scopes(self.scope.as_deref(), self.prefix.as_deref())
    }
}

impl Action {
    fn request(&self) -> (Method, String, Option<Value>) {
        let all = "/v1/quotas";
        match self {
            Self::Set { of, records, per_second } => {
                let (name, value) = of.parameter();
                let body = json!({ name: value, "records": records, "per_second": per_second });
                (Method::POST, all.to_owned(), Some(body))
            }
            Self::List => (Method::GET, all.to_owned(), None),
            Self::Rm { of } => {
                let (name, value) = of.parameter();
                let value = utf8_percent_encode(value, NON_ALPHANUMERIC);
                (Method::DELETE, format!("{all}?{name}={value}"), None)
            }
        }
    }
}

impl Args {
    /// Runs the action and prints the answer. Returns the exit code.
    pub(crate) async fn run(self, format: Format) -> anyhow::Result<ExitCode> {
        let (method, path, body) = self.action.request();
        let answer = match self.nodes.request(method, &path, body).await {
            Ok(answer) => answer,
            Err(code) => return Ok(code),
        };
        if answer.status < 400 && format == Format::Table && matches!(self.action, Action::List) {
            output::line(table(&answer)?)?;
            return Ok(ExitCode::SUCCESS);
        }
        nodes::print(format, &answer)
    }
}

/// The body of `GET /v1/quotas`.
#[derive(Deserialize)]
struct Listing {
    quotas: Vec<Listed>,
}

#[derive(Deserialize)]
struct Listed {
    scope: Option<String>,
    scope_prefix: Option<String>,
    records: Option<u64>,
    per_second: Option<u64>,
    used: u64,
    counting: bool,
}

fn table(answer: &Answer) -> anyhow::Result<comfy_table::Table> {
    let listing: Listing =
        serde_json::from_slice(&answer.body).context("the response is not a list of quotas")?;
    let mut table = output::table();
    table.set_header(["scope", "records", "limit", "per second"]);
    for one in listing.quotas {
        let prefix = || format!("{}*", one.scope_prefix.unwrap_or_default());
        let scope = output::harmless(&one.scope.unwrap_or_else(prefix));
        let limit = |limit: Option<u64>| limit.map_or("-".to_owned(), |limit| limit.to_string());
        let more = if one.counting { " and more, still counting" } else { "" };
        let used = format!("{}{more}", one.used);
        table.add_row([scope, used, limit(one.records), limit(one.per_second)]);
    }
    Ok(table)
}
