//! Records as a payment API leaves them: a UUID as the key, and orders in JSON as the result.

use std::collections::BTreeMap;
use std::iter::repeat_with;
use std::sync::{Arc, LazyLock};

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use tenure_state_machine::{Invalid, Payload};

/// The size of one order.
pub(crate) const BYTES: usize = 574;
/// The media type of each result.
pub(crate) const TYPE: &str = "application/json";

/// The orders in lists. Formatting new ones would cost the load generator more than the request.
/// They take 9 MB, so a compression's window rarely has one of them twice.
static LISTED: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| repeat_with(order).take(16_384).collect());

/// The key of record `number`. Keys are distinct and in no order, and the same in every process, so
/// that a later run finds the records of a fill.
pub(crate) fn key(number: u64) -> String {
    let (high, low) = (scramble(number), scramble(!number));
    let mut key = format!("{high:016x}{low:016x}");
    for place in [8, 13, 18, 23] {
        key.insert(place, '-');
    }
    key
}

/// A bijection: the finalizer of SplitMix64.
fn scramble(number: u64) -> u64 {
    let mixed = (number ^ (number >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ (mixed >> 31)
}

/// A new result of `bytes`, which are at least [`BYTES`]: one order, or a list if several fit.
/// Spaces fill the rest.
pub(crate) fn result(bytes: usize) -> Vec<u8> {
    let (count, mut rng) = (bytes.saturating_sub(1) / (BYTES + 1), rand::rng());
    let mut result = Vec::with_capacity(bytes);
    if count < 2 {
        result = order();
    } else {
        for (place, order) in
            repeat_with(|| LISTED.choose(&mut rng)).flatten().take(count).enumerate()
        {
            result.push(if place == 0 { b'[' } else { b',' });
            result.extend_from_slice(order);
        }
        result.push(b']');
    }
    result.resize(bytes, b' ');
    result
}

/// A new order. Its field names repeat, and its ids and amounts do not.
fn order() -> Vec<u8> {
    let mut rng = rand::rng();
    let order = format!(
        concat!(
            r#"{{"id":"ord_{:020x}","object":"order","status":"{}","amount_total":{},"#,
            r#""currency":"eur","created_at":"2026-03-14T10:{:02}:{:02}Z","#,
            r#""customer":{{"id":"cus_{:014x}","locale":"de-DE","tax_exempt":false}},"#,
            r#""payment_method":{{"type":"card","brand":"visa","last4":"{:04}","captured":true,"#,
            r#""three_d_secure":null}},"items":[{{"sku":"SKU-{:04}","quantity":{},"#,
            r#""unit_amount":{},"discounts":[]}}],"shipping":{{"carrier":"standard","#,
            r#""tracking_number":null,"signature_required":false}},"livemode":true,"#,
            r#""statement_descriptor":"EXAMPLE OUTDOOR SHOP BERL","metadata":{{}},"refunded":false}}"#,
        ),
        rng.random::<u128>() >> 48,
        if rng.random() { "paid" } else { "open" },
        rng.random_range(10_000..100_000),
        rng.random_range(0..60),
        rng.random_range(0..60),
        rng.random::<u64>() >> 8,
        rng.random_range(0..10_000),
        rng.random_range(0..10_000),
        rng.random_range(1..4),
        rng.random_range(1000..10_000),
    );
    order.into_bytes()
}

pub(crate) fn payload(result: Vec<u8>) -> Result<Arc<Payload>, Invalid> {
    Payload::new(Some(TYPE.to_owned()), result, BTreeMap::new()).map(Arc::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_distinct_json_of_the_requested_size() {
        for (bytes, orders) in [(BYTES, 1), (1150, 1), (1151, 2), (20_000, 34), (100_000, 173)] {
            let json = result(bytes);
            assert_eq!(json.len(), bytes);
            assert_ne!(json, result(bytes));
            let json: serde_json::Value = serde_json::from_slice(&json).unwrap();
            assert_eq!(json.as_array().map_or(1, Vec::len), orders);
        }
    }
}
