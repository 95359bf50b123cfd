//! The regions and the profiles that nodes have advertised in their handshakes.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tenure_state_machine::placement::Region;

/// What a node says of itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Site {
    pub(crate) region: Option<Region>,
    /// The name of its profile.
    pub(crate) profile: Option<String>,
}

/// The site of this node, and of each node that it has called.
#[derive(Debug)]
pub(crate) struct Sites {
    node_id: u64,
    pub(crate) own: Site,
    known: Mutex<BTreeMap<u64, Site>>,
}

impl Sites {
    pub(crate) fn new(node_id: u64, own: Site) -> Self {
        Self { node_id, known: Mutex::new(BTreeMap::from([(node_id, own.clone())])), own }
    }

    /// Notes the handshake of a node. Returns a warning when it first says another profile.
    pub(crate) fn hear(&self, id: u64, site: Site) -> Option<String> {
        let before = self.known.lock().insert(id, site.clone());
        let is_news = before.is_none_or(|before| before.profile != site.profile);
        let (this, own, other) = (self.node_id, self.own.profile.as_ref()?, site.profile?);
        (is_news && *own != other).then(|| {
            format!(
                "node {this} has --profile {own}, and node {id} has {other}: use the same \
                profile on all nodes"
            )
        })
    }

    /// None if this node has not called that one yet.
    pub(crate) fn of(&self, id: u64) -> Option<Site> {
        self.known.lock().get(&id).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_profile_is_reported_once_with_both_nodes() {
        let site = |profile: &str| Site { region: None, profile: Some(profile.to_owned()) };
        let sites = Sites::new(1, site("lan"));
        assert_eq!((sites.hear(2, site("lan")), sites.hear(3, Site::default())), (None, None));
        let warning = sites.hear(2, site("wan")).unwrap();
        assert!(warning.starts_with("node 1 has --profile lan, and node 2 has wan"), "{warning}");
        assert_eq!(sites.hear(2, site("wan")), None);
    }
}
