//! Whether the node's certificate fits its key and its CA, and when it expires.

use super::Finding;
use crate::node::config::Config;

const CHECK: &str = "certificate";

pub(super) fn examine(config: &Config) -> Vec<Finding> {
    let (Some(files), Some(cluster_id)) = (&config.tls, &config.cluster_id) else {
        let advice = "do not send secrets or results that matter over a network like this: `tenure \
                      init` makes a secured cluster";
        return if config.insecure {
            vec![Finding::warning(CHECK, "none: everybody who reaches a port may do all", advice)]
        } else {
            vec![Finding::ok(CHECK, "none: the node serves this machine alone")]
        };
    };
    let tls = match files.load(cluster_id) {
        Ok(tls) => tls,
        Err(error) => {
            let advice =
                "see `tenure cert --help`, and run this as the user of the node or as root";
            return vec![Finding::problem(CHECK, format!("{error:#}"), advice)];
        }
    };
    let judge = |end: &crate::node::tls::End<'_>| {
        let found = format!("the {} is valid until {}", end.what, end.until);
        let advice = format!("replace {}: see `{} --help`", end.file.display(), end.command);
        if end.is_over() {
            Finding::problem(CHECK, format!("the {} expired on {}", end.what, end.until), advice)
        } else if end.is_near() {
            Finding::warning(CHECK, found, advice)
        } else {
            Finding::ok(CHECK, found)
        }
    };
    files.ends(&tls).iter().map(judge).collect()
}
