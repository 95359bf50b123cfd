//! Large payloads. Each is a mark, followed by text that hardly compresses. A history keeps only
//! the mark.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rand::SeedableRng as _;
use rand::distr::{Alphanumeric, SampleString as _};
use rand::rngs::StdRng;
use serde_json::Value;

use crate::log::payload_text;

/// The mark, padded to `bytes`. Returns only the mark if there is no room for more.
#[must_use]
pub(crate) fn padded(mark: &str, bytes: usize) -> String {
    let mut text = format!("{mark}\n{bytes}\n");
    let Some(missing) = bytes.checked_sub(text.len()) else { return mark.to_owned() };
    let mut rng = StdRng::seed_from_u64(missing as u64);
    Alphanumeric.append_string(&mut rng, &mut text, missing);
    text
}

/// The mark of a padded text. `None` if it is not exactly what [`padded`] has made.
fn mark_of(text: &str) -> Option<&str> {
    let (mark, rest) = text.split_once('\n')?;
    let bytes = rest.split_once('\n')?.0.parse().ok()?;
    (bytes == text.len() && padded(mark, bytes) == text).then_some(mark)
}

/// An answer with the mark instead of the padded payload. A payload with another padding stays, so
/// that the checkers find it.
#[must_use]
pub(crate) fn without_padding(mut body: Value) -> Value {
    let text = payload_text(&body);
    if let Some(mark) = text.as_deref().and_then(mark_of) {
        body["payload"]["body"] = STANDARD.encode(mark).into();
    }
    body
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn shown(text: &str) -> String {
        let body = json!({ "payload": { "body": STANDARD.encode(text) } });
        payload_text(&without_padding(body)).unwrap()
    }

    #[test]
    fn a_payload_is_shown_by_its_mark_only_if_all_of_it_is_right() {
        for bytes in [0, 5, 12, 1000, 1 << 20] {
            let text = padded("p1-7", bytes);
            assert!(text.len() == bytes || text == "p1-7", "{bytes}");
            assert_eq!(shown(&text), "p1-7");
        }
        let text = padded("p1-7", 1000);
        let mut wrong = text.clone();
        wrong.replace_range(500..501, "-");
        for damaged in [&text[..999], &wrong] {
            assert_eq!(shown(damaged), damaged);
        }
    }
}
