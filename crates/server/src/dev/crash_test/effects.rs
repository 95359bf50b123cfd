//! The effects of one key, by where they are counted.

use std::collections::BTreeMap;
use std::fmt;

use super::amount::Amount;
use super::routes::Route;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    /// The `--count` with this number, from 1.
    Count(usize),
    /// The writes to a route of the `--api` with this variable.
    Api(String, Route),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count(number) => write!(f, "count {number}"),
            Self::Api(variable, route) => write!(f, "{variable} {route}"),
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Effects(pub(super) BTreeMap<Source, Amount>);

impl Effects {
    pub(super) fn of(&self, source: &Source) -> Amount {
        self.0.get(source).copied().unwrap_or_default()
    }

    /// Whether nothing of `expected` is missing.
    pub(super) fn cover(&self, expected: &Self) -> bool {
        expected.0.iter().all(|(source, count)| self.of(source) >= *count)
    }
}

impl fmt::Display for Effects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.0.iter().map(|(source, count)| format!("{source} = {count}"));
        f.write_str(&parts.collect::<Vec<_>>().join(", "))
    }
}
