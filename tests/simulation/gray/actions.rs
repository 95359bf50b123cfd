//! A run of `--actions`: links and members fail, and an operator then asks for random stops, transfers,
//! promotions and removals. After each one that the cluster approves, it must still commit.
//!
//! Even seeds have three voters and odd seeds have five. One more node is a learner.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt as _;
use rand::random_range;
use tenure_api::Refusal;
use tenure_api::frame::{Ask, Change};
use tenure_api::handshake::{Hello, Role};
use tenure_network::{JoinMode, Profile};
use tenure_transport::{Connection, DialTimeouts, Dialler as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::host::STEP;
use super::{Run, SETTLE, acquire, ms};
use crate::Variant;
use crate::links::address;
use crate::machine::member;
use crate::run::Report;

/// Time for the cluster to notice a fault or a change.
const NOTICE: Duration = ms(2500);
/// Time limit for the first commit after an action, which may need an election.
const RECOVERY: Duration = ms(10_000);
const ACTIONS: usize = 4;

/// The minimum of each event in 100 runs.
pub(crate) const FLOORS: [(&str, u64); 7] = [
    ("approved stops", 20),
    ("refused stops", 20),
    ("approved transfers", 15),
    ("refused transfers", 5),
    ("approved promotions", 10),
    ("approved removals", 15),
    ("refused removals", 5),
];

pub(crate) fn run(seed: u64, variant: Variant, shows: bool) -> Report {
    let voters = 3 + seed % 2 * 2;
    let (learner, limit) = (voters + 1, RECOVERY * variant.slack);
    let mut run = Run::new(voters, Profile::Lan, STEP, shows);
    run.boot(learner, JoinMode::Join(vec![address(1)]));
    assert!(run.commits_within(SETTLE), "a cluster without faults commits");
    run.until(NOTICE, |_| false);
    let mut story: Vec<_> = (0..random_range(1..voters)).map(|_| run.inject_fault()).collect();

    let (mut seen, mut wrong) = (BTreeMap::<String, u64>::new(), Vec::new());
    for _ in 0..ACTIONS {
        // The entry shows which members lag. The faults alone may have ended the service.
        let serves = run.commits_within(limit);
        run.until(NOTICE, |_| false);
        let Some(leader) = run.leader().filter(|_| serves) else { break };
        let other = (leader + random_range(0..voters - 1)) % voters + 1;
        let either = if rand::random() { leader } else { other };
        let (kind, id, is_approved) = match random_range(0..7) {
            0..3 => ("stops", either, run.stop_if_safe(either)),
            3..5 => ("transfers", other, run.change(leader, Change::Transfer { to: other })),
            5 => ("removals", either, run.change(leader, Change::Remove { id: either })),
            _ => {
                let promote = Change::Promote { id: learner, now: false };
                ("promotions", learner, run.change(leader, promote))
            }
        };
        let event = format!("{} {kind}", if is_approved { "approved" } else { "refused" });
        story.push(format!("{event}: node {id}, under leader {leader}"));
        run.note(&story.join(", "));
        *seen.entry(event).or_default() += 1;
        if is_approved && kind == "removals" {
            run.kill(id);
            run.machines[&id].discard_signals();
        }
        if is_approved && !run.commits_within(limit) {
            wrong.push("the cluster does not commit after an action that it approved".to_owned());
            break;
        }
    }
    let faults = BTreeMap::from([("actions", 1)]);
    run.report(seed, &story.join(", "), &wrong, serde_json::json!(seen), faults)
}

impl Run {
    /// Returns its description.
    fn inject_fault(&mut self) -> String {
        let nodes = self.machines.len() as u64;
        let id = random_range(1..=nodes);
        match random_range(0..8) {
            0 => {
                self.kill(id);
                format!("node {id} is dead")
            }
            1 => {
                self.machines[&id].set_disk_delay(SETTLE * 10);
                format!("the disk of node {id} hangs")
            }
            _ => {
                let other = (id + random_range(0..nodes - 1)) % nodes + 1;
                self.network.cut(id, other);
                format!("nodes {id} and {other} are cut")
            }
        }
    }

    /// Runs a client to its end.
    fn finish<T: Send + 'static>(
        &mut self,
        client: impl Future<Output = Option<T>> + Send + 'static,
    ) -> Option<T> {
        let client = self.clients.runtime.spawn(client);
        self.until(SETTLE, |_| client.is_finished());
        client.now_or_never()?.ok()?
    }

    /// None if the node has not responded. The error says whether the request was surely refused.
    pub(super) fn ask(&mut self, id: u64, ask: Ask) -> Option<Result<(), bool>> {
        let ports = self.network.ports.clone();
        self.finish(async move {
            let (hello, address) = (Hello::new(None, Role::Client), address(id));
            let dialled = Connection::dial(&*ports, &address, hello, DialTimeouts::default()).await;
            let reply = dialled.ok()?.call(ask, ms(3000), false).await.ok()?.reply;
            Some(reply.map(drop).map_err(|refusal| refusal != Refusal::OutcomeUnknown))
        })
    }

    /// Whether the change has begun.
    fn change(&mut self, leader: u64, change: Change) -> bool {
        self.ask(leader, Ask::Change(change)) != Some(Err(true))
    }

    /// The whole HTTP response. Empty if the node has not responded.
    pub(super) fn get(&mut self, id: u64, path: &str) -> String {
        let ports = self.network.ports.clone();
        let request =
            format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        let response = self.finish(async move {
            let mut socket = ports.dial(&member(id).http).await.ok()?;
            socket.write.write_all(request.as_bytes()).await.ok()?;
            let mut response = String::new();
            socket.read.read_to_string(&mut response).await.ok().map(|_| response)
        });
        response.unwrap_or_default()
    }

    /// Kills the node, so that it cannot hand over leadership first.
    fn stop_if_safe(&mut self, id: u64) -> bool {
        let is_safe = self.get(id, "/stopz").starts_with("HTTP/1.1 200");
        if is_safe {
            self.kill(id);
        }
        is_safe
    }

    pub(super) fn commits_within(&mut self, limit: Duration) -> bool {
        let end = self.now + limit;
        while self.now < end {
            let command = acquire("actions", format!("{:?}", self.now));
            let write = Ask::Command { command, wait_ms: 0 };
            if self.leader().and_then(|leader| self.ask(leader, write)) == Some(Ok(())) {
                return true;
            }
            self.until(ms(100), |_| false);
        }
        false
    }
}
