//! `tenure list`.

use std::process::ExitCode;

use tenure_api::frame::{self, PAGE_MAX, Records, Reply};
use tenure_api::{Listed, View, ViewState, query};
use tenure_client::{Client, Config};
use tenure_state_machine::Name;

use super::connect::Connect;
use super::current::Lister;
use super::durations::Millis;
use super::input::warn_of_star;
use super::output::{self, Format, say};
use super::reply::{Failure, print};

#[derive(Debug, clap::Args)]
pub(crate) struct List {
    /// Scope to list [default: all scopes]
    scope: Option<String>,
    /// Only keys with this prefix
    #[arg(long, requires = "scope", default_value = "", hide_default_value = true)]
    prefix: String,
    /// Only records that were acquired at least this long ago
    #[arg(long, value_name = "DURATION")]
    older_than: Option<Millis>,
    /// Only records in this state: in_progress or complete
    #[arg(long, default_value = "", hide_default_value = true)]
    state: String,
    /// Only in-progress records whose leases have expired, oldest first and without pagination
    #[arg(long, conflicts_with_all = ["state", "page_size", "page_token"])]
    expired: bool,
    /// Maximum records per page, 1 to 1000
    #[arg(long, default_value_t = tenure_api::frame::PAGE_DEFAULT)]
    page_size: u32,
    /// The next_page_token of the previous page
    #[arg(long, default_value = "", hide_default_value = true)]
    page_token: String,
    /// Print all pages
    #[arg(long)]
    all: bool,
    /// Read one node's local state, which may be out of date. Works without a quorum, except in a
    /// secured cluster, which needs one to check the credential (see `tenure backup save --stale`)
    #[arg(long)]
    stale: bool,
    /// Refresh every two seconds
    #[arg(long)]
    watch: bool,
    #[command(flatten)]
    connect: Connect,
}

impl List {
    pub(super) async fn run(&self, format: Format) -> anyhow::Result<ExitCode> {
        let (client, config) = match self.connect.client_and_config() {
            Ok(both) => both,
            Err(invalid) => return print(format, Err(invalid.into()), ""),
        };
        warn_of_star(self.scope.iter().chain([&self.prefix]));
        let show = async || self.show(&client, &config, format).await;
        if self.watch { output::watch(format, show).await } else { show().await }
    }

    async fn show(
        &self,
        client: &Client,
        config: &Config,
        format: Format,
    ) -> anyhow::Result<ExitCode> {
        if self.expired {
            return print(format, self.expired_leases(client, config).await, "");
        }
        let mut token = self.page_token.clone();
        loop {
            let mut page = self.page(client, config, &token).await;
            let next = match &mut page {
                Ok(Reply::List { next, .. }) if self.all => {
                    next.take().as_deref().map(query::page_token)
                }
                Ok(Reply::Records { next, .. }) if self.all => {
                    next.take().as_ref().map(query::page_token_of)
                }
                Ok(_) | Err(_) => None,
            };
            let is_empty = matches!(&page, Ok(Reply::List { records, .. }) if records.is_empty());
            let code = print(format, page, self.scope.as_deref().unwrap_or_default())?;
            if is_empty && token.is_empty() && !self.prefix.is_empty() && format == Format::Table {
                say("\nFor a request through the proxy or a middleware, see `tenure find --help`.");
            }
            match next.filter(|_| !output::is_unread()) {
                Some(next) => token = next,
                None => return Ok(code),
            }
        }
    }

    /// Nodes list by name, so the oldest is known only after the last page.
    async fn expired_leases(&self, client: &Client, config: &Config) -> Result<Reply, Failure> {
        let (mut expired, mut token) = (Vec::new(), String::new());
        let scope = self.scope.as_deref().unwrap_or_default();
        loop {
            let (records, next, at) = match self.page(client, config, &token).await? {
                Reply::Records { records, next, at } => {
                    (records, next.as_ref().map(query::page_token_of), at)
                }
                Reply::List { records, next, at } => {
                    let named =
                        |it: Listed| Name::of_record(scope, &it.key).map(|name| (name, it.view));
                    let records = records.into_iter().map(named).collect::<Result<_, _>>()?;
                    (records, next.as_deref().map(query::page_token), at)
                }
                _ => unreachable!("a page is a listing"),
            };
            let has_expired =
                |view: &View| lease(view).is_some_and(|(_, until)| until <= at.now_ms);
            expired.extend(records.into_iter().filter(|(_, view)| has_expired(view)));
            let Some(next) = next else {
                expired.sort_by_key(|(_, view)| (lease(view), view.token));
                return Ok(Reply::Records { records: expired, next: None, at });
            };
            token = next;
        }
    }

    async fn page(&self, client: &Client, config: &Config, token: &str) -> Result<Reply, Failure> {
        let (page_size, state) = match self.expired {
            true => (PAGE_MAX.to_string(), "in_progress".to_owned()),
            false => {
                (self.page_size.to_string(), self.state.to_lowercase().replace(['-', ' '], "_"))
            }
        };
        let parameters =
            [("state", state.as_str()), ("page_size", page_size.as_str()), ("page_token", token)];
        let older_than_ms = self.older_than.map_or(0, |age| age.0);
        let lister = async || match self.stale {
            true => Ok(Lister::stale(client)),
            false => Lister::current(client, config).await,
        };
        let Some(scope) = &self.scope else {
            let page = Records { older_than_ms, ..query::records(parameters)? };
            return all_scopes(lister().await?, page).await;
        };
        let parameters = parameters.into_iter().chain([("prefix", self.prefix.as_str())]);
        match (query::list(scope, parameters)?, older_than_ms) {
            (page, 0) => one_scope(lister().await?, page).await,
            (page, _) => older_in_scope(lister().await?, page, older_than_ms).await,
        }
    }
}

/// When the lease of a record in progress has begun, and when it ends.
fn lease(view: &View) -> Option<(u64, u64)> {
    let ViewState::InProgress { acquired_ms, lease_until_ms, .. } = view.state else { return None };
    Some((acquired_ms, lease_until_ms))
}

/// Lists records of all scopes until the page is full. A node stops earlier if few records match.
async fn all_scopes(lister: Lister<'_>, mut page: Records) -> Result<Reply, Failure> {
    let mut found = Vec::new();
    loop {
        let (records, next, at) = lister.records(page.clone()).await?;
        page.page_size = room(page.page_size, &records);
        page.after.clone_from(&next);
        found.extend(records);
        if next.is_none() || page.page_size == 0 {
            return Ok(Reply::Records { records: found, next, at });
        }
    }
}

/// The same for one scope.
async fn one_scope(lister: Lister<'_>, mut page: frame::List) -> Result<Reply, Failure> {
    let mut found = Vec::new();
    loop {
        let (records, next, at) = lister.list(page.clone()).await?;
        page.page_size = room(page.page_size, &records);
        page.after.clone_from(&next);
        found.extend(records);
        if next.is_none() || page.page_size == 0 {
            return Ok(Reply::List { records: found, next, at });
        }
    }
}

/// Only the listing of all scopes can select by age. So this reads the scope's part of that.
async fn older_in_scope(
    lister: Lister<'_>,
    list: frame::List,
    older_than_ms: u64,
) -> Result<Reply, Failure> {
    // That listing would pass over a scope that the caller may not list, and not say so.
    lister.list(frame::List { state: None, page_size: 1, ..list.clone() }).await?;
    let frame::List { scope, prefix, state, page_size, after } = list;
    let range = [&*Name::scope_prefix(&scope), prefix.as_bytes()].concat();
    let is_inside = |name: &Name| name.as_stored().starts_with(&range);
    let after =
        after.map(|key| Name::of_record(&scope, &key)).transpose()?.max(before(&scope, &prefix));
    let (mut page, mut found) =
        (Records { state, older_than_ms, page_size: PAGE_MAX, after }, vec![]);
    loop {
        let (records, next, at) = lister.records(page.clone()).await?;
        for (name, view) in records.into_iter().filter(|(name, _)| is_inside(name)) {
            if room(page_size, &found) == 0 {
                let next = found.last().map(|last: &Listed| last.key.clone());
                return Ok(Reply::List { records: found, next, at });
            }
            found.push(Listed { key: name.key().to_owned(), view });
        }
        page.after = next.filter(|next| is_inside(next) || next.as_stored() < &*range);
        if page.after.is_none() {
            return Ok(Reply::List { records: found, next: None, at });
        }
    }
}

/// A name that sorts shortly before all keys of the scope with this prefix, if there is a simple one.
fn before(scope: &str, prefix: &str) -> Option<Name> {
    let lower = |text: &str| {
        let mut text = text.to_owned();
        let last = char::from_u32(u32::from(text.pop()?).checked_sub(1)?)?;
        Some(format!("{text}{last}"))
    };
    let in_scope = || Name::new(scope, &format!("{}{}", lower(prefix)?, char::MAX)).ok();
    in_scope().or_else(|| Name::new(&lower(scope)?, &char::MAX.to_string()).ok())
}

/// How many more records fit into a page.
fn room<T>(page_size: u32, records: &[T]) -> u32 {
    page_size.saturating_sub(u32::try_from(records.len()).unwrap_or(u32::MAX))
}
