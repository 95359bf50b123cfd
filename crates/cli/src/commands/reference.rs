//! Writes the manual's pages of settings, limits and errors from the code, and fails if one is
//! stale. After a change, run these tests with `UPDATE_GOLDENFILES=1`.

mod errors;
mod limits;
mod settings;

use std::io::Write as _;

/// A table in Markdown.
fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let line = |cells: [String; N]| {
        format!("| {} |\n", cells.map(|cell| cell.replace('|', "\\|")).join(" | "))
    };
    let rows: String = rows.into_iter().map(line).collect();
    format!("{}|{}\n{rows}", line(head.map(str::to_owned)), "---|".repeat(N))
}

fn check_page(name: &str, text: &str) {
    let mut mint = goldenfile::Mint::new("../../docs/reference");
    let mut page = mint.new_goldenfile(format!("{name}.md")).unwrap();
    let source = format!("crates/cli/src/commands/reference/{name}.rs");
    write!(page, "<!-- Written by the test in {source}. -->\n\n{text}").unwrap();
}
