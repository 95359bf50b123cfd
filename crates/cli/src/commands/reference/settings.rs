//! The page of settings, from the flags and their help.

use clap::{Arg, CommandFactory as _};

use super::{check_page, table};
use crate::commands::{Cli, help};
use crate::server::config::HEADINGS;

fn row(flag: &Arg) -> [String; 4] {
    let help = flag.get_help().unwrap().to_string();
    let (meaning, default) = match help.split_once(" [default: ") {
        Some((meaning, default)) => (meaning, default.trim_end_matches(']').to_owned()),
        None => {
            let values = flag.get_default_values().iter().map(|value| value.to_string_lossy());
            (&*help, values.collect())
        }
    };
    let name = flag.get_long().unwrap();
    let value = flag.get_value_names().filter(|_| flag.get_action().takes_values());
    let value = match value.map(|names| names.join(" ")) {
        Some(names) if flag.is_require_equals_set() => format!("[={names}]"),
        Some(names) => format!(" {names}"),
        None => String::new(),
    };
    let choices = flag.get_possible_values().into_iter().filter(|choice| !choice.is_hide_set());
    let choices: Vec<_> = choices.map(|choice| format!("`{}`", choice.get_name())).collect();
    let meaning = match flag.get_action().takes_values() && !flag.is_hide_possible_values_set() {
        true if !choices.is_empty() => format!("{meaning}: {}", choices.join(", ")),
        _ => meaning.to_owned(),
    };
    let variable = flag.get_env().map(|name| format!("`{}`", name.display()));
    [format!("`--{name}{value}`"), variable.unwrap_or_default(), default, meaning]
}

/// The table of a command's flags that `wanted` selects.
fn flags(command: &str, wanted: impl Fn(&Arg) -> bool) -> String {
    let mut tenure = help::grouped(Cli::command());
    tenure.build();
    let flags = tenure.find_subcommand(command).unwrap().get_arguments();
    let flags = flags.filter(|flag| !flag.is_hide_set() && wanted(flag));
    table(["flag", "variable", "default", "meaning"], flags.map(row))
}

#[test]
fn the_page_of_settings_has_those_of_the_code() {
    let is_common = |flag: &Arg| ["help", "version", "output"].contains(&flag.get_id().as_str());
    let node = HEADINGS.iter().map(|&heading| {
        let table = flags("server", |flag| flag.get_help_heading() == Some(heading));
        format!("### {heading}\n\n{table}")
    });
    let node = node.collect::<Vec<_>>().join("\n");
    let client = flags("acquire", |flag| {
        flag.get_id() == "output" || matches!(flag.get_help_heading(), Some("Cluster" | "Access"))
    });
    let run = flags("run", |flag| {
        !flag.is_positional() && flag.get_help_heading().is_none() && !is_common(flag)
    });
    let page = format!(
        "# Settings

## A node

`tenure server` and `tenure doctor` take these settings. A flag overrides its environment variable, which overrides
the TOML file of `--config`. The file's keys are the flag names, such as `data_dir` or `data-dir`. `--id`, `--http`,
`--rpc` and `--data-dir` are required. [Input](input.md) has the syntax of lists, addresses and durations.

Paths in the file are relative to its directory. If that is `/etc/NAME`, the data and the audit log go to
`/var/lib/NAME`, and the socket to `/run/NAME`.

{node}
## The command line

Commands that connect to a cluster take these flags. Operator commands, such as `tenure cluster`, have no `--region`,
and their default deadline is 30 s. They also default to the HTTP ports, 127.0.0.1:7601 to 7603, except for `tenure backup`.
`tenure COMMAND --help` lists each command's other flags.

{client}
## tenure run

[`tenure run`](../use/run.md) also takes these flags.

{run}
## Clients

The settings of the [proxy](../use/proxy.md), the [middleware](../use/middleware.md) and the clients for
[Rust](../use/rust.md), [Python](../../clients/python/README.md), [TypeScript](../../clients/typescript/README.md),
[Java](../use/java.md) and [Go](../use/go.md) are on their pages. They share [their defaults](limits.md#clients).
"
    );
    check_page("settings", &page);
}
