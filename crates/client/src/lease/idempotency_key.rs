//! The idempotency key that an action passes to another service.

use tenure_state_machine::Name;
use uuid::{Uuid, uuid};

/// Providers store the keys, so the derivation must never change.
const NAMESPACE: Uuid = uuid!("0f5fa073-5205-5d69-9fd4-68006e777b0a");

pub(super) fn derive(name: &Name, step: &str) -> String {
    let (scope, key) = (name.scope(), name.key());
    Uuid::new_v5(&NAMESPACE, format!("{scope}:{}:{key}:{step}", key.len()).as_bytes()).to_string()
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn the_keys_are_those_of_all_languages() {
        let table: Value =
            serde_json::from_str(include_str!("../../../api/tests/provider_keys.json")).unwrap();
        for case in table["cases"].as_array().unwrap() {
            let text = |field: &str| case[field].as_str().unwrap();
            let name = Name::new(text("scope"), text("key")).unwrap();
            assert_eq!(derive(&name, text("step")), text("idempotency_key"));
        }
    }
}
