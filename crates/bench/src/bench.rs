//! One run against a Tenure cluster: a load, and the time windows in which it is measured.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tenure_client::{Client, Config};
use tokio::time::{Instant, sleep};

use crate::batch::Batch;
use crate::http::{self, Http, HttpNode};
use crate::load::{Load, Running, Workload};
use crate::meters::{Meters, Reading};
use crate::native::Native;
use crate::once::{Guards, Once};
use crate::payloads::Payloads;
use crate::progress;
use crate::steady::Steady;
use crate::tally::{Tally, rounded};
use crate::waiters::Waiters;

/// Time before the first window, in which connections open and caches fill.
const WARM_UP: Duration = Duration::from_millis(500);
/// How often the progress bar moves.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// How the clients send their requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Via {
    /// The native protocol, with many requests on a connection.
    Native,
    /// The native protocol, with `once()` and with guards that send their own heartbeats.
    Once,
    /// HTTP with one command in a request, and one connection for each client. Requests go to the
    /// leader, whose address comes from one of these nodes.
    Http(Vec<HttpNode>),
    /// HTTP, with the clients spread over all these nodes. Followers answer duplicates.
    Spread(Vec<HttpNode>),
    /// HTTP, with `POST /v1/batch` of 64 commands.
    Batch(Vec<HttpNode>),
}

/// The settings of a run.
#[derive(Debug)]
pub struct Settings {
    /// The client configuration for the native protocol.
    pub config: Config,
    /// How the clients send their requests.
    pub via: Via,
    /// The load.
    pub load: Load,
    /// The payloads of completed records.
    pub payloads: Payloads,
    /// Number of additional acquires that wait for one other record.
    pub waiters: u32,
    /// The meters that are read before and after each window.
    pub meters: Meters,
}

/// A load that is running.
#[derive(Debug)]
pub struct Bench {
    running: Running,
    waiters: Waiters,
    meters: Meters,
    windows: Vec<(Reading, Reading)>,
}

/// The result of one window.
#[derive(Debug)]
pub struct Window {
    /// The calls that began in the window.
    pub tally: Tally,
    before: Reading,
    after: Reading,
}

impl Window {
    /// Length of the window in seconds.
    #[must_use]
    pub fn seconds(&self) -> f64 {
        rounded(self.after.elapsed_since(&self.before).as_secs_f64())
    }

    /// Operations in a second.
    #[must_use]
    pub fn ops_per_s(&self) -> f64 {
        let took = self.after.elapsed_since(&self.before).as_secs_f64();
        rounded(self.tally.ops() as f64 / took.max(1e-9))
    }

    /// The cost of an operation.
    #[must_use]
    pub fn costs(&self) -> crate::Costs {
        self.after.costs_since(&self.before, self.tally.ops())
    }
}

impl Bench {
    /// Starts the load and lets it warm up.
    ///
    /// # Errors
    /// When the cluster does not answer, or the load is out of bounds.
    pub async fn start(settings: Settings) -> anyhow::Result<Self> {
        let Settings { config, via, load, payloads, waiters, meters } = settings;
        let waiters = Waiters::start(&config, waiters).await;
        let waiters = waiters.context("the cluster does not answer")?;
        let (each, warm_up) = (0..load.clients, WARM_UP.saturating_add(payloads.steady_after()));
        let running = match via {
            Via::Native => {
                let native = Native::new(Client::new(config)?, payloads);
                Running::start(vec![Arc::new(native)], load).await?
            }
            Via::Once => {
                let client = Client::new(config)?;
                if load.workload == Workload::Heartbeat {
                    Running::start(vec![Arc::new(Guards::new(client, payloads))], load).await?
                } else {
                    Running::start(vec![Arc::new(Once::new(client, payloads))], load).await?
                }
            }
            Via::Http(nodes) => {
                let leader = http::leader(&nodes).await?;
                let connect = |_| Arc::new(Http::new(leader.clone(), payloads.any().body()));
                Running::start(each.map(connect).collect(), load).await?
            }
            Via::Spread(nodes) => {
                let connect = |(_, node): (_, &HttpNode)| {
                    Arc::new(Http::new(node.clone(), payloads.any().body()))
                };
                Running::start(each.zip(nodes.iter().cycle()).map(connect).collect(), load).await?
            }
            Via::Batch(nodes) => {
                let leader = http::leader(&nodes).await?;
                let connect = |_| Arc::new(Batch::new(leader.clone(), payloads.any().body()));
                Running::start(each.map(connect).collect(), load).await?
            }
        };
        sleep(warm_up).await;
        Ok(Self { running, waiters, meters, windows: Vec::new() })
    }

    /// Starts this workload instead of that of the settings, over the native protocol, and waits until
    /// records expire as fast as they come. With a `rate`, the loop is open from the start.
    ///
    /// # Errors
    /// As [`Bench::start`].
    pub async fn steady(
        settings: Settings,
        steady: Steady,
        rate: Option<NonZeroU32>,
    ) -> anyhow::Result<Self> {
        let Settings { config, load, payloads, waiters, meters, .. } = settings;
        let waiters = Waiters::start(&config, waiters).await;
        let waiters = waiters.context("the cluster does not answer")?;
        let native = Native::new(Client::new(config)?, payloads.expiring(Some(steady.ttl)));
        let running = steady.start(vec![Arc::new(native)], load.clients).await?;
        if let Some(rate) = rate {
            running.pace(rate);
        }
        let bench = Self { running, waiters, meters, windows: Vec::new() };
        let warm_up = WARM_UP + steady.warm_up();
        bench.show("warm-up: ", warm_up, Instant::now() + warm_up).await;
        Ok(bench)
    }

    /// Turns the load into an open loop of this many operations a second, and lets it settle.
    pub async fn pace(&self, per_second: NonZeroU32) {
        self.running.pace(per_second);
        sleep(2 * WARM_UP).await;
    }

    /// Opens a window and runs `meanwhile` in it. The window closes after `length`, or earlier if
    /// `meanwhile` ends.
    /// # Errors
    /// When a meter cannot be read, or `meanwhile` fails.
    pub async fn window(
        &mut self,
        title: &str,
        length: Duration,
        meanwhile: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        let before = self.meters.read().await?;
        self.running.open(self.windows.len() + 1);
        let closes = Instant::now() + length;
        tokio::select! {
            () = self.show(title, length, closes) => {}
            ended = meanwhile => ended?,
        }
        // Reading the meters takes a moment. The operations of this moment belong to the window.
        let after = self.meters.read().await?;
        self.running.open(0);
        self.windows.push((before, after));
        Ok(())
    }

    /// Stops the load. Returns the result of each window, in order.
    ///
    /// # Errors
    /// When a client of the load had to stop early.
    pub async fn stop(self) -> anyhow::Result<Vec<Window>> {
        let tallies = self.running.stop().await;
        self.waiters.stop().await?;
        let mut tallies = tallies?.into_iter();
        let mut windows = Vec::new();
        for (before, after) in self.windows {
            let tally = tallies.next().map_or_else(Tally::new, Ok)?;
            windows.push(Window { tally, before, after });
        }
        Ok(windows)
    }

    /// Shows a progress bar until `closes`.
    async fn show(&self, title: &str, length: Duration, closes: Instant) {
        let bar = progress::window(millis(length));
        let (began, before) = (Instant::now(), self.running.ops());
        loop {
            let left = closes.saturating_duration_since(Instant::now());
            if left.is_zero() {
                bar.finish_and_clear();
                return;
            }
            let ops = self.running.ops().saturating_sub(before);
            let rate = ops as f64 / began.elapsed().as_secs_f64().max(1e-3);
            bar.set_position(millis(began.elapsed()));
            bar.set_message(format!("{title}{rate:.0} ops/s, {} s left", left.as_secs()));
            sleep(left.min(LOOK_EVERY)).await;
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
