//! Everything that runs during a crash test.

pub(crate) mod address;
pub(crate) mod api;
pub(crate) mod cluster;
mod condition;
pub(crate) mod gate;
mod lifecycle;
mod peers;
mod port;
pub(crate) mod process;
mod procfs;
pub(crate) mod relay;
pub(crate) mod service;
pub(crate) mod wire;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures_util::future::try_join_all;
use tenure_command_io::durations::Millis;

use crate::args::Args;
use crate::learn::routes::{Route, Routes};
use crate::request::caller::Caller;
use crate::request::http::Template;
use crate::request::values::Values;
use crate::verdict::amount::Amount;
use crate::verdict::effects::{Effects, Source};
use address::Located;
use api::Api;
use api::keys::Places;
use cluster::Cluster;
use condition::Condition;
use gate::Gate;
use port::ReservedPort;
use process::{Shell, Variables};
use relay::Relay;
use service::Service;

#[derive(Debug)]
pub(crate) struct Rig<'a> {
    pub(crate) args: &'a Args,
    pub(crate) patience: Duration,
    /// Zero without `--recovery`.
    pub(crate) recovery: Duration,
    /// First, so that it is killed before the cluster ends.
    pub(crate) service: Service,
    pub(crate) cluster: Cluster,
    /// None for a worker.
    pub(crate) http: Option<Template>,
    pub(crate) relays: BTreeMap<String, Relay>,
    pub(crate) apis: BTreeMap<String, Api>,
    pub(crate) gate: Gate,
    pub(crate) shell: Shell,
    pub(crate) port: u16,
    /// The port of the second instance of `--instances 2`.
    pub(crate) second_port: Option<u16>,
    _reserved: (ReservedPort, Option<ReservedPort>),
    pub(crate) condition: Condition,
    pub(crate) caller: Caller,
}

impl<'a> Rig<'a> {
    pub(crate) async fn start(args: &'a Args) -> anyhow::Result<Self> {
        args.check()?;
        let (host, first) = (address::relay_host(args.relay_host)?, ReservedPort::new()?);
        let port = first.number;
        let http = args.url.as_ref().map(|url| Template::new(args, url, port)).transpose()?;
        let port = http.as_ref().map_or(port, |http| http.target.port());

        let (mut relays, mut apis, mut redirected) =
            (BTreeMap::new(), BTreeMap::new(), Variables::new());
        let gate = Gate::default();
        for name in &args.via {
            let target = Located::new(name, &variable(name, &redirected)?, args.allow_remote)?;
            let relay = Relay::open(host, name.clone(), &target, gate.clone()).await;
            let relay = relay.context("cannot listen for --via")?;
            redirected.insert(name.clone(), Some(target.with_address(relay.address)));
            relays.insert(name.clone(), relay);
        }
        for name in &args.api {
            let mock = Located::http(name, &variable(name, &redirected)?, args.allow_remote)?;
            let places = Places::of(name, &args.provider_key);
            let api = Api::open(host, name.clone(), mock.address(), places, gate.clone()).await;
            let api = api.context("cannot listen for --api")?;
            redirected.insert(name.clone(), Some(mock.with_address(api.address)));
            apis.insert(name.clone(), api);
        }
        if let Some(http) = &http {
            ensure!(
                !http.is_listening(port).await,
                "another process already listens on {}. Stop it, or use {{port}} in --url",
                http.target.address()
            );
        }

        let cluster =
            if args.own_lock.is_some() { Cluster::default() } else { Cluster::start(host).await? };
        let variables = variables(&cluster, port);
        redirected.extend(variables.clone());
        let patience = args.patience.duration();
        let shell = Shell { variables, patience };
        let second = (args.instances == Some(2)).then(ReservedPort::new).transpose()?;
        let rig = Self {
            args,
            patience,
            recovery: args.recovery_time().unwrap_or_default(),
            service: Service::new(args, redirected, &shell, port)?,
            cluster,
            http,
            relays,
            apis,
            gate,
            shell,
            port,
            second_port: second.as_ref().map(|it| it.number),
            _reserved: (first, second),
            condition: Condition::default(),
            caller: Caller::new(args.done_status.clone()),
        };
        rig.restart()?;
        Ok(rig)
    }

    pub(crate) fn has_own_lock(&self) -> bool {
        self.args.own_lock.is_some()
    }

    /// Zero without `--own-lock`.
    pub(crate) fn lock_time(&self) -> Duration {
        self.args.own_lock.map_or(Duration::ZERO, Millis::duration)
    }

    /// After this time, the service's own lock has expired, and its queue has redelivered a job.
    pub(crate) fn expiry(&self) -> Duration {
        self.lock_time().max(self.recovery)
    }

    /// What the service sends belongs to this key from now on, unless it names an earlier key.
    pub(crate) fn turn_to(&self, values: &Values) {
        self.apis.values().for_each(|api| api.begin(values));
        self.gate.begin(values);
    }

    /// Removes all faults.
    pub(crate) fn heal(&self) {
        self.cluster.heal();
        self.apis.values().for_each(|api| api.set_trap(None));
    }

    /// What each `--count` prints.
    pub(crate) async fn counts(&self, values: &Values) -> anyhow::Result<Vec<Amount>> {
        let count = async |(number, command): (usize, &String)| {
            self.shell.number(&format!("--count {number}"), command, values).await
        };
        try_join_all((1..).zip(&self.args.count).map(count)).await
    }

    pub(crate) async fn effects(
        &self,
        values: &Values,
        routes: &Routes,
    ) -> anyhow::Result<Effects> {
        let mut effects: BTreeMap<_, _> =
            (1..).map(Source::Count).zip(self.counts(values).await?).collect();
        for (name, api) in &self.apis {
            let known = routes.get(name).map(Vec::as_slice).unwrap_or_default();
            for write in api.effects(values) {
                let source = Source::Api(name.clone(), Route::of(&write, known));
                effects.entry(source).or_default().increment();
            }
        }
        Ok(Effects(effects))
    }

    /// The routes on which a call of these keys names none of them, or several.
    pub(crate) fn shared_sources(&self, keys: [&Values; 3], routes: &Routes) -> Vec<Source> {
        let mut sources = Vec::new();
        for (name, api) in &self.apis {
            let known = routes.get(name).map(Vec::as_slice).unwrap_or_default();
            let shared = keys.iter().flat_map(|it| api.calls(it)).filter(|it| !it.has_one_key);
            sources.extend(shared.map(|it| Source::Api(name.clone(), Route::of(&it.write, known))));
        }
        sources
    }
}

/// The variables of the service and of the user's commands.
fn variables(cluster: &Cluster, port: u16) -> Variables {
    let mut variables = vec![("PORT", Some(port.to_string()))];
    if let Some(address) = cluster.address() {
        variables.extend(["TENURE_ENDPOINTS", "TENURE_HTTP"].map(|it| (it, Some(address.clone()))));
        // These are for another cluster.
        let removed = ["TENURE_CA", "TENURE_CREDENTIAL", "TENURE_CREDENTIAL_FILE", "TENURE_REGION"];
        variables.extend(removed.map(|name| (name, None)));
    }
    variables.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

fn variable(name: &str, taken: &Variables) -> anyhow::Result<String> {
    ensure!(!taken.contains_key(name), "{name} is named twice by --via and --api");
    // A URL in place of a name may have a password.
    let is_name = !name.is_empty() && !name.contains([':', '/', '=', '@']);
    ensure!(is_name, "--via and --api take the name of an environment variable, not its value");
    std::env::var(name).ok().with_context(|| format!("the environment variable {name} is not set"))
}
