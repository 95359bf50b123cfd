//! Reads an ID at a JSON pointer (RFC 6901): a webhook's event, or a caller.

use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;

/// The body is not JSON, or its value is neither a string nor an integer. Any other number may have
/// lost digits, and two IDs would then be equal.
#[derive(Debug)]
pub(crate) struct NotAnId;

/// The ID at `pointer`. `None` if the body has no value there, or null.
pub(crate) fn id_at(body: &[u8], pointer: &str) -> Result<Option<String>, NotAnId> {
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    // The rest is skipped, not parsed: it may be nested deeply, or have half of a surrogate pair.
    let root: &RawValue = serde_json::from_slice(body).map_err(|_| NotAnId)?;
    let Some(raw) = pointer.split('/').skip(1).try_fold(root, child) else { return Ok(None) };
    match serde_json::from_str(raw.get()) {
        Ok(Value::Null) => Ok(None),
        Ok(Value::String(text)) => Ok(Some(text)),
        Ok(Value::Number(number)) if !number.is_f64() => Ok(Some(number.to_string())),
        _ => Err(NotAnId),
    }
}

fn child<'a>(parent: &'a RawValue, token: &str) -> Option<&'a RawValue> {
    if let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(parent.get()) {
        return items.get(token.parse::<usize>().ok()?).copied();
    }
    let mut fields: BTreeMap<String, &RawValue> = serde_json::from_str(parent.get()).ok()?;
    fields.remove(&token.replace("~1", "/").replace("~0", "~"))
}
