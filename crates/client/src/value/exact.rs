//! JSON that is the same value when it is read again, or an error.

use std::collections::HashSet;

use serde::Serialize;
use serde::ser::Error as _;
use serde_json::Error;

use crate::value::walk::Walk;

/// An `f32` holds every integer with fewer digits than this.
const ROUNDED_DIGITS: usize = 8;

/// Writes a value, unless JSON would make another one of it.
pub(crate) fn write<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    value.serialize(Walk { text_keys: false })?;
    serde_json::to_vec(value)
}

/// Checks that no integer of `json` has lost digits in `value`, which was read from it. That happens
/// if its type has a float there, or if it is too large for a [`serde_json::Value`].
pub(crate) fn check_read<T: Serialize>(json: &[u8], value: &T) -> Result<(), Error> {
    let is_long = |number: &&str| number.len() >= ROUNDED_DIGITS && is_integer(number);
    let long: Vec<&str> = numbers(json).filter(is_long).collect();
    if long.is_empty() {
        return Ok(());
    }
    let Ok(again) = serde_json::to_vec(value) else { return Ok(()) };
    let (integers, floats): (HashSet<&str>, _) = numbers(&again).partition(|n| is_integer(n));
    // An integer may also be missing because the type has no field for it.
    let doubles: HashSet<u64> =
        floats.iter().filter_map(|float| float.parse().ok().map(f64::to_bits)).collect();
    for integer in long.into_iter().filter(|integer| !integers.contains(integer)) {
        let single = integer.parse::<f32>().map(|single| single.to_string());
        for rounded in [Ok(integer), single.as_deref()].into_iter().flatten() {
            let Ok(double) = rounded.parse::<f64>() else { continue };
            if doubles.contains(&double.to_bits()) && format!("{double:.0}") != integer {
                return Err(Error::custom("an integer would lose digits as a float"));
            }
        }
    }
    Ok(())
}

pub(crate) fn is_integer(number: &str) -> bool {
    !number.contains(['.', 'e', 'E'])
}

/// The numbers in valid JSON, as they are written.
pub(crate) fn numbers(mut json: &[u8]) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let (mut in_text, mut is_escaped) = (false, false);
        let start = json.iter().position(|byte| {
            in_text ^= *byte == b'"' && !is_escaped;
            is_escaped = *byte == b'\\' && !is_escaped;
            !in_text && matches!(byte, b'-' | b'0'..=b'9')
        })?;
        let rest = json.get(start..)?;
        let length = rest.iter().take_while(|byte| b"0123456789+-.eE".contains(byte)).count();
        let (number, rest) = rest.split_at_checked(length)?;
        json = rest;
        str::from_utf8(number).ok()
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;
    use serde::de::DeserializeOwned;
    use serde_json::Value;

    use super::*;

    fn reads<T: Serialize + DeserializeOwned>(json: &str) -> bool {
        check_read(json.as_bytes(), &serde_json::from_str::<T>(json).unwrap()).is_ok()
    }

    #[test]
    fn what_json_would_write_as_another_value_is_refused() {
        assert!(write(&[f64::NAN]).is_err());
        assert!(write(&BTreeMap::from([(1, Some(f32::INFINITY))])).is_err());
        assert!(write(&Some(None::<u8>)).is_err());
        assert!(write(&Ok::<_, ()>((1, Some(())))).is_err());
        let fine = (None::<u8>, Some([()]), BTreeMap::from([(u128::MAX, -0.0)]));
        assert_eq!(write(&fine).unwrap(), serde_json::to_vec(&fine).unwrap());
    }

    #[test]
    fn floats_are_read_as_they_were_written() {
        let mut bits = 1_u64;
        for _ in 0..10_000 {
            bits = bits.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let Ok(json) = write(&f64::from_bits(bits)) else { continue };
            assert_eq!(serde_json::from_slice::<f64>(&json).unwrap().to_bits(), bits);
        }
    }

    #[test]
    fn an_integer_that_loses_digits_is_refused() {
        #[derive(Serialize, Deserialize)]
        struct Part {
            price: f64,
        }
        assert!(!reads::<f64>("1234567890123456789"));
        assert!(!reads::<Vec<f32>>("[1.5, -16777217]"));
        assert!(!reads::<Value>(r#"{"a\"\\": 123456789012345678901234567890}"#));
        assert!(reads::<Value>(r#"[18446744073709551615, "123456789012345678901234567890"]"#));
        assert!(reads::<(f64, f64, f32)>("[9007199254740992, 16777217, 100000000]"));
        assert!(reads::<u128>("123456789012345678901234567890"));
        assert!(reads::<Part>(r#"{"price": 1.5, "id": 1234567890123456789}"#));
    }
}
