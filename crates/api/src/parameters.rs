//! Picks the parameters of a query by name. Each must be known and given only once.

use crate::json::{SHOWN_CHARS, refuse};
use crate::refusal::Refusal;

pub(crate) fn known<'a, const N: usize>(
    names: [&str; N],
    pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<[Option<&'a str>; N], Refusal> {
    given(names, pairs).map(|values| values.map(|value| value.filter(|value| !value.is_empty())))
}

/// As [`known`], but an empty parameter counts as given.
pub(crate) fn given<'a, const N: usize>(
    names: [&str; N],
    pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<[Option<&'a str>; N], Refusal> {
    let mut values = [None; N];
    for (name, value) in pairs {
        let place = names.iter().position(|known| *known == name);
        match place.and_then(|place| values.get_mut(place)) {
            None => return Err(invalid(name, "is unknown here")),
            Some(Some(_)) => return Err(invalid(name, "must be given only once")),
            Some(slot) => *slot = Some(value),
        }
    }
    Ok(values)
}

pub(crate) fn invalid(name: &str, reason: &str) -> Refusal {
    refuse(Some(name.chars().take(SHOWN_CHARS).collect()), reason)
}
