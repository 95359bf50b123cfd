//! Stops suspecting silence after a false alarm.
//!
//! A leader that pauses looks like one whose machine has failed, and an overloaded cluster would replace
//! leader after leader. So a follower that hears again from a node that it suspected of silence ignores
//! silence for a while.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// How long silence is ignored. A suspect that stays away for as long was no false alarm.
const PERIOD: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct Damping {
    /// When each node was suspected of silence, unless it has been heard since.
    suspects: BTreeMap<u64, Instant>,
    last_false_alarm: Option<Instant>,
}

impl Damping {
    pub(crate) fn suspect(&mut self, id: u64) {
        self.suspects.insert(id, Instant::now());
    }

    /// The nodes whose return would show a false alarm.
    pub(crate) fn suspects(&mut self) -> Vec<u64> {
        self.suspects.retain(|_, since| since.elapsed() < PERIOD);
        self.suspects.keys().copied().collect()
    }

    /// Notes that a node has responded, or sent a message. Returns whether it was a suspect.
    pub(crate) fn heard(&mut self, id: u64) -> bool {
        let was_suspect = self.suspects.remove(&id).is_some_and(|since| since.elapsed() < PERIOD);
        if was_suspect {
            self.last_false_alarm = Some(Instant::now());
        }
        was_suspect
    }

    pub(crate) fn ignores_silence(&self) -> bool {
        self.last_false_alarm.is_some_and(|at| at.elapsed() < PERIOD)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_prompt_return_of_a_suspect_damps_and_only_for_one_period() {
        let mut damping = Damping::default();
        damping.suspect(1);
        assert!(!damping.heard(2) && !damping.ignores_silence());
        advance(PERIOD).await;
        damping.suspect(2);
        assert!(!damping.heard(1), "a machine that returns after a repair");
        assert_eq!(damping.suspects(), [2]);
        advance(PERIOD / 2).await;
        assert!(damping.heard(2) && damping.suspects().is_empty());
        advance(PERIOD / 2).await;
        assert!(!damping.heard(2) && damping.ignores_silence());
        advance(PERIOD / 2).await;
        assert!(!damping.ignores_silence());
    }
}
