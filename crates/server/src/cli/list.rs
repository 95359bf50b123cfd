//! `tenure list`.

use std::process::ExitCode;

use tenure_api::frame::{Records, Reply};
use tenure_api::query;
use tenure_client::Client;

use super::connect::Connect;
use super::durations::Millis;
use super::output::{self, Format};
use super::reply::{Failure, print};

#[derive(Debug, clap::Args)]
pub(crate) struct List {
    /// The scope [default: all scopes]
    scope: Option<String>,
    /// Only keys of the scope with this prefix
    #[arg(long, requires = "scope", default_value = "", hide_default_value = true)]
    prefix: String,
    /// Only records that were acquired at least this long ago, in all scopes
    #[arg(long, value_name = "DURATION", conflicts_with = "scope")]
    older_than: Option<Millis>,
    /// Only records in this state: in_progress or complete
    #[arg(long, default_value = "", hide_default_value = true)]
    state: String,
    /// Most records to show, 1 to 1000
    #[arg(long, default_value_t = tenure_api::frame::PAGE_DEFAULT)]
    page_size: u32,
    /// The next_page_token of the previous page
    #[arg(long, default_value = "", hide_default_value = true)]
    page_token: String,
    /// Print all pages, one after the other
    #[arg(long)]
    all: bool,
    /// Show it again every two seconds
    #[arg(long)]
    watch: bool,
    #[command(flatten)]
    connect: Connect,
}

impl List {
    pub(super) async fn run(&self, format: Format) -> anyhow::Result<ExitCode> {
        let client = match self.connect.client() {
            Ok(client) => client,
            Err(invalid) => return print(format, Err(invalid.into()), ""),
        };
        let show = async || self.show(&client, format).await;
        if self.watch { output::watch(format, show).await } else { show().await }
    }

    async fn show(&self, client: &Client, format: Format) -> anyhow::Result<ExitCode> {
        let mut token = self.page_token.clone();
        loop {
            let mut page = self.page(client, &token).await;
            let next = match &mut page {
                Ok(Reply::List { next, .. }) if self.all => {
                    next.take().as_deref().map(query::page_token)
                }
                Ok(Reply::Records { next, .. }) if self.all => {
                    next.take().as_ref().map(query::page_token_of)
                }
                Ok(_) | Err(_) => None,
            };
            let code = print(format, page, self.scope.as_deref().unwrap_or_default())?;
            match next.filter(|_| !output::is_unread()) {
                Some(next) => token = next,
                None => return Ok(code),
            }
        }
    }

    async fn page(&self, client: &Client, token: &str) -> Result<Reply, Failure> {
        let page_size = self.page_size.to_string();
        let parameters = [
            ("state", self.state.as_str()),
            ("page_size", page_size.as_str()),
            ("page_token", token),
        ];
        let Some(scope) = &self.scope else {
            let older_than = self.older_than.map_or(0, |age| age.0).to_string();
            let parameters = parameters.into_iter().chain([("older_than_ms", older_than.as_str())]);
            return all_scopes(client, query::records(parameters)?).await;
        };
        let parameters = parameters.into_iter().chain([("prefix", self.prefix.as_str())]);
        let page = query::list(scope, parameters)?;
        let (records, next, at) = client.list(page).await?;
        Ok(Reply::List { records, next, at })
    }
}

/// Lists records of all scopes until the page is full. A node stops earlier if few records match.
async fn all_scopes(client: &Client, mut page: Records) -> Result<Reply, Failure> {
    let mut found = Vec::new();
    loop {
        let (records, next, at) = client.records(page.clone()).await?;
        page.page_size = page.page_size.saturating_sub(u32::try_from(records.len()).unwrap_or(0));
        page.after.clone_from(&next);
        found.extend(records);
        if next.is_none() || page.page_size == 0 {
            return Ok(Reply::Records { records: found, next, at });
        }
    }
}
