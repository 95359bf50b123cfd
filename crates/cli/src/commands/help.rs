//! Groups the commands in `tenure --help`, and shortens `tenure server -h`.

use std::fmt::Write as _;

use clap::Command;

const GROUPS: [(&str, &[&str]); 6] = [
    ("Commands for getting started", &["dev", "demo"]),
    ("Commands for scripts, cron and HTTP services", &["run", "output", "proxy"]),
    (
        "Commands for records",
        &[
            "acquire", "complete", "release", "abandon", "extend", "get", "wait", "list", "find",
            "history", "lease", "forget", "erase", "purge",
        ],
    ),
    (
        "Commands for nodes and clusters",
        &[
            "server", "status", "top", "doctor", "cluster", "apply", "quota", "backup", "restore",
            "recover",
        ],
    ),
    ("Commands for security", &["init", "cert", "credential", "admin-credential", "log-name"]),
    ("Commands for tests", &["crash-test", "test", "chaos", "bench", "replay"]),
];

/// The flags of a node that `-h` shows. `--help` shows all.
const ESSENTIAL: [&str; 7] = ["config", "id", "data_dir", "http", "rpc", "bootstrap", "join"];

fn with_short_help(command: Command) -> Command {
    if !["server", "doctor"].contains(&command.get_name()) {
        return command;
    }
    command.mut_args(|flag| {
        let is_setting = flag.get_help_heading().is_some();
        let is_advanced = is_setting && !ESSENTIAL.contains(&flag.get_id().as_str());
        flag.hide_short_help(is_advanced)
    })
}

/// `tenure` with its commands in groups, for which clap has no headings. Those of no group come last.
pub(super) fn grouped(tenure: Command) -> Command {
    let style = *tenure.get_styles().get_header();
    let is_grouped = |name: &&str| GROUPS.iter().any(|(_, names)| names.contains(name));
    let shown = tenure.get_subcommands().filter(|command| !command.is_hide_set());
    let others: Vec<&str> = shown.map(Command::get_name).filter(|it| !is_grouped(it)).collect();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    let groups = GROUPS.iter().map(|(heading, names)| (*heading, *names));
    for (heading, names) in groups.chain([("Commands for the shell", others.as_slice())]) {
        let line = |name: &&str| {
            let command = tenure.find_subcommand(*name)?;
            let aliases = command.get_visible_aliases().map(str::to_owned);
            let line = Command::new((*name).to_owned()).visible_aliases(aliases);
            Some(line.about(command.get_about()?.clone()))
        };
        let list = Command::new("tenure")
            .subcommands(names.iter().filter_map(line))
            .disable_help_subcommand(true)
            .help_template("{subcommands}")
            .render_help();
        let list = list.ansi().to_string();
        let _ = write!(template, "{style}{heading}:{style:#}\n{}\n\n", list.trim_end());
    }
    let _ = write!(template, "{style}Options:{style:#}\n{{options}}{{after-help}}");
    tenure.help_template(template).mut_subcommands(with_short_help)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Cli;

    #[test]
    fn each_command_is_listed_once_and_in_its_group() {
        let mut tenure = Cli::definition();
        let names: Vec<String> = tenure
            .get_subcommands()
            .filter(|command| !command.is_hide_set())
            .map(|command| command.get_name().to_owned())
            .collect();
        let help = tenure.render_help().to_string();
        for name in &names {
            assert_eq!(help.matches(&format!("\n  {name} ")).count(), 1, "{name}\n{help}");
        }
        let mut grouped = GROUPS.iter().flat_map(|(_, names)| *names);
        assert_eq!(grouped.clone().count() + 3, names.len(), "a command has no group");
        assert!(grouped.all(|name| names.iter().any(|known| known == name)));
    }

    #[test]
    fn the_short_help_of_a_node_has_only_the_essential_flags() {
        let mut tenure = Cli::definition();
        let server = tenure.find_subcommand_mut("server").unwrap();
        let ungrouped =
            |flag: &&clap::Arg| flag.get_help_heading().is_none() && !flag.is_hide_set();
        let flag = server.get_arguments().find(ungrouped).map(clap::Arg::get_id);
        assert_eq!(flag, None, "declare this flag as a setting, under a heading");
        let (short, long) =
            (server.render_help().to_string(), server.render_long_help().to_string());
        assert!(short.contains("--bootstrap <") && !short.contains("--heartbeat-ms"), "{short}");
        assert!(long.contains("Timing:") && long.contains("--heartbeat-ms"), "{long}");
    }
}
