//! The paths that a layer leaves alone.

use tenure_state_machine::Invalid;

/// A whole path, in which `*` matches any characters, including `/`.
#[derive(Debug)]
pub(crate) struct Pattern(pub(crate) String);

impl Pattern {
    /// Refuses a pattern that can match no path, because its route would be deduplicated silently.
    pub(crate) fn check(&self) -> Result<(), Invalid> {
        if self.0.starts_with(['/', '*']) && !self.0.contains('?') {
            return Ok(());
        }
        let reason = format!("{:?} must be a path without a query, such as /auth/*", self.0);
        Err(Invalid::argument("exclude", reason))
    }

    pub(crate) fn matches(&self, path: &str) -> bool {
        let mut literals = self.0.split('*');
        let Some(rest) = literals.next().and_then(|first| path.strip_prefix(first)) else {
            return false;
        };
        let Some(last) = literals.next_back() else { return rest.is_empty() };
        let rest = literals.try_fold(rest, |rest, literal| Some(rest.split_once(literal)?.1));
        rest.is_some_and(|rest| rest.ends_with(last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_the_whole_path() {
        for (pattern, path, expected) in [
            ("/login", "/login", true),
            ("/login", "/login/", false),
            ("/login", "/v1/login", false),
            ("/auth/*", "/auth/", true),
            ("/auth/*", "/auth/token/refresh", true),
            ("/auth/*", "/authors", false),
            ("/users/*/tokens/*", "/users/7/tokens/new", true),
            ("/users/*/tokens", "/users/7/tokens/new", false),
            ("/a*a", "/a", false),
            ("*/login", "/v1/login", true),
        ] {
            assert_eq!(Pattern(pattern.into()).matches(path), expected, "{pattern} {path}");
        }
    }

    #[test]
    fn a_pattern_that_can_match_nothing_is_refused() {
        for pattern in ["", "login", "https://example.org/login", "/login?next=*"] {
            assert!(Pattern(pattern.into()).check().is_err(), "{pattern}");
        }
    }
}
