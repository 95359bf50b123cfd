//! A verdict for people: each finding with its reason and the next step.

use tenure_api::Refusal;
use tenure_api::health::{Condition, Finding, Health, MemberHealth};

use super::probed::ProbedLinks;
use super::{Assessment, Verdict};

const START_VOTERS: &str =
    "start more nodes with --join and --voters; an odd number of voters grows by two at once";

/// Fewer voters survive no failure.
const FAULT_TOLERANT: usize = 3;

/// What a node finds without a leader: its `splits`, and why the cluster is `waiting`.
pub(crate) fn causes(splits: Vec<Finding>, waiting: Option<Refusal>) -> Vec<Finding> {
    let advice = if splits.is_empty() { START_VOTERS } else { "undo the split" };
    let waiting = waiting.map(|why| Finding::new(None, why.to_string(), advice.to_owned()));
    splits.into_iter().chain(waiting).collect()
}

impl Verdict {
    pub(crate) fn explain(&self, probed: &ProbedLinks) -> Health {
        let mut health = Health::default();
        for (id, assessment) in &self.members {
            let mut member = MemberHealth::default();
            (member.id, member.condition) = (*id, assessment.condition);
            member.lag_ms = u64::try_from(assessment.observed.lag.as_millis()).unwrap_or(u64::MAX);
            member.lag_bytes = assessment.observed.lag_bytes;
            health.members.push(member);
            health.findings.extend(assessment.explain(*id, probed));
        }
        health.findings.extend(probed.findings());
        health.findings.extend(self.too_few_voters());
        health
    }

    /// Adds the [`causes`] that only this node knows. They replace the findings that follow from them,
    /// whose advice would be wrong.
    pub(crate) fn add_causes(&self, health: &mut Health, causes: Vec<Finding>) {
        let too_few_voters = self.too_few_voters().filter(|_| !causes.is_empty());
        health.findings.retain(|finding| match finding.member {
            Some(id) => causes.iter().all(|cause| cause.member != Some(id)),
            None => Some(finding) != too_few_voters.as_ref(),
        });
        health.findings.splice(..0, causes);
    }

    fn too_few_voters(&self) -> Option<Finding> {
        let (voters, members) = (self.voters().count(), self.members.len());
        let (reason, advice) = match self.wanted_voters() {
            Some(wanted) => (
                format!("the cluster has {voters} of the {wanted} voters that --voters asks for"),
                START_VOTERS,
            ),
            None if voters < members.min(FAULT_TOLERANT) => (
                format!("only {voters} of {members} members are voters"),
                "it takes three voters to survive a failure: see `tenure cluster promote --help`",
            ),
            None => return None,
        };
        Some(Finding::new(None, reason, advice.to_owned()))
    }
}

impl Assessment {
    /// Like [`Assessment::finding`], with the cause of a slow network if probes have shown it.
    pub(crate) fn explain(&self, id: u64, probed: &ProbedLinks) -> Option<Finding> {
        let probed = probed.finding_of(id).filter(|_| self.condition == Condition::SlowNetwork);
        probed.or_else(|| self.finding(id))
    }

    pub(crate) fn finding(&self, id: u64) -> Option<Finding> {
        let (observed, report) = (self.observed, self.observed.report.unwrap_or_default());
        let (reason, advice) = match self.condition {
            Condition::Damaged => (
                format!("node {id} has found corrupt data on its disk"),
                "run `tenure doctor` on its machine, which prints the next steps",
            ),
            Condition::DiskFull => (
                format!("the disk of node {id} is almost full"),
                "free space or inodes outside of the data directory, or enlarge the disk",
            ),
            Condition::SlowDisk => (
                format!(
                    "the disk of node {id} is slow: a sync or a read takes {} ms",
                    report.sync.as_millis()
                ),
                "check the disk, its IOPS limit, and what else writes to it",
            ),
            Condition::CpuStarved => (
                format!(
                    "node {id} is starved of CPU: its timers are {} ms late",
                    report.scheduling.as_millis()
                ),
                "check its CPU limit, and what else runs on its machine",
            ),
            Condition::SlowNetwork => (
                format!(
                    "the network of node {id} is slow: round trips take {} ms longer than usual",
                    report.network.as_millis()
                ),
                "check its link for congestion and packet loss",
            ),
            Condition::Silent => (
                format!("node {id} has been silent for {:.1} s", observed.silence.as_secs_f64()),
                "start it, or run `tenure doctor` on its machine",
            ),
            Condition::Lagging => (
                format!("node {id} is {} s behind the leader", observed.lag.as_secs()),
                "if it does not catch up, check the bandwidth of its link and its disk",
            ),
            _ => return None,
        };
        Some(Finding::new(Some(id), reason, advice.to_owned()))
    }
}
