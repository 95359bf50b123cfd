//! Finds the `TENURE_*` variables that nothing reads, which are usually misspelled settings.

use std::collections::BTreeSet;

use clap::Command;

use crate::common::input::nearest;

const PREFIX: &str = "TENURE_";
/// Variables without a flag: those of clients and their test helpers, and those that `tenure run` and
/// `tenure chaos` set for their command.
const WITHOUT_FLAG: [&str; 9] = [
    "CREDENTIAL",
    "CREDENTIAL_FILE",
    "BIN",
    "SCOPE",
    "KEY",
    "TOKEN",
    "SLOT",
    "TOOK_OVER",
    "EFFECTS",
];

/// A warning for each of these variables that no command reads. It names the nearest setting of a
/// node, and never a value.
pub(super) fn unknown(tenure: &Command, given: &BTreeSet<String>) -> Vec<String> {
    let known = variables_of(tenure);
    let settings = tenure.find_subcommand("server").map(variables_of).unwrap_or_default();
    let warning = |name: &String| {
        let upper = name.to_uppercase();
        let rest = upper.strip_prefix(PREFIX)?;
        let is_known = upper == *name && (known.contains(rest) || WITHOUT_FLAG.contains(&rest));
        if is_known || is_service_link(name, given) {
            return None;
        }
        Some(match nearest(rest, settings.iter().copied()) {
            Some(setting) => format!("{name} is not a setting: did you mean {PREFIX}{setting}?"),
            None => format!("{name} is not a setting: `tenure server --help` lists them"),
        })
    };
    given.iter().filter_map(warning).collect()
}

/// The variables of a command and its subcommands, without the prefix.
fn variables_of(command: &Command) -> BTreeSet<&str> {
    let own = command.get_arguments().filter_map(|flag| flag.get_env()?.to_str());
    let own = own.filter_map(|name| name.strip_prefix(PREFIX));
    own.chain(command.get_subcommands().flat_map(variables_of)).collect()
}

/// Kubernetes sets `NAME_SERVICE_*` and `NAME_PORT*` for each service in a pod's namespace.
fn is_service_link(name: &str, given: &BTreeSet<String>) -> bool {
    let services = given.iter().filter_map(|name| name.strip_suffix("_SERVICE_HOST"));
    let mut rests = services.filter_map(|service| name.strip_prefix(service));
    rests.any(|rest| rest.starts_with("_SERVICE_") || rest.starts_with("_PORT"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::commands::Cli;

    fn warnings(names: &str) -> Vec<String> {
        unknown(&Cli::command(), &names.split_whitespace().map(str::to_owned).collect())
    }

    #[test]
    fn a_misspelled_variable_names_the_nearest_setting() {
        for (wrong, right) in [
            ("TENURE_DATADIR", "TENURE_DATA_DIR"),
            ("TENURE_HEARTBEAT", "TENURE_HEARTBEAT_MS"),
            ("TENURE_MAX_CONECTIONS", "TENURE_MAX_CONNECTIONS"),
            ("TENURE_AUDIT_FILE", "TENURE_AUDIT_LOG"),
            ("TENURE_LOG-LEVEL", "TENURE_LOG_LEVEL"),
            ("tenure_memory", "TENURE_MEMORY"),
        ] {
            assert_eq!(
                warnings(wrong),
                [format!("{wrong} is not a setting: did you mean {right}?")]
            );
        }
        assert!(warnings("TENURE_PORT")[0].ends_with("--help` lists them"));
    }

    #[test]
    fn variables_of_clients_and_of_kubernetes_get_no_warning() {
        let names = "PATH TENURE_DATA_DIR TENURE_ENDPOINTS TENURE_CREDENTIAL_FILE TENURE_OUTPUT \
                     TENURE_SERVICE_HOST TENURE_SERVICE_PORT_HTTP TENURE_PORT TENURE_PORT_7601_TCP \
                     TENURE_LB_SERVICE_HOST TENURE_LB_PORT";
        assert_eq!(warnings(names), [""; 0]);
    }
}
