//! Orders restores by when they happen.
//!
//! A backup knows nothing of the clusters that came after it, so only the time can order them. The
//! generation is the time of the restore in seconds, and the tokens begin at
//!
//! ```text
//! generation * TOKENS_PER_SECOND + lead * STEP
//! ```
//!
//! The *lead* is 1 unless a floor has raised it. It is a whole number of large steps, so that every
//! later state tells it exactly, however many tokens were given meanwhile. All restores from those
//! states then have the same lead, and differ only by their time.

use super::check_floor;
use crate::apply::Counters;
use crate::invalid::Invalid;
use crate::limits::TOKEN_MAX;

/// More tokens than any cluster gives in a second.
const TOKENS_PER_SECOND: u64 = 1000 << 11;
/// More tokens than a cluster gives in years. The time covers a step in 99 days.
const STEP: u64 = 1 << 44;
/// A smaller generation is no time. It is that of a bootstrap, or counts the restores of earlier
/// builds.
const FIRST_TIMED: u32 = 1_000_000_000;
/// The beginning of 2026, in seconds since 1970. No cluster is older.
const ORIGIN_S: u64 = 1_767_225_600;
/// The beginning of 2027. Until then, earlier builds set tokens by the time of a restore, which the
/// clock of the restored cluster may be far behind.
const COUNTED_UNTIL_S: u64 = 1_798_761_600;

/// The place of a new cluster after all earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Epoch {
    /// The generation of its incarnation.
    pub generation: u32,
    /// All its tokens are larger than this one.
    pub last_token: u64,
}

impl Epoch {
    /// For a cluster that begins at `unix_ms` (milliseconds since 1970) with the state `old` of a
    /// cluster of `old_generation`. `floor` is the largest token that anything outside of the
    /// cluster remembers, or 0. No two restores may happen in the same second.
    ///
    /// With a clock that is behind, the new cluster still comes after the old one.
    ///
    /// # Errors
    /// [`Invalid::Argument`] on `token_floor` if it is too large, or on `last_token` if the old
    /// cluster has used up its tokens.
    pub fn after(
        old: &Counters,
        old_generation: u32,
        unix_ms: u64,
        floor: u64,
    ) -> Result<Self, Invalid> {
        let now = u32::try_from(unix_ms / 1000).unwrap_or(u32::MAX);
        let generation = now.max(old_generation.saturating_add(1));
        let by_time = u64::from(generation) * TOKENS_PER_SECOND;
        // From a fixed moment, so that the same token gives the same lead at every restore.
        let origin = by_time.min(ORIGIN_S * TOKENS_PER_SECOND);
        let lead_above = |token: u64| token.saturating_sub(origin) / STEP + 2;
        let by_clock = (old.clock_ms / 1000).max(COUNTED_UNTIL_S).saturating_mul(TOKENS_PER_SECOND);
        let mut lead = if old_generation >= FIRST_TIMED {
            let began = u64::from(old_generation) * TOKENS_PER_SECOND;
            old.last_token.saturating_sub(began) / STEP + u64::from(generation != now)
        } else if old.last_token > by_clock.saturating_add(STEP / 2) {
            lead_above(old.last_token)
        } else {
            1
        };
        let known = old.last_token.max(check_floor(floor)?);
        if by_time + lead * STEP <= known {
            lead = lead_above(known);
        }
        let last_token = by_time + lead * STEP;
        if last_token <= TOKEN_MAX - STEP {
            return Ok(Self { generation, last_token });
        }
        let reason = format!("is {known}, and tokens end at {TOKEN_MAX}");
        Err(Invalid::argument("last_token", reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::token::TOKEN_FLOOR_MAX;

    const NOW_MS: u64 = 1_797_000_000_000;

    fn state(last_token: u64) -> Counters {
        Counters { last_token, clock_ms: NOW_MS, ..Counters::default() }
    }

    #[test]
    fn the_same_floor_gives_larger_tokens_at_a_later_restore() {
        let at = |unix_ms| Epoch::after(&state(7), 1, unix_ms, 6 << 50).unwrap().last_token;
        assert!(at(NOW_MS) > 6 << 50);
        for seconds in [1, 3600, 100 * 86_400] {
            assert_eq!(at(NOW_MS + seconds * 1000) - at(NOW_MS), seconds * TOKENS_PER_SECOND);
        }
    }

    /// Earlier builds counted the generations, and each of their restores skipped 2^32 tokens more.
    #[test]
    fn restores_of_earlier_builds_come_before_all_others() {
        for clock_ms in [NOW_MS, NOW_MS - 60 * 86_400_000] {
            let counted = Counters { clock_ms, ..state((NOW_MS << 11) + 9 * (1 << 32)) };
            let second = Epoch::after(&counted, 10, NOW_MS + 1000, 0).unwrap();
            let third = Epoch::after(&state(7), 1, NOW_MS + 2000, 0).unwrap();
            assert!(counted.last_token < second.last_token && second.last_token < third.last_token);
        }
    }

    #[test]
    fn a_clock_that_is_behind_still_leads_past_the_old_cluster() {
        let first = Epoch::after(&state(7), 1, NOW_MS, 0).unwrap();
        let restored = (state(first.last_token + 9), first.generation);
        for (old, generation) in [restored, (state(7), 1), (state(NOW_MS << 11), 2)] {
            for unix_ms in [0, NOW_MS - 1000] {
                let epoch = Epoch::after(&old, generation, unix_ms, 0).unwrap();
                assert!(epoch.generation > generation, "{epoch:?}");
                assert!(epoch.last_token > old.last_token + (1 << 32), "{epoch:?}");
            }
        }
    }

    #[test]
    fn a_cluster_that_began_at_the_largest_floor_can_be_restored() {
        let first = Epoch::after(&state(7), 1, NOW_MS, TOKEN_FLOOR_MAX).unwrap();
        assert!(Epoch::after(&state(first.last_token), first.generation, NOW_MS + 1000, 0).is_ok());
        assert!(Epoch::after(&state(TOKEN_FLOOR_MAX), 1, NOW_MS, 0).is_ok());
        assert!(Epoch::after(&state(7), 1, NOW_MS, TOKEN_FLOOR_MAX + 1).is_err());
        assert!(Epoch::after(&state(TOKEN_MAX), 1, NOW_MS, 0).is_err());
    }
}
