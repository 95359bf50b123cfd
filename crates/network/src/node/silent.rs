//! The leader logs when a member does not answer any more, and when it answers again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tenure_api::SILENT_MS;
use tokio::time::sleep;

use crate::listeners::app::App;

/// Time between two checks.
const EVERY: Duration = Duration::from_secs(1);

/// Logs the changes while this node leads.
pub(crate) async fn run(app: Arc<App>) {
    let mut silent = BTreeMap::new();
    loop {
        sleep(EVERY).await;
        let members = match app.time.present() {
            Some(_) => app.members.status().members,
            None => Vec::new(),
        };
        let now = members.into_iter().filter_map(|member| Some((member.id, member.silent_ms?)));
        for line in changes(&mut silent, &now.collect()) {
            match line {
                Change::Silent(node, ms) => {
                    tracing::warn!(node, seconds = ms / 1000, "a member does not answer");
                }
                Change::Back(node, ms) => {
                    tracing::info!(node, seconds = ms / 1000, "a member answers again");
                }
            }
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Change {
    /// This node has been silent for this number of milliseconds.
    Silent(u64, u64),
    /// This node was silent for so long.
    Back(u64, u64),
}

/// Compares the silence of each member with the one of those that were silent before. A member that
/// was removed is forgotten.
fn changes(silent: &mut BTreeMap<u64, u64>, now: &BTreeMap<u64, u64>) -> Vec<Change> {
    silent.retain(|node, _| now.contains_key(node));
    now.iter()
        .filter_map(|(node, ms)| {
            if *ms >= SILENT_MS {
                let known = silent.insert(*node, *ms).is_some();
                return (!known).then_some(Change::Silent(*node, *ms));
            }
            silent.remove(node).map(|before| Change::Back(*node, before))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_silence_is_told_once_and_its_end_once() {
        let mut silent = BTreeMap::new();
        let mut at = |ms: [u64; 2]| changes(&mut silent, &BTreeMap::from([(2, ms[0]), (3, ms[1])]));
        assert_eq!(at([0, 90]), []);
        assert_eq!(at([SILENT_MS, 90]), [Change::Silent(2, SILENT_MS)]);
        assert_eq!(at([9000, 90]), []);
        assert_eq!(at([20, SILENT_MS]), [Change::Back(2, 9000), Change::Silent(3, SILENT_MS)]);
        // A node that leads no more knows nothing of the others.
        assert_eq!(changes(&mut silent, &BTreeMap::new()), []);
        assert!(silent.is_empty());
    }
}
