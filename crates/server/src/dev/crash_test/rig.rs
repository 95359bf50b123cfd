//! Everything that runs during a crash test.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep};

use super::address::Located;
use super::api::Api;
use super::args::Args;
use super::cluster::Cluster;
use super::effects::{Effects, Source};
use super::http::Template;
use super::process::{Shell, Variables};
use super::relay::Relay;
use super::routes::{Route, Routes};
use super::service::Service;
use super::values::Values;

/// Below Linux's ephemeral ports, so that nothing is given the port while the service is down.
const PORTS: Range<u16> = 20_000..32_000;
/// How long the sockets of a killed service may stay open.
const CLOSED_WITHIN: Duration = Duration::from_secs(5);
/// Pause between two looks at something that costs no process.
pub(super) const LOOK: Duration = Duration::from_millis(20);
/// Pause between two runs of a user's command.
pub(super) const POLL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Rig<'a> {
    pub(super) args: &'a Args,
    pub(super) patience: Duration,
    /// First, so that it is killed before the cluster ends.
    pub(super) service: Service,
    pub(super) cluster: Cluster,
    /// None for a worker.
    pub(super) http: Option<Template>,
    pub(super) relays: BTreeMap<String, Relay>,
    pub(super) apis: BTreeMap<String, Api>,
    pub(super) shell: Shell,
    pub(super) port: u16,
    /// Whether the service has been restarted, or has lost connections, since a clean request.
    pub(super) is_cold: Cell<bool>,
}

impl<'a> Rig<'a> {
    pub(super) async fn start(args: &'a Args) -> anyhow::Result<Self> {
        let port = free_port()?;
        let http = args.url.as_ref().map(|url| Template::new(args, url, port)).transpose()?;
        let port = http.as_ref().map_or(port, |http| http.target.port());

        let (mut relays, mut apis, mut redirected) =
            (BTreeMap::new(), BTreeMap::new(), Variables::new());
        for name in &args.via {
            let target = Located::new(name, &variable(name, &redirected)?, args.allow_remote)?;
            let relay = Relay::open(target.address()).await.context("cannot listen for --via")?;
            redirected.insert(name.clone(), Some(target.with_address(relay.address)));
            relays.insert(name.clone(), relay);
        }
        for name in &args.api {
            let mock = Located::http(name, &variable(name, &redirected)?, args.allow_remote)?;
            let api = Api::open(mock.address()).await.context("cannot listen for --api")?;
            redirected.insert(name.clone(), Some(mock.with_address(api.address)));
            apis.insert(name.clone(), api);
        }
        if let Some(http) = &http {
            ensure!(
                !http.is_listening().await,
                "another process already listens on {}. Stop it, or use {{port}} in --url",
                http.target.address()
            );
        }

        let cluster = Cluster::start().await?;
        let variables = [
            ("TENURE_ENDPOINTS", cluster.address()),
            ("TENURE_HTTP", cluster.address()),
            ("PORT", Some(port.to_string())),
            // These are for another cluster.
            ("TENURE_CA", None),
            ("TENURE_CREDENTIAL", None),
            ("TENURE_CREDENTIAL_FILE", None),
            ("TENURE_REGION", None),
        ];
        let variables: Variables = variables.map(|(name, value)| (name.to_owned(), value)).into();
        redirected.extend(variables.clone());
        let service = Service::new(args, redirected)?;
        let patience = args.patience.duration();
        let (shell, is_cold) = (Shell { variables, patience }, Cell::new(true));
        let rig =
            Self { args, patience, service, cluster, http, relays, apis, shell, port, is_cold };
        rig.restart()?;
        Ok(rig)
    }

    pub(super) fn restart(&self) -> anyhow::Result<()> {
        self.is_cold.set(true);
        self.service.start()
    }

    /// Waits until the service accepts connections. Nothing shows that of a worker.
    pub(super) async fn listening(&self) -> anyhow::Result<()> {
        self.service.check()?;
        let Some(http) = &self.http else { return Ok(()) };
        let deadline = Instant::now() + self.patience;
        while !http.is_listening().await {
            self.service.check()?;
            ensure!(
                Instant::now() < deadline,
                "the service did not listen on {} within --patience. Does it read PORT?{}",
                http.target.address(),
                self.service.last_lines()
            );
            sleep(LOOK).await;
        }
        Ok(())
    }

    /// Fails if the service still has a socket after it was killed.
    pub(super) async fn confirm_death(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + CLOSED_WITHIN;
        loop {
            let is_listening = match &self.http {
                Some(http) => http.is_listening().await,
                None => false,
            };
            if !is_listening && !self.relays.values().any(Relay::is_in_use) {
                return Ok(());
            }
            ensure!(
                Instant::now() < deadline,
                "the service survived SIGKILL. Run it directly, not through a container or a \
                 service manager"
            );
            sleep(LOOK).await;
        }
    }

    /// Removes all faults.
    pub(super) fn heal(&self) {
        self.cluster.heal();
        self.apis.values().for_each(|api| api.set_trap(None));
    }

    /// What each `--count` prints.
    pub(super) async fn counts(&self, values: &Values) -> anyhow::Result<Vec<u64>> {
        let count = async |(number, command): (usize, &String)| {
            self.shell.number(&format!("--count {number}"), command, values).await
        };
        try_join_all((1..).zip(&self.args.count).map(count)).await
    }

    pub(super) async fn effects(
        &self,
        values: &Values,
        routes: &Routes,
    ) -> anyhow::Result<Effects> {
        let mut effects: BTreeMap<_, _> =
            (1..).map(Source::Count).zip(self.counts(values).await?).collect();
        for (name, api) in &self.apis {
            let known = routes.get(name).map(Vec::as_slice).unwrap_or_default();
            for write in api.writes(values) {
                *effects.entry(Source::Api(name.clone(), Route::of(&write, known))).or_default() +=
                    1;
            }
        }
        Ok(Effects(effects))
    }
}

fn variable(name: &str, taken: &Variables) -> anyhow::Result<String> {
    ensure!(!taken.contains_key(name), "{name} is named twice by --via and --api");
    // A URL in place of a name may have a password.
    let is_name = !name.is_empty() && !name.contains([':', '/', '=', '@']);
    ensure!(is_name, "--via and --api take the name of an environment variable, not its value");
    std::env::var(name).ok().with_context(|| format!("the environment variable {name} is not set"))
}

fn free_port() -> anyhow::Result<u16> {
    let mut drawn = std::iter::repeat_with(|| rand::random_range(PORTS)).take(100);
    let free = drawn.find(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok());
    free.context("cannot find a free port")
}
