//! Judges the effects of a program that holds leases: what its sink has accepted, against the
//! records that it has left in the cluster.
//!
//! A sink that compares fencing tokens accepts, for each record, effects with tokens that never go
//! back. If a holder dies between its effect and its `complete`, the next holder has the effect
//! again, with a larger token. No lease store can prevent that, so it is *repeated* and not wrong.
//! A repetition that no takeover or release explains is a [`Duplicate`], and wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// An effect that the sink has accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Effect {
    /// The scope of the record.
    pub scope: String,
    /// The key of the record.
    pub key: String,
    /// The token of the holder.
    pub token: u64,
}

/// What the cluster has for a name in the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Left {
    /// A holder has it. Its result is not recorded.
    InProgress {
        /// The token of that holder.
        token: u64,
    },
    /// The action has run.
    Complete {
        /// The token of the holder whose result counts.
        token: u64,
    },
}

impl Left {
    fn token(self) -> u64 {
        match self {
            Self::InProgress { token } | Self::Complete { token } => token,
        }
    }
}

/// What was found for one record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// The sink accepted an effect after one with a larger token: it does not compare them.
    TokenWentBack {
        /// The larger token, which came first.
        from: u64,
        /// The smaller token, which came later.
        to: u64,
    },
    /// The record is COMPLETE, and the sink has no effect.
    NoEffect {
        /// The token that completed it.
        token: u64,
    },
    /// There is an effect that the record does not explain: there is no record, its last holder
    /// came before the effect's, or none of its holders had this token.
    Unexplained {
        /// The token of the effect.
        token: u64,
    },
    /// The record had several effects, under tokens that never went back.
    Repeated {
        /// The effects' tokens.
        tokens: Vec<u64>,
    },
}

/// Why an effect was repeated without a takeover or a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Duplicate {
    /// This token has several effects.
    SameToken(u64),
    /// The record was completed with this token, and later granted again.
    AfterCompletion(u64),
}

impl fmt::Display for Duplicate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SameToken(token) => {
                write!(f, "token {token} was used again: the action ran on a replay or a retry")
            }
            Self::AfterCompletion(token) => {
                write!(f, "the result of token {token} was erased, or its ttl is too short")
            }
        }
    }
}

impl Finding {
    /// What makes a repetition wrong, given the tokens with which its record was completed.
    #[must_use]
    pub fn duplicate(&self, completed: &BTreeSet<u64>) -> Option<Duplicate> {
        let Self::Repeated { tokens } = self else { return None };
        tokens.windows(2).find_map(|pair| match pair[0] < pair[1] {
            true => {
                completed.range(pair[0]..pair[1]).next().copied().map(Duplicate::AfterCompletion)
            }
            false => Some(Duplicate::SameToken(pair[0])),
        })
    }

    /// Whether the effects alone show that the program is wrong. See also [`Finding::duplicate`].
    #[must_use]
    pub fn is_wrong(&self) -> bool {
        !matches!(self, Self::Repeated { .. })
    }

    /// The tokens that it is about.
    #[must_use]
    pub fn tokens(&self) -> Vec<u64> {
        match self {
            Self::TokenWentBack { from, to } => vec![*to, *from],
            Self::NoEffect { token } | Self::Unexplained { token } => vec![*token],
            Self::Repeated { tokens } => tokens.clone(),
        }
    }
}

/// A scope and a key.
pub type Name = (String, String);

/// Judges all effects, in the order in which the sink has accepted them. At most one finding for
/// each record: the worst. `held` has the tokens of all holders of each record.
#[must_use]
pub fn judge(
    effects: &[Effect],
    left: &BTreeMap<Name, Left>,
    held: &BTreeSet<(Name, u64)>,
) -> BTreeMap<Name, Finding> {
    let mut tokens: BTreeMap<Name, Vec<u64>> = BTreeMap::new();
    for name in left.keys() {
        tokens.entry(name.clone()).or_default();
    }
    for Effect { scope, key, token } in effects {
        tokens.entry((scope.clone(), key.clone())).or_default().push(*token);
    }
    let found = tokens.into_iter().filter_map(|(name, tokens)| {
        let finding = match tokens.iter().find(|token| !held.contains(&(name.clone(), **token))) {
            Some(token) => Finding::Unexplained { token: *token },
            None => judge_one(&tokens, left.get(&name).copied())?,
        };
        Some((name, finding))
    });
    found.collect()
}

fn judge_one(tokens: &[u64], left: Option<Left>) -> Option<Finding> {
    let back = tokens.windows(2).find(|pair| pair[1] < pair[0]);
    if let Some(pair) = back {
        return Some(Finding::TokenWentBack { from: pair[0], to: pair[1] });
    }
    let Some(last) = tokens.last().copied() else {
        return match left? {
            Left::Complete { token } => Some(Finding::NoEffect { token }),
            // Its holder may have died before its effect.
            Left::InProgress { .. } => None,
        };
    };
    if left.is_none_or(|left| left.token() < last) {
        return Some(Finding::Unexplained { token: last });
    }
    // Also under one token: an attempt that resumes has it again, and a replay names it.
    (tokens.len() > 1).then(|| Finding::Repeated { tokens: tokens.to_vec() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(tokens: &[u64], left: Option<Left>) -> Option<Finding> {
        let name = || ("s".to_owned(), "k".to_owned());
        let effect =
            |token: &u64| Effect { scope: "s".to_owned(), key: "k".to_owned(), token: *token };
        let effects: Vec<Effect> = tokens.iter().map(effect).collect();
        let left = left.map(|left| (name(), left)).into_iter().collect();
        let held = (5..=8).map(|token| (name(), token)).collect();
        judge(&effects, &left, &held).remove(&name())
    }

    #[test]
    fn one_effect_of_the_holder_that_completed_is_right() {
        assert_eq!(found(&[7], Some(Left::Complete { token: 7 })), None);
        assert_eq!(found(&[], Some(Left::InProgress { token: 7 })), None);
    }

    #[test]
    fn a_holder_that_died_after_its_effect_is_followed_by_another() {
        let repeated = Finding::Repeated { tokens: vec![5, 7] };
        assert!(!repeated.is_wrong());
        assert_eq!(found(&[5, 7], Some(Left::Complete { token: 7 })), Some(repeated));
        // The second one died before its effect, or its effect is still to come.
        assert_eq!(found(&[5], Some(Left::Complete { token: 7 })), None);
        assert_eq!(found(&[5], Some(Left::InProgress { token: 5 })), None);
    }

    #[test]
    fn a_repetition_without_a_takeover_or_a_release_is_a_duplicate() {
        let duplicate = |tokens: &[u64], completed: u64| {
            found(tokens, Some(Left::Complete { token: 7 }))?.duplicate(&[completed, 7].into())
        };
        assert_eq!(duplicate(&[5, 7], 4), None);
        assert_eq!(duplicate(&[5, 7, 7], 4), Some(Duplicate::SameToken(7)));
        assert_eq!(duplicate(&[5, 7], 5), Some(Duplicate::AfterCompletion(5)));
        assert_eq!(duplicate(&[5, 7], 6), Some(Duplicate::AfterCompletion(6)));
    }

    #[test]
    fn late_missing_and_unexplained_effects_are_wrong() {
        let left = Some(Left::Complete { token: 7 });
        let back = Finding::TokenWentBack { from: 7, to: 5 };
        assert!(back.is_wrong());
        assert_eq!(found(&[5, 7, 5], left), Some(back));
        assert_eq!(found(&[], left), Some(Finding::NoEffect { token: 7 }));
        assert_eq!(found(&[8], left), Some(Finding::Unexplained { token: 8 }));
        assert_eq!(found(&[1], left), Some(Finding::Unexplained { token: 1 }));
        assert_eq!(found(&[8], None), Some(Finding::Unexplained { token: 8 }));
    }
}
