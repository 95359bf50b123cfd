//! Characters that look harmless, but break a TOML file.

use std::ops::Range;

use toml_parser::Source;
use toml_parser::lexer::{Token, TokenKind};

/// What a web page or a word processor puts in place of spaces and quotes, and the remedy.
const PASTED: [(&[char], &str, &str); 4] = [
    (&['\u{a0}', '\u{2007}', '\u{202f}'], "a no-break space", "replace it with a space"),
    (
        &['\u{2002}', '\u{2003}', '\u{2009}', '\u{3000}'],
        "a typographic space",
        "replace it with a space",
    ),
    (&['\u{200b}', '\u{2060}', '\u{feff}'], "an invisible character", "delete it"),
    (
        &['\u{2018}', '\u{2019}', '\u{201c}', '\u{201d}'],
        "a curly quote",
        "replace it with a straight quote",
    ),
];

/// Adds such a character to the parser's `reason` for the error at `span`, if it can be the cause.
///
/// Outside strings and comments, the character is always a mistake. In a string, it may be meant, so
/// it is named only if the error is at that string, and without a remedy.
pub(super) fn explain(text: &str, span: Option<Range<usize>>, reason: &str) -> Option<String> {
    let span = span?;
    let start = text.get(..span.start)?.rfind('\n').map_or(0, |newline| newline + 1);
    let line = text.get(start..)?.lines().next()?;
    let mut tokens = Source::new(text).lex().peekable();
    let mut in_string = None;
    for (column, (offset, found)) in (1_usize..).zip(line.char_indices()) {
        let Some((_, name, remedy)) = PASTED.iter().find(|(all, ..)| all.contains(&found)) else {
            continue;
        };
        while tokens.next_if(|token| token.span().end() <= start + offset).is_some() {}
        let token = tokens.peek()?;
        let finding = format!("column {column} has {name} (U+{:04X})", u32::from(found));
        match token.kind() {
            TokenKind::Atom => return Some(format!("{finding}: {remedy} ({reason})")),
            TokenKind::Comment => break,
            _ if touches(token, &span) => in_string = in_string.or(Some(finding)),
            _ => {}
        }
    }
    in_string.map(|finding| format!("{reason}; {finding}"))
}

/// The error of an unclosed string is just after its token.
fn touches(token: &Token, span: &Range<usize>) -> bool {
    token.span().start() <= span.end && span.start <= token.span().end()
}
