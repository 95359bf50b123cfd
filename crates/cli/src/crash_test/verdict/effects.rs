//! The effects of one key, by where they are counted.

use std::collections::BTreeMap;
use std::fmt;

use super::amount::Amount;
use crate::crash_test::learn::routes::Route;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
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
pub(crate) struct Effects(pub(crate) BTreeMap<Source, Amount>);

impl Effects {
    pub(crate) fn of(&self, source: &Source) -> Amount {
        self.0.get(source).copied().unwrap_or_default()
    }

    /// Whether nothing of `expected` is missing.
    pub(crate) fn cover(&self, expected: &Self) -> bool {
        expected.0.iter().all(|(source, count)| self.of(source) >= *count)
    }
}

impl fmt::Display for Effects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.0.iter().map(|(source, count)| format!("{source} = {count}"));
        f.write_str(&parts.collect::<Vec<_>>().join(", "))
    }
}
