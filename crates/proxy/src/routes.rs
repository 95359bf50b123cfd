//! Finds the route that covers a request (PX2).
//!
//! Servers read paths in many ways. They decode escapes, once or twice, ignore case, empty segments
//! and `;parameters`, take `\` for `/`, and route `/orders.json` like `/orders`. So a path is
//! compared in a form in which all of that has happened. It is forwarded as it came.
//!
//! What `..` or a parameter with an escaped slash removes depends on the order of these steps, and
//! after a leading `//` some servers take the first segment for a host. Both only remove segments.
//! So such a path may mean any route whose segments it has in their order.

use http::Method;
use percent_encoding::percent_decode;
use tenure_client::Invalid;

use crate::problem::Problem;

/// How often a path is decoded. Each server on the way may do it once.
const DECODINGS: usize = 4;

/// The methods and the first segments of the requests that a route covers.
#[derive(Debug)]
pub(crate) struct Pattern {
    methods: Vec<Method>,
    segments: Vec<String>,
}

impl Pattern {
    pub(crate) fn new(methods: &[Method], path: &str) -> Result<Self, Invalid> {
        let read = Path::read(path);
        if !path.starts_with('/')
            || read.is_ambiguous
            || path.contains(['*', '?', '#', '{', ';', ' '])
            || path.contains("/:")
        {
            let reason = format!(
                "{path:?} must be the start of a path, such as /payments: it covers all below it, without wildcards"
            );
            return Err(Invalid::argument("path", reason));
        }
        if methods.is_empty() {
            return Err(Invalid::argument("methods", "must name at least one method"));
        }
        Ok(Self { methods: methods.to_vec(), segments: read.segments })
    }

    /// The path in a form that does not depend on how it was written.
    pub(crate) fn path(&self) -> String {
        format!("/{}", self.segments.join("/"))
    }

    /// Whether a request could not tell the two apart.
    pub(crate) fn collides_with(&self, other: &Self) -> bool {
        self.segments == other.segments
            && self.methods.iter().any(|own| other.method(own).is_some())
    }

    /// The covered method that some server would take this one for.
    pub(crate) fn method(&self, given: &Method) -> Option<&Method> {
        // Frameworks run the handler of GET for HEAD.
        let given = if given == Method::HEAD { &Method::GET } else { given };
        self.methods.iter().find(|own| own.as_str().eq_ignore_ascii_case(given.as_str()))
    }

    fn matches(&self, path: &Path) -> bool {
        let is_like = |given: &String, own: &String| {
            given.strip_prefix(own).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        let mut given = path.segments.iter();
        self.segments.iter().all(|own| match path.is_ambiguous {
            true => given.any(|given| is_like(given, own)),
            false => given.next().is_some_and(|given| is_like(given, own)),
        })
    }
}

struct Path {
    segments: Vec<String>,
    is_ambiguous: bool,
}

impl Path {
    fn read(path: &str) -> Self {
        let mut bytes = path.as_bytes().to_vec();
        for _ in 0..DECODINGS {
            bytes = percent_decode(&bytes).collect();
        }
        let text = String::from_utf8_lossy(&bytes).to_lowercase().replace('\\', "/");
        let is_blank = |character: char| character.is_whitespace() || character.is_control();
        let segments =
            text.split('/').filter_map(|segment| segment.split([';', '?', '#', '\0']).next());
        let segments = segments.map(|segment| segment.trim_matches(is_blank));
        let segments: Vec<_> =
            segments.filter(|segment| !["", "."].contains(segment)).map(str::to_owned).collect();
        let hides_slash =
            text.contains(';') && text.matches('/').count() > path.matches('/').count();
        let is_ambiguous =
            hides_slash || text.starts_with("//") || segments.iter().any(|segment| segment == "..");
        Self { segments, is_ambiguous }
    }
}

/// What belongs to the longest pattern that covers a request. None if it passes through.
pub(crate) fn find<'a, T>(
    routes: &'a [(Pattern, T)],
    method: &Method,
    path: &str,
) -> Result<Option<&'a (Pattern, T)>, Problem> {
    let mut routes =
        routes.iter().filter(|(pattern, _)| pattern.method(method).is_some()).peekable();
    if routes.peek().is_none() {
        return Ok(None);
    }
    let path = Path::read(path);
    let found: Vec<_> = routes.filter(|(pattern, _)| pattern.matches(&path)).collect();
    if path.is_ambiguous && found.len() > 1 {
        return Err(Problem::PathAmbiguous);
    }
    let length =
        |pattern: &Pattern| (pattern.segments.len(), pattern.segments.last().map(String::len));
    Ok(found.into_iter().max_by_key(|(pattern, _)| length(pattern)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(paths: &[&'static str], path: &str) -> Result<Option<&'static str>, Problem> {
        let route = |path: &&'static str| (Pattern::new(&[Method::POST], path).unwrap(), *path);
        let routes: Vec<_> = paths.iter().map(route).collect();
        Ok(find(&routes, &Method::POST, path)?.map(|(_, name)| *name))
    }

    #[test]
    fn no_spelling_of_a_covered_path_passes_through() {
        for path in [
            "/v1/pay",
            "/v1/pay/",
            "/v1/pay/7",
            "/V1/Pay",
            "/v1//pay",
            "//v1/pay",
            "/./v1/./pay",
            "/v1/%70ay",
            "/v1%2Fpay",
            "/v1/%2570ay",
            "/v1\\pay",
            "/v1;a=b/pay;c",
            "/v1/pay.json",
            "/v1/pay%20",
            "/v1/pay%00x",
            "/x/../v1/pay",
            "/x/%2e%2E/v1/pay",
            "/x/..;/v1/pay",
            "/x%2Fy/../v1/pay",
            "/v1/pay/../x",
            "//host/v1/pay",
            "/v1;x%2Fy/pay",
        ] {
            assert_eq!(found(&["/v1/pay"], path), Ok(Some("/v1/pay")), "{path}");
        }
    }

    #[test]
    fn other_paths_pass_through() {
        for path in ["/", "*", "/v1", "/v1/payouts", "/x/v1/pay", "/v1/x/pay", "/a/../b", "/%ff"] {
            assert_eq!(found(&["/v1/pay"], path), Ok(None), "{path}");
        }
    }

    #[test]
    fn the_longest_route_counts_unless_servers_could_disagree() {
        let routes = ["/hooks/a.b", "/", "/hooks/a"];
        assert_eq!(found(&routes, "/hooks/a/1"), Ok(Some("/hooks/a")));
        assert_eq!(found(&routes, "/hooks/a.b"), Ok(Some("/hooks/a.b")));
        assert_eq!(found(&routes, "/hooks/c"), Ok(Some("/")));
        assert_eq!(found(&routes, "/x/../y"), Ok(Some("/")));
        assert_eq!(found(&routes, "/x/../hooks/a"), Err(Problem::PathAmbiguous));
    }

    #[test]
    fn a_route_is_no_template() {
        for path in ["pay", "", "/pay/*", "/pay/{id}", "/pay/:id", "/pay?a=1", "/a/../b"] {
            assert!(Pattern::new(&[Method::POST], path).is_err(), "{path}");
        }
    }
}
