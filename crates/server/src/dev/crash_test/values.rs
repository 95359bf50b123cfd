//! The values of the placeholders, and how they enter a text, a URL and a shell command.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use uuid::Uuid;

/// The variable through which a command gets `{before}`, so that its shell never parses that text.
pub(super) const BEFORE_VARIABLE: &str = "CRASH_TEST_BEFORE";
const KEY: &str = "{key}";
const NUMBER: &str = "{number}";
const BEFORE: &str = "{before}";
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The values for one key.
#[derive(Debug, Clone)]
pub(super) struct Values {
    pub(super) key: Uuid,
    number: String,
    attempt: String,
    port: String,
    pub(super) before: String,
}

impl Values {
    pub(super) fn fresh(port: u16) -> Self {
        Self {
            key: Uuid::new_v4(),
            number: rand::random_range(100_000_000..1_000_000_000).to_string(),
            attempt: Uuid::new_v4().to_string(),
            port: port.to_string(),
            before: String::new(),
        }
    }

    /// The same values with a new `{attempt}`.
    pub(super) fn next_attempt(&self) -> Self {
        Self { attempt: Uuid::new_v4().to_string(), ..self.clone() }
    }

    /// Whether the key or the number is in these bytes. Drivers also send a UUID without its dashes,
    /// or in binary.
    pub(super) fn occur_in(&self, bytes: &[u8]) -> bool {
        let texts = [self.key.to_string(), self.key.simple().to_string(), self.number.clone()];
        let mut forms = texts.iter().map(String::as_bytes).chain([self.key.as_bytes().as_slice()]);
        forms.any(|form| memchr::memmem::find(bytes, form).is_some())
    }

    /// Puts placeholders in place of the key and the number.
    pub(super) fn blank(&self, name: &str) -> String {
        name.replace(&self.key.to_string(), KEY).replace(&self.number, NUMBER)
    }

    /// Undoes [`Values::blank`].
    pub(super) fn unblank(&self, name: &str) -> String {
        name.replace(KEY, &self.key.to_string()).replace(NUMBER, &self.number)
    }

    /// Fills a header or a body. `{before}` comes last, so that placeholders in it stay text.
    pub(super) fn text(&self, template: &str) -> String {
        self.own(template).replace(BEFORE, &self.before)
    }

    pub(super) fn url(&self, template: &str) -> String {
        self.own(template).replace(BEFORE, &utf8_percent_encode(&self.before, RESERVED).to_string())
    }

    /// Fills a shell command, which must run with [`BEFORE_VARIABLE`] set.
    pub(super) fn command(&self, template: &str) -> String {
        let template = self.own(template);
        let mut parts = template.split(BEFORE);
        let mut command = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            command += &match open_quote(&command) {
                Some('"') => format!("${{{BEFORE_VARIABLE}}}"),
                Some(_) => format!("'\"${BEFORE_VARIABLE}\"'"),
                None => format!("\"${BEFORE_VARIABLE}\""),
            };
            command += part;
        }
        command
    }

    /// Fills in the values that are made here, and need no quoting anywhere.
    fn own(&self, template: &str) -> String {
        self.unblank(template).replace("{attempt}", &self.attempt).replace("{port}", &self.port)
    }
}

/// Whether a name from [`Values::blank`] had the key or the number.
pub(super) fn has_placeholder(name: &str) -> bool {
    name.contains(KEY) || name.contains(NUMBER)
}

/// The quote that is open at the end of this part of a shell command.
fn open_quote(command: &str) -> Option<char> {
    let (mut open, mut chars) = (Vec::new(), command.chars().peekable());
    while let Some(next) = chars.next() {
        match (open.last(), next) {
            (Some('\''), '\'') | (Some('"'), '"') | (Some('('), ')') => drop(open.pop()),
            (Some('\''), _) => {}
            (_, '\\') => drop(chars.next()),
            (_, '$') => open.extend(chars.next_if_eq(&'(')),
            (None | Some('('), '\'' | '"' | '(') => open.push(next),
            _ => {}
        }
    }
    open.pop().filter(|quote| *quote != '(')
}

#[cfg(test)]
mod tests {
    use super::*;

    const AWKWARD: &str = r#"a  'b' "c" $(echo d) `echo e` * {key} \"#;

    fn awkward() -> Values {
        Values { before: AWKWARD.to_owned(), ..Values::fresh(80) }
    }

    #[test]
    fn before_stays_text_however_a_command_quotes_it() {
        for word in [
            "={before}=",
            "'={before}='",
            r#""={before}=""#,
            r#""=$(printf %s {before})=""#,
            r#""=$(printf %s '{before}')=""#,
        ] {
            let command =
                awkward().command(&format!(r#": "it's" \" {{before}}; printf %s {word}"#));
            let mut shell = std::process::Command::new("sh");
            let output = shell.args(["-c", &command]).env(BEFORE_VARIABLE, AWKWARD).output();
            assert_eq!(output.unwrap().stdout, format!("={AWKWARD}=").as_bytes(), "{command}");
        }
    }

    #[test]
    fn before_stays_text_in_a_body_and_a_url() {
        assert_eq!(awkward().text(r#"{"a": {before}}"#), format!(r#"{{"a": {AWKWARD}}}"#));
        let values = Values { before: "@a/b?c&d".to_owned(), ..Values::fresh(80) };
        assert_eq!(values.url("http://h:{port}/{before}"), "http://h:80/%40a%2Fb%3Fc%26d");
    }

    #[test]
    fn a_retry_changes_only_the_attempt() {
        let (first, other) = (Values::fresh(80), Values::fresh(80));
        let retry = first.next_attempt();
        assert_eq!(first.text("{key} {number}"), retry.text("{key} {number}"));
        assert_ne!(first.text("{attempt}"), retry.text("{attempt}"));
        assert_eq!(first.blank(&first.text("a/{key}/{number}")), "a/{key}/{number}");
        assert!(first.occur_in(first.text("id={key};").replace('-', "").as_bytes()));
        assert!(first.occur_in(&[b"B", &first.key.as_bytes()[..]].concat()));
        assert!(!first.occur_in(other.text("{key} {number}").as_bytes()));
    }
}
