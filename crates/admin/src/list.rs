//! `tenure list`.

use std::process::ExitCode;

use tenure_api::find::principal_scope;
use tenure_api::frame::{self, PAGE_MAX, Records, Reply};
use tenure_api::selection::{Page, Selection};
use tenure_api::{Listed, Refusal, View, ViewState, query};
use tenure_client::{Client, Config};
use tenure_command_io::connect::Connect;
use tenure_command_io::durations::Millis;
use tenure_command_io::input::warn_of_star;
use tenure_command_io::output::{self, Format, say};
use tenure_command_io::reply::{Failure, print};
use tenure_state_machine::Name;
use tenure_state_machine::access::{Grants, ScopePattern};

use crate::coverage;
use crate::current::Lister;

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("scopes").args(["scope", "service", "scope_prefix"]))]
pub struct List {
    /// Scope to list [default: all scopes]
    scope: Option<String>,
    /// List a whole service: the scope NAME, and the scopes NAME.HASH in which the proxy and the
    /// middleware store each principal's records
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// List all scopes that begin with this text, such as payments/. A final * is ignored
    #[arg(long, value_name = "PREFIX", conflicts_with = "principal")]
    scope_prefix: Option<String>,
    /// List only this principal's records. The scope is then the name of a service
    #[arg(long, requires = "scopes")]
    principal: Option<String>,
    /// Only keys with this prefix
    #[arg(long, requires = "scopes", default_value = "", hide_default_value = true)]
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

/// The scopes that the arguments name.
enum Scopes {
    All,
    One(String),
    Service(Selection),
    Prefix(Selection),
}

impl List {
    pub(crate) async fn run(&self, format: Format) -> anyhow::Result<ExitCode> {
        let (client, config) = match self.connect.client_and_config() {
            Ok(both) => both,
            Err(invalid) => return print(format, Err(invalid.into()), ""),
        };
        let scopes = match self.scopes() {
            Ok(scopes) => scopes,
            Err(refusal) => return print(format, Err(refusal.into()), ""),
        };
        let names = self.scope.iter().chain(&self.service).filter(|_| self.principal.is_none());
        warn_of_star(names.chain([&self.prefix]));
        let listing = Listing { args: self, client, config, scopes };
        let show = async || listing.show(format).await;
        if self.watch { output::watch(format, show).await } else { show().await }
    }

    fn scopes(&self) -> Result<Scopes, Refusal> {
        if let Some(prefix) = &self.scope_prefix {
            let prefix = prefix.strip_suffix('*').unwrap_or(prefix);
            return Selection::scope_prefix(prefix, &self.prefix).map(Scopes::Prefix);
        }
        Ok(match (self.scope.as_ref().or(self.service.as_ref()), &self.principal) {
            (None, _) => Scopes::All,
            (Some(service), Some(principal)) => Scopes::One(principal_scope(service, principal)?),
            (Some(scope), None) if self.service.is_none() => Scopes::One(scope.clone()),
            (Some(service), None) => Scopes::Service(Selection::service(service, &self.prefix)?),
        })
    }
}

struct Listing<'a> {
    args: &'a List,
    client: Client,
    config: Config,
    scopes: Scopes,
}

impl Listing<'_> {
    async fn show(&self, format: Format) -> anyhow::Result<ExitCode> {
        let args = self.args;
        let (mut token, mut is_empty) = (args.page_token.clone(), args.page_token.is_empty());
        let code = loop {
            let mut page =
                if args.expired { self.expired_leases().await } else { self.page(&token).await };
            let (count, next) = match &mut page {
                Ok(Reply::List { records, next, .. }) => {
                    (records.len(), next.take_if(|_| args.all).as_deref().map(query::page_token))
                }
                Ok(Reply::Records { records, next, .. }) => {
                    (records.len(), next.take_if(|_| args.all).as_ref().map(query::page_token_of))
                }
                Ok(_) | Err(_) => return print(format, page, ""),
            };
            is_empty &= count == 0;
            let code = print(format, page, self.scope())?;
            match next.filter(|_| !output::is_unread()) {
                Some(next) => token = next,
                None => break code,
            }
        };
        if self.warn_of_gaps(is_empty).await.is_err() {
            say("tenure: could not check whether the listing leaves out any scopes");
        }
        if is_empty && let Some(name) = args.scope.as_ref().or(args.service.as_ref()) {
            coverage::suggest_prefix(name);
        }
        if is_empty && !args.prefix.is_empty() && format == Format::Table {
            say("\nFor a request through the proxy or a middleware, see `tenure find --help`.");
        }
        Ok(code)
    }

    /// The scope, if the listing has exactly one.
    fn scope(&self) -> &str {
        if let Scopes::One(scope) = &self.scopes { scope } else { "" }
    }

    async fn grants(&self) -> Result<Option<Grants>, Failure> {
        if self.config.credential.is_none() {
            return Ok(None);
        }
        Ok(self.client.grants().await?)
    }

    async fn warn_of_gaps(&self, is_empty: bool) -> Result<(), Failure> {
        let lister = Lister::stale(&self.client);
        match &self.scopes {
            Scopes::All => {
                let all = [ScopePattern::Prefix(String::new())];
                coverage::warn_of_limits(self.grants().await?.as_ref(), &all);
            }
            Scopes::Service(selection) => {
                coverage::warn_of_limits(self.grants().await?.as_ref(), &selection.scopes());
                let service = self.args.service.as_deref().unwrap_or_default();
                if is_empty && !coverage::has_any(lister, &Selection::service(service, "")?).await?
                {
                    say(format_args!(
                        "tenure: the service {service:?} has no records that this listing can show. \
                         Check its name"
                    ));
                }
            }
            Scopes::Prefix(selection) => {
                coverage::warn_of_limits(self.grants().await?.as_ref(), &selection.scopes());
            }
            Scopes::One(scope) if is_empty || self.args.expired => {
                coverage::warn_of_scope(lister, self.grants().await?.as_ref(), scope).await?;
            }
            Scopes::One(_) => {}
        }
        Ok(())
    }

    /// Nodes list by name, so the oldest is known only after the last page.
    async fn expired_leases(&self) -> Result<Reply, Failure> {
        let (mut expired, mut token) = (Vec::new(), String::new());
        loop {
            let (records, next, at) = match self.page(&token).await? {
                Reply::Records { records, next, at } => {
                    (records, next.as_ref().map(query::page_token_of), at)
                }
                Reply::List { records, next, at } => {
                    let named = |it: Listed| {
                        Name::of_record(self.scope(), &it.key).map(|name| (name, it.view))
                    };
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

    async fn page(&self, token: &str) -> Result<Reply, Failure> {
        let args = self.args;
        let (page_size, state) = match args.expired {
            true => (PAGE_MAX.to_string(), "in_progress".to_owned()),
            false => {
                (args.page_size.to_string(), args.state.to_lowercase().replace(['-', ' '], "_"))
            }
        };
        let parameters =
            [("state", state.as_str()), ("page_size", page_size.as_str()), ("page_token", token)];
        let older_than_ms = args.older_than.map_or(0, |age| age.0);
        let lister = async || {
            let mut lister = match args.stale {
                true => Lister::stale(&self.client),
                false => Lister::current(&self.client, &self.config).await?,
            };
            lister.wants_expired = args.expired;
            Ok::<_, Failure>(lister)
        };
        let selection = match &self.scopes {
            Scopes::All => None,
            Scopes::Service(selection) | Scopes::Prefix(selection) => Some(selection),
            Scopes::One(scope) => {
                let parameters = parameters.into_iter().chain([("prefix", args.prefix.as_str())]);
                return match (query::list(scope, parameters)?, older_than_ms) {
                    (page, 0) => one_scope(lister().await?, page).await,
                    (page, _) => older_in_scope(lister().await?, page, older_than_ms).await,
                };
            }
        };
        let page = Records { older_than_ms, ..query::records(parameters)? };
        if let Some(selection) = selection
            && self.grants().await?.is_some_and(|it| !it.allow_listing_some(&selection.scopes()))
        {
            return Err(Refusal::PermissionDenied { verb: "list".to_owned() }.into());
        }
        let (records, next, at) = full_page(lister().await?, selection, page).await?;
        Ok(Reply::Records { records, next, at })
    }
}

/// When the lease of a record in progress has begun, and when it ends.
fn lease(view: &View) -> Option<(u64, u64)> {
    let ViewState::InProgress { acquired_ms, lease_until_ms, .. } = view.state else { return None };
    Some((acquired_ms, lease_until_ms))
}

/// Lists a selection, or all scopes, until the page is full. A node stops earlier if few records match.
async fn full_page(
    lister: Lister<'_>,
    selection: Option<&Selection>,
    mut page: Records,
) -> Result<Page, Failure> {
    let mut found = Vec::new();
    loop {
        let (records, next, at) = match selection {
            Some(selection) => lister.selected(selection, &page).await?,
            None => lister.records(page.clone()).await?,
        };
        page.page_size = room(page.page_size, &records);
        page.after.clone_from(&next);
        found.extend(records);
        if next.is_none() || page.page_size == 0 {
            return Ok((found, next, at));
        }
    }
}

/// Lists one scope until the page is full.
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
    let after = after.map(|key| Name::of_record(&scope, &key)).transpose()?;
    let page = Records { state, older_than_ms, page_size, after };
    let (records, next, at) =
        full_page(lister, Some(&Selection::scope(&scope, &prefix)?), page).await?;
    let listed = |(name, view): (Name, View)| Listed { key: name.key().to_owned(), view };
    let records = records.into_iter().map(listed).collect();
    Ok(Reply::List { records, next: next.map(|name| name.key().to_owned()), at })
}

/// How many more records fit into a page.
fn room<T>(page_size: u32, records: &[T]) -> u32 {
    page_size.saturating_sub(u32::try_from(records.len()).unwrap_or(u32::MAX))
}
