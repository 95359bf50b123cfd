//! The fingerprint of a value that is the same in every language.

use data_encoding::HEXLOWER;
use serde::Serialize;
use serde::ser::Error as _;
use serde_json::{Error, Value};
use sha2::{Digest as _, Sha256};
use tenure_state_machine::Fingerprint;

use crate::value::codec::CodecError;
use crate::value::exact::{is_integer, numbers};
use crate::value::walk::Walk;

/// The largest integer that every reader of JSON keeps exact.
const INTEGER_MAX: u64 = (1 << 53) - 1;

/// The fingerprint (hash) of a request, the same in the clients of all languages: the SHA-256 of
/// its canonical JSON (RFC 8785), in hexadecimal. The order of fields does not count, and `10.0` is
/// `10`. The order of elements counts, so use a `BTreeSet` instead of a `HashSet`.
///
/// ```
/// use serde_json::json;
/// use tenure_client::portable_fingerprint;
///
/// let first = portable_fingerprint(&json!({ "amount": 10.0, "to": "ada" }))?;
/// assert_eq!(first, portable_fingerprint(&json!({ "to": "ada", "amount": 10 }))?);
/// # Ok::<(), tenure_client::CodecError>(())
/// ```
///
/// # Errors
/// [`CodecError`] for a value that has no such form: NaN, an infinity, an integer beyond
/// ±(2⁵³ − 1), a map whose keys are not text, or `Some` of a null.
pub fn portable_fingerprint<T: Serialize + ?Sized>(value: &T) -> Result<Fingerprint, CodecError> {
    let hex = HEXLOWER.encode(&Sha256::digest(canonical(value)?));
    let Ok(fingerprint) = Fingerprint::new(hex) else { unreachable!("a SHA-256 is a fingerprint") };
    Ok(fingerprint)
}

fn canonical<T: Serialize + ?Sized>(value: &T) -> Result<String, Error> {
    value.serialize(Walk { text_keys: true })?;
    // Through text, so that an `f32` is the number that other languages would read.
    let json = serde_json::to_vec(value)?;
    let is_exact = |n: &str| n.parse::<i64>().is_ok_and(|n| n.unsigned_abs() <= INTEGER_MAX);
    if numbers(&json).any(|number| is_integer(number) && !is_exact(number)) {
        return Err(Error::custom(
            "an integer beyond 2^53 - 1 is not portable: pass it as a string",
        ));
    }
    let mut text = String::new();
    push(&mut text, &serde_json::from_slice(&json)?)?;
    Ok(text)
}

fn push(text: &mut String, value: &Value) -> Result<(), Error> {
    match value {
        // serde_json escapes text as the RFC does.
        Value::Null | Value::Bool(_) | Value::String(_) => text.push_str(&value.to_string()),
        Value::Number(number) => {
            let double = number.as_f64().ok_or_else(|| Error::custom("a number is too large"))?;
            text.push_str(ryu_js::Buffer::new().format_finite(double));
        }
        Value::Array(items) => {
            text.push('[');
            for (place, item) in items.iter().enumerate() {
                text.push_str(if place == 0 { "" } else { "," });
                push(text, item)?;
            }
            text.push(']');
        }
        Value::Object(members) => {
            let mut members: Vec<_> = members.iter().collect();
            members.sort_by(|(a, _), (b, _)| a.encode_utf16().cmp(b.encode_utf16()));
            text.push('{');
            for (place, (name, member)) in members.into_iter().enumerate() {
                text.push_str(if place == 0 { "" } else { "," });
                text.push_str(&serde_json::to_string(name)?);
                text.push(':');
                push(text, member)?;
            }
            text.push('}');
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;

    /// The examples of RFC 8785, sections 3.2.2 and 3.2.3, and appendix B.
    #[test]
    fn the_form_is_that_of_the_rfc() {
        let value: Value = serde_json::from_str(
            r#"{"numbers": [333333333.33333329, 1E30, 4.50, 2e-3, 0.000000000000000000000000001],
                "string": "\u20ac$\u000F\u000aA'\u0042\u0022\u005c\\\"\/",
                "literals": [null, true, false]}"#,
        )
        .unwrap();
        let expected = concat!(
            r#"{"literals":[null,true,false],"numbers":[333333333.3333333,1e+30,4.5,0.002,1e-27],"#,
            r#""string":"€$\u000f\nA'B\"\\\\\"/"}"#
        );
        assert_eq!(canonical(&value).unwrap(), expected);
        let sorted = canonical(&json!({ "\u{fb33}": 1, "\u{1f600}": 2, "\r": 3 })).unwrap();
        assert_eq!(sorted, "{\"\\r\":3,\"\u{1f600}\":2,\"\u{fb33}\":1}");
        let numbers =
            (-0.0, 1e21, 1e20, 1e-6, 1e-7, f64::from_bits(0x4314_3ff3_c1cb_0959), 0.1_f32);
        let expected = "[0,1e+21,100000000000000000000,0.000001,1e-7,1424953923781206.2,0.1]";
        assert_eq!(canonical(&numbers).unwrap(), expected);
    }

    #[test]
    fn what_has_no_portable_form_is_refused() {
        assert!(portable_fingerprint(&[INTEGER_MAX]).is_ok());
        assert!(portable_fingerprint(&[INTEGER_MAX + 1]).is_err());
        assert!(portable_fingerprint(&i128::MIN).is_err());
        assert!(portable_fingerprint(&f64::NAN).is_err());
        assert!(portable_fingerprint(&BTreeMap::from([(1, 2)])).is_err());
    }
}
