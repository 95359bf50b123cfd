//! Names as keys of maps in memory.
//!
//! One read looks into up to seven maps, and one change moves through four. With its hash beside it, a
//! name is hashed once for all of them. A map that grows or compares keys does not follow the pointer
//! to the name either, which is a cache miss.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, Hash, Hasher, RandomState};
use std::ops::Deref;
use std::sync::LazyLock;

use tenure_state_machine::Name;

/// A map from names. It has no order that apply could depend on.
pub(crate) type NameMap<V> = HashMap<Key, V, BuildHasherDefault<StoredHash>>;

/// A name and its hash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Key {
    /// First, so that it is compared first.
    hash: u64,
    name: Name,
}

/// Clients choose the names. So the hash has a secret key, and they cannot make names collide.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

impl From<Name> for Key {
    fn from(name: Name) -> Self {
        // `hash_one` would hash the length first, which a single field does not need.
        let mut hasher = HASHER.build_hasher();
        hasher.write(name.as_stored());
        Self { hash: hasher.finish(), name }
    }
}

impl From<&Name> for Key {
    fn from(name: &Name) -> Self {
        name.clone().into()
    }
}

impl Deref for Key {
    type Target = Name;

    fn deref(&self) -> &Name {
        &self.name
    }
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.hash);
    }
}

/// Returns the hash that a [`Key`] has already.
#[derive(Debug, Default)]
pub(crate) struct StoredHash(u64);

impl Hasher for StoredHash {
    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("a key writes only its hash");
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_the_same_hash_are_different_keys() {
        let key = |key| Key { hash: 7, name: Name::new("scope", key).unwrap() };
        let map = NameMap::from_iter([(key("a"), 1), (key("b"), 2)]);
        assert_eq!(["a", "b", "c"].map(|k| map.get(&key(k))), [Some(&1), Some(&2), None]);
    }
}
