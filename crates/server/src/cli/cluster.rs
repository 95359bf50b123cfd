//! `tenure cluster`: changes and shows the cluster, over HTTP.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use hyper::Method;
use tenure_api::{ClusterReport, ClusterStatus, Code, MemberRole, PlacedMember, SILENT_MS};
use tenure_state_machine::placement::Region;
use tokio::time::sleep;

use super::http::{self, Answer, HttpError};
use super::nodes::{self, Nodes};
use super::output::{self, Format, Progress};
use super::replace::{AGAIN, MEMBERS, replace};
use super::terminal::warning;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tenure cluster status --endpoints 127.0.0.1:7601
  tenure cluster add 4 127.0.0.1:7604 127.0.0.1:7704     # it follows as a learner
  tenure cluster promote 4                               # now it votes
  tenure cluster transfer 2                              # now node 2 leads
  tenure cluster prefer eu,us                            # the leader is in eu, or else in us
  tenure cluster replace 3                               # node 3 has lost its disk
  tenure cluster address 3 --http 10.0.0.9:7601 --rpc 10.0.0.9:7701
  tenure cluster finalize                                # after an upgrade of all nodes")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    nodes: Nodes,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Show the members, their roles, the leader, and the progress of each node
    Status {
        /// Show it again every two seconds
        #[arg(long)]
        watch: bool,
    },
    /// Add a running node as a learner
    Add {
        /// Its id; it was never used before in this cluster
        id: u64,
        /// Its HTTP address, host:port
        // The id of the global flag is `http`.
        #[arg(id = "node_http", value_name = "HTTP")]
        http: String,
        /// Its RPC address, host:port
        rpc: String,
    },
    /// Change the addresses of a member that has moved
    ///
    /// A node that starts with a new --http or --rpc does this by itself. This is for one that goes on
    /// at a new address. Give it the same addresses at its next start.
    Address {
        /// Its id
        id: u64,
        /// Its new HTTP address
        #[arg(id = "node_http", long = "http", value_name = "HOST:PORT")]
        http: String,
        /// Its new RPC address. The node must answer there
        #[arg(id = "node_rpc", long = "rpc", value_name = "HOST:PORT")]
        rpc: String,
        /// Addresses of some nodes, HTTP or RPC, tried in turn; any node will do
        // Stands for the global flag, which has --http as an alias. clap merges the two by their id.
        #[arg(
            long,
            env = "TENURE_ENDPOINTS",
            value_name = "HOST:PORT,..",
            value_delimiter = ',',
            value_parser = http::address,
            default_value = nodes::ENDPOINTS
        )]
        endpoints: Vec<String>,
    },
    /// Replace a node that has lost its disk, and starts again at the same addresses
    ///
    /// Sets a new id aside for its addresses, waits until the node has started and caught up, gives it
    /// a vote, and removes the old id. The node takes its new id by itself: start it with an empty data
    /// directory, and with the settings that it had. This can be interrupted, and started again.
    Replace {
        /// The id that the node had
        id: u64,
    },
    /// Give a learner a vote, once it has caught up
    Promote {
        /// Its id
        id: u64,
        /// Promote it even if it is more than 1000 log entries behind. Until it has caught up, the
        /// failure of another voter can stop all writes
        #[arg(long)]
        now: bool,
    },
    /// Remove a node; its id can never be used again
    Remove {
        /// Its id
        id: u64,
    },
    /// Transfer leadership to another voter
    Transfer {
        /// Its id
        to: u64,
    },
    /// Say in which region the leader should be
    ///
    /// Leadership moves to the first of the regions that has a healthy voter. It moves at most once a
    /// minute, and not to a region whose nodes have just failed or come back.
    Prefer {
        /// Regions, the best first; or auto: where most first attempts came from in the last five
        /// minutes; or none
        #[arg(required = true, value_name = "REGION,..|auto|none", value_delimiter = ',')]
        regions: Vec<Region>,
    },
    /// Raise the cluster's version, once all members run a newer build. Older builds cannot start
    /// after that
    Finalize,
    /// Make the node take a snapshot, and print its hash; nodes with equal hashes have equal states
    Snapshot,
}

impl Action {
    fn request(&self) -> (Method, String, Option<String>) {
        let members = MEMBERS;
        match self {
            Self::Address { id, http, rpc, .. } => {
                let body = serde_json::json!({ "http": http, "rpc": rpc });
                (Method::POST, format!("{members}/{id}/address"), Some(body.to_string()))
            }
            Self::Status { .. } | Self::Replace { .. } => {
                (Method::GET, "/v1/cluster".to_owned(), None)
            }
            Self::Add { id, http, rpc } => {
                let body = serde_json::json!({ "id": id, "http": http, "rpc": rpc });
                (Method::POST, members.to_owned(), Some(body.to_string()))
            }
            Self::Promote { id, now } => {
                (Method::POST, format!("{members}/{id}/promote?now={now}"), None)
            }
            Self::Remove { id } => (Method::DELETE, format!("{members}/{id}"), None),
            Self::Transfer { to } => {
                let body = serde_json::json!({ "to": to });
                (Method::POST, "/v1/cluster/transfer".to_owned(), Some(body.to_string()))
            }
            Self::Prefer { regions } => {
                let body = match Region::list(regions).as_str() {
                    "auto" => serde_json::json!({ "auto": true }),
                    "none" => serde_json::json!({ "regions": [] }),
                    _ => serde_json::json!({ "regions": regions }),
                };
                (Method::POST, "/v1/cluster/prefer".to_owned(), Some(body.to_string()))
            }
            Self::Finalize => (Method::POST, "/v1/cluster/finalize".to_owned(), None),
            Self::Snapshot => (Method::POST, "/v1/cluster/snapshot".to_owned(), None),
        }
    }

    /// Sends the request to one node. Retries while a learner that is to be promoted is still
    /// behind.
    async fn ask(
        &self,
        client: &http::Client,
        address: &str,
        limit: Duration,
    ) -> Result<Answer, HttpError> {
        if let Self::Replace { id } = self {
            return replace(client, address, *id, limit).await;
        }
        let mut progress = Progress::default();
        loop {
            let (method, path, body) = self.request();
            let answer = client.request(address, method, &path, body, limit).await?;
            let is_behind = answer.status == Code::Overloaded.row().status;
            if !(is_behind && matches!(self, Self::Promote { .. })) {
                return Ok(answer);
            }
            progress.show(&http::detail(&answer));
            sleep(AGAIN).await;
        }
    }

    fn changes(&self) -> bool {
        match self {
            Self::Status { .. } => false,
            Self::Add { .. }
            | Self::Address { .. }
            | Self::Replace { .. }
            | Self::Promote { .. }
            | Self::Remove { .. }
            | Self::Transfer { .. }
            | Self::Prefer { .. }
            | Self::Finalize
            | Self::Snapshot => true,
        }
    }
}

impl Args {
    /// Runs the action and prints the answer. Returns the exit code.
    pub(crate) async fn run(self, format: Format) -> anyhow::Result<ExitCode> {
        if let Action::Status { watch: true } = self.action {
            return output::watch(format, async || self.once(format).await).await;
        }
        self.once(format).await
    }

    async fn once(&self, format: Format) -> anyhow::Result<ExitCode> {
        let ask = async |client: &http::Client, address: &str, limit| {
            self.action.ask(client, address, limit).await
        };
        match self.nodes.ask(self.action.changes(), ask).await {
            Ok(answer) => print(format, &answer),
            Err(code) => Ok(code),
        }
    }
}

fn print(format: Format, answer: &Answer) -> anyhow::Result<ExitCode> {
    match serde_json::from_slice::<ClusterReport>(&answer.body) {
        Ok(status) if format == Format::Table => {
            output::line(status_table(&status))?;
            Ok(ExitCode::SUCCESS)
        }
        Ok(_) | Err(_) => nodes::print(format, answer),
    }
}

/// The cluster's version, and what `finalize` would change.
fn version(status: &ClusterStatus<PlacedMember>) -> String {
    let now = status.cluster_version;
    let newest = |member: &PlacedMember| member.version.as_ref().map(|version| version.max);
    let known: Option<Vec<u16>> = status.members.iter().map(newest).collect();
    let (Some(oldest), Some(newest)) = (
        known.as_ref().and_then(|known| known.iter().min()),
        known.as_ref().and_then(|known| known.iter().max()),
    ) else {
        return now.to_string();
    };
    if *newest <= now.0 {
        now.to_string()
    } else if oldest == newest {
        format!("{now}; `tenure cluster finalize` raises it to {newest}")
    } else {
        format!("{now}; once all members know {newest}, `tenure cluster finalize` raises it")
    }
}

fn status_table(report: &ClusterReport) -> String {
    let status = &report.status;
    let leader = status.leader.as_ref().map_or("none".to_owned(), |leader| leader.id.to_string());
    let snapshot = status.snapshot_index.map_or("none".to_owned(), |index| index.to_string());
    let facts = output::pairs([
        ("cluster", status.cluster_id.clone()),
        ("incarnation", status.incarnation.clone().unwrap_or_else(|| "none yet".to_owned())),
        ("answered by node", status.id.to_string()),
        ("leader", leader),
        ("term", status.term.to_string()),
        ("last index", status.last_index.to_string()),
        ("committed index", status.committed_index.to_string()),
        ("applied index", status.applied_index.to_string()),
        ("snapshot index", snapshot),
        ("clock ms", status.clock_ms.to_string()),
        ("cluster version", version(status)),
    ]);
    let mut members = output::table();
    members.set_header(["id", "role", "http", "rpc", "matched index", "silent", "build"]);
    for member in &status.members {
        let role = match member.role {
            MemberRole::Leader => "leader",
            MemberRole::Voter => "voter",
            MemberRole::Learner => "learner",
        };
        members.add_row([
            member.id.to_string(),
            role.to_owned(),
            member.http.clone(),
            member.rpc.clone(),
            member.matched_index.map_or("-".to_owned(), |index| index.to_string()),
            member.silent_ms.map_or("-".to_owned(), seconds),
            member.version.as_ref().map_or("-".to_owned(), |version| version.build.clone()),
        ]);
    }
    let warnings: String =
        warnings(status).into_iter().map(|line| format!("\n{}", warning(line))).collect();
    let regions: String = regions(report).into_iter().map(|line| format!("\n{line}")).collect();
    format!("{facts}\n\n{members}{regions}{warnings}")
}

/// The nodes of each region, what its loss would do, and where the leader should be.
fn regions(report: &ClusterReport) -> Vec<String> {
    let members = &report.status.members;
    let voters = || members.iter().filter(|member| member.role != MemberRole::Learner);
    let regions: BTreeSet<&Region> = members.iter().flat_map(|member| &member.region).collect();
    let lines = regions.into_iter().map(|region| {
        let is_there = |member: &&PlacedMember| member.region.as_ref() == Some(region);
        let ids: Vec<String> =
            members.iter().filter(is_there).map(|node| node.id.to_string()).collect();
        let left = voters().filter(|voter| !is_there(voter) && !is_silent(voter)).count();
        let (ids, all) = (ids.join(", "), voters().count());
        let effect = if left > all / 2 { "is survived" } else { "stops all writes" };
        format!("region {region} (node {ids}): its loss {effect}, with {left} of {all} voters left")
    });
    let prefer = report.prefer.iter().map(|prefer| format!("preferred for the leader: {prefer}"));
    lines.chain(prefer).collect()
}

fn is_silent(member: &&PlacedMember) -> bool {
    member.silent_ms.is_some_and(|ms| ms >= SILENT_MS)
}

/// What an operator should look into.
fn warnings(status: &ClusterStatus<PlacedMember>) -> Vec<String> {
    let silent = status.members.iter().filter(is_silent);
    let mut warnings: Vec<String> = silent
        .clone()
        .map(|member| {
            let time = seconds(member.silent_ms.unwrap_or_default());
            format!("node {} has been silent for {time}", member.id)
        })
        .collect();
    let votes = |member: &&PlacedMember| member.role != MemberRole::Learner;
    let (silent, voters) =
        (silent.filter(votes).count(), status.members.iter().filter(votes).count());
    if status.leader.is_none() {
        warnings.push("this node hears no leader: requests through it wait".to_owned());
    } else if 2 * silent >= voters {
        warnings.push(
            "no majority of the voters answers: nothing can be acquired or completed".to_owned(),
        );
    }
    warnings
}

fn seconds(ms: u64) -> String {
    format!("{}.{} s", ms / 1000, ms % 1000 / 100)
}

#[cfg(test)]
mod tests {
    use tenure_api::greeting::Build;
    use tenure_api::{Member, NodeAddress, NodeRole};
    use tenure_state_machine::ClusterVersion;
    use tenure_state_machine::placement::{Placement, Preference};

    use super::*;

    /// The status as the leader, node 1, sees it: how long each other voter has been silent.
    fn report(silent_ms: [u64; 2], placement: &Placement) -> ClusterReport {
        let address = |id: u64| NodeAddress { id, http: format!("h:{id}"), rpc: format!("r:{id}") };
        let member = |id: u64, silent_ms| {
            let NodeAddress { id, http, rpc } = address(id);
            let role = if id == 1 { MemberRole::Leader } else { MemberRole::Voter };
            let (matched_index, silent_ms) = (Some(7), Some(silent_ms));
            Member { id, http, rpc, role, matched_index, silent_ms, version: Some(Build::this()) }
        };
        let status = ClusterStatus {
            cluster_id: "c".to_owned(),
            incarnation: None,
            id: 1,
            role: NodeRole::Leader,
            leader: Some(address(1)),
            term: 1,
            members: vec![member(1, 0), member(2, silent_ms[0]), member(3, silent_ms[1])],
            last_index: 7,
            committed_index: 7,
            applied_index: 7,
            snapshot_index: None,
            clock_ms: 1,
            cluster_version: ClusterVersion::NEWEST,
            version: Build::this(),
        };
        ClusterReport::new(status, placement, false)
    }

    fn status(silent_ms: [u64; 2]) -> ClusterStatus<PlacedMember> {
        report(silent_ms, &Placement::default()).status
    }

    #[test]
    fn the_status_says_what_the_loss_of_each_region_would_do() {
        let names = (1..).zip(["eu", "eu", "us"].map(|name| name.parse().unwrap()));
        let placement =
            Placement { regions: names.collect(), prefer: Preference::Auto, moved_ms: None };
        let sent = serde_json::to_vec(&report([90, 90], &placement)).unwrap();
        assert_eq!(
            regions(&serde_json::from_slice(&sent).unwrap()),
            [
                "region eu (node 1, 2): its loss stops all writes, with 1 of 3 voters left",
                "region us (node 3): its loss is survived, with 2 of 3 voters left",
                "preferred for the leader: auto",
            ]
        );
        assert!(regions(&report([9000, 90], &placement))[1].contains("stops all writes"));
    }

    #[test]
    fn the_status_says_what_to_look_into() {
        assert_eq!(warnings(&status([90, 90])), Vec::<String>::new());
        assert_eq!(warnings(&status([90, 12_345])), ["node 3 has been silent for 12.3 s"]);
        let stuck = warnings(&status([3000, 4000]));
        assert_eq!(stuck.len(), 3, "{stuck:?}");
        assert!(stuck[2].starts_with("no majority of the voters answers"), "{stuck:?}");
        let lost = ClusterStatus { leader: None, ..status([90, 90]) };
        assert_eq!(warnings(&lost), ["this node hears no leader: requests through it wait"]);
        let table = status_table(&report([90, 12_345], &Placement::default()));
        assert!(table.contains("12.3 s") && table.ends_with("silent for 12.3 s"), "{table}");
    }
}
