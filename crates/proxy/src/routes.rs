//! Finds the route that covers a request.
//!
//! Servers read paths in many ways. They decode escapes, once or twice, ignore case, empty segments
//! and `;parameters`, take `\` for `/`, and route `/orders.json` like `/orders`. So a path is
//! compared in a form in which all of that has happened. It is forwarded as it came.
//!
//! What `..` or a parameter with an escaped slash removes depends on the order of these steps, and
//! after a leading `//` some servers take the first segment for a host. Both only remove segments.
//! So such a path may mean any route whose segments it has in their order.
//!
//! Two more readings count. PHP and CGI serve `/orders` also as `/index.php/orders`. And a router that
//! splits before it decodes takes `a%2Fb`, or a blank, for the one segment of an `{id}`.
//!
//! The proxy cannot know which reading the upstream uses. So if a signed route wins in any reading,
//! including the path exactly as it came, the request needs that route's signature.

use std::cmp::Reverse;

use http::Method;
use percent_encoding::percent_decode;
use tenure_client::Invalid;

use crate::problem::Problem;

/// How often a path is decoded. Each server on the way may do it once.
const DECODINGS: usize = 4;
/// A segment with one of these endings may be a front controller.
const SCRIPTS: [&str; 4] = [".php", ".cgi", ".fcgi", ".wsgi"];

/// What a route asks of its requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Keyed,
    Signed,
    /// Nothing: they pass through, but only as the route is spelled.
    Exception,
}

/// The methods and the first segments of the requests that a route covers.
#[derive(Debug)]
pub(crate) struct Pattern {
    methods: Vec<Method>,
    segments: Vec<String>,
    /// The segments as they are configured.
    written: Vec<String>,
    kind: Kind,
}

fn is_placeholder(segment: &str) -> bool {
    let name = segment.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
    name.is_some_and(|name| {
        !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "_-".contains(c))
    })
}

fn is_script(segment: &str) -> bool {
    SCRIPTS.iter().any(|ending| segment.ends_with(ending))
}

fn raw_segments(path: &str) -> impl Iterator<Item = &str> {
    path.split_terminator('/').skip(1)
}

impl Pattern {
    pub(crate) fn new(methods: &[Method], path: &str, kind: Kind) -> Result<Self, Invalid> {
        let read = Path::read(path);
        if !path.starts_with('/')
            || read.is_ambiguous
            || path.contains(['*', '?', '#', ';', ' '])
            || path.contains("/:")
            || raw_segments(path).any(|segment| segment.contains('{') && !is_placeholder(segment))
        {
            let reason = format!(
                "{path:?} must be a path prefix, such as /payments or /orders/{{id}}/pay: it \
                 matches everything below it, and supports no other wildcards"
            );
            return Err(Invalid::argument("path", reason));
        }
        if methods.is_empty() {
            return Err(Invalid::argument("methods", "must name at least one method"));
        }
        let written = raw_segments(path).map(str::to_owned).collect();
        Ok(Self { methods: methods.to_vec(), segments: read.segments, written, kind })
    }

    pub(crate) fn has_placeholder(&self) -> bool {
        self.literals().any(|literal| literal.is_none())
    }

    /// The pattern's segments, with `None` for a placeholder.
    fn literals(&self) -> impl Iterator<Item = Option<&str>> {
        self.segments.iter().map(|own| Some(own.as_str()).filter(|own| !is_placeholder(own)))
    }

    fn without_scripts(&self) -> impl Iterator<Item = Option<&str>> {
        self.literals().filter(|literal| !literal.is_some_and(is_script))
    }

    /// The greatest wins in one reading: the longest, and then the one whose literals come first.
    fn rank(&self) -> impl Ord + use<> {
        let literals: Vec<_> = self.literals().map(|literal| literal.is_some()).collect();
        (literals.len(), literals, self.segments.last().map(String::len))
    }

    /// Ranks the winners of different readings, of which some have dropped a script.
    fn rank_without_scripts(&self) -> impl Ord + use<> {
        let literals: Vec<_> = self.without_scripts().map(|literal| literal.is_some()).collect();
        (literals.len(), literals, self.rank())
    }

    /// Whether the pattern covers only what `wider` covers, too.
    fn is_within(&self, wider: &Self) -> bool {
        let mut own = self.without_scripts();
        wider
            .without_scripts()
            .all(|wide| own.next().is_some_and(|own| wide.is_none() || own == wide))
    }

    /// The path in a form that does not depend on how it was written.
    pub(crate) fn path(&self) -> String {
        format!("/{}", self.segments.join("/"))
    }

    /// Whether a request could not tell the two apart.
    pub(crate) fn collides_with(&self, other: &Self) -> bool {
        self.literals().eq(other.literals())
            && self.methods.iter().any(|own| other.method(own).is_some())
    }

    /// The covered method that some server would take this one for.
    pub(crate) fn method(&self, given: &Method) -> Option<&Method> {
        // Frameworks run the handler of GET for HEAD.
        let given = if given == Method::HEAD { &Method::GET } else { given };
        self.methods.iter().find(|own| own.as_str().eq_ignore_ascii_case(given.as_str()))
    }

    fn matches(&self, segments: &[String], is_ambiguous: bool) -> bool {
        let is_like = |given: &String, own: &str| {
            given.strip_prefix(own).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        let mut given = segments.iter();
        self.literals().all(|own| match is_ambiguous {
            true => own.is_none_or(|own| given.any(|given| is_like(given, own))),
            false => given.next().is_some_and(|given| own.is_none_or(|own| is_like(given, own))),
        })
    }

    /// Whether a router that normalizes nothing matches it.
    fn matches_exactly(&self, raw: &str) -> bool {
        // Clients must escape what is not ASCII.
        let is_escaped = |given: &str, own: &str| {
            !own.is_ascii() && percent_decode(given.as_bytes()).eq(own.bytes())
        };
        let mut given = raw_segments(raw);
        self.written.iter().all(|own| {
            given
                .next()
                .is_some_and(|given| given == own || is_placeholder(own) || is_escaped(given, own))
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

    /// The segments that different servers may see. `splits_first` only matters for placeholders.
    fn readings(&self, raw: &str, splits_first: bool) -> Vec<Vec<String>> {
        let mut readings = vec![self.segments.clone()];
        if splits_first {
            let decoded = |segment| Self::read(segment).segments.join("/");
            readings.push(raw_segments(raw).map(decoded).collect());
            readings.push(raw_segments(raw).filter(|one| !one.is_empty()).map(decoded).collect());
        }
        readings
    }
}

/// The segments before and after the first script.
fn around_script(segments: &[String]) -> Option<(&[String], &[String])> {
    let mut parts = segments.splitn(2, |segment| is_script(segment));
    parts.next().zip(parts.next())
}

type Entry<T> = (Pattern, T);

/// The route that handles a request, followed by other signed routes whose signatures it needs, too.
/// Empty if no route covers it.
pub(crate) fn find<'a, T>(
    routes: &'a [Entry<T>],
    method: &Method,
    path: &str,
) -> Result<Vec<&'a Entry<T>>, Problem> {
    let mut routes: Vec<_> =
        routes.iter().filter(|(pattern, _)| pattern.method(method).is_some()).collect();
    if routes.is_empty() {
        return Ok(routes);
    }
    let (raw, path) = (path, Path::read(path));
    routes.retain(|(pattern, _)| {
        pattern.kind != Kind::Exception || (!path.is_ambiguous && pattern.matches_exactly(raw))
    });
    if path.is_ambiguous {
        routes.retain(|(pattern, _)| pattern.matches(&path.segments, true));
        return if routes.len() > 1 { Err(Problem::PathAmbiguous) } else { Ok(routes) };
    }
    let winner = |matches: &dyn Fn(&Pattern) -> bool| {
        let found = routes.iter().copied().filter(|(pattern, _)| matches(pattern));
        found.max_by_key(|(pattern, _)| pattern.rank())
    };
    let best = |segments: &[String]| winner(&|pattern| pattern.matches(segments, false));
    let is_root = |(pattern, _): &&Entry<T>| pattern.segments.is_empty();
    let readings = path.readings(raw, routes.iter().any(|(pattern, _)| pattern.has_placeholder()));
    let scripts = || readings.iter().filter_map(|segments| around_script(segments));
    let direct: Vec<_> = readings.iter().filter_map(|segments| best(segments)).collect();
    let mut found = direct.clone();
    found.extend(scripts().filter_map(|(before, after)| best(&[before, after].concat())));
    // The front controller may be in a folder that its routes do not name: /public/index.php/orders.
    let in_folder = scripts().filter_map(|(_, after)| best(after)).filter(|route| !is_root(route));

    let exact = winner(&|pattern| pattern.matches_exactly(raw));
    let mut signed: Vec<_> = found.iter().copied().chain(in_folder.clone()).chain(exact).collect();
    signed.retain(|(pattern, _)| pattern.kind == Kind::Signed);
    if !signed.is_empty() {
        signed.sort_by_key(|(pattern, _)| Reverse(pattern.rank_without_scripts()));
        signed.dedup_by(|one, other| std::ptr::eq(*one, *other));
        return Ok(signed);
    }
    if found.iter().all(is_root) {
        found.extend(in_folder);
    }
    // A script is only a guess, which must not make a covered path ambiguous.
    let is_covered = |route: &Option<&Entry<T>>| {
        route.is_some_and(|(pattern, _)| pattern.kind != Kind::Exception)
    };
    let chosen = narrowest(found).or_else(|| narrowest(direct).filter(is_covered));
    Ok(Vec::from_iter(chosen.ok_or(Problem::PathAmbiguous)?))
}

/// As [`find`], for a request that can carry an event. If a delivery to its path needs a signature, so
/// does the request, whatever its method, unless a route within the signed one covers that method.
pub(crate) fn find_guarded<'a, T>(
    routes: &'a [Entry<T>],
    method: &Method,
    path: &str,
) -> Result<Vec<&'a Entry<T>>, Problem> {
    let found = find(routes, method, path)?;
    let mut guards = Vec::new();
    for route @ (signed, _) in routes.iter().filter(|(pattern, _)| pattern.kind == Kind::Signed) {
        let is_decided = signed.method(method).is_some()
            || found.first().is_some_and(|(own, _)| own.is_within(signed));
        let Some(delivery) = signed.methods.first().filter(|_| !is_decided) else { continue };
        match find(routes, delivery, path) {
            Ok(winners) => guards.extend(winners.into_iter().find(|it| std::ptr::eq(*it, route))),
            Err(problem) if signed.matches(&Path::read(path).segments, true) => {
                return Err(problem);
            }
            Err(_) => {}
        }
    }
    Ok(if guards.is_empty() { found } else { guards })
}

/// A path in a form that does not depend on how it was written.
pub(crate) fn normalized(path: &str) -> String {
    format!("/{}", Path::read(path).segments.join("/"))
}

/// The route that lies within all the others, if there are any routes. `None` if they disagree.
fn narrowest<T>(mut routes: Vec<&Entry<T>>) -> Option<Option<&Entry<T>>> {
    routes.sort_by_key(|(pattern, _)| pattern.rank_without_scripts());
    let Some(chosen) = routes.pop() else { return Some(None) };
    routes.iter().all(|(other, _)| chosen.0.is_within(other)).then_some(Some(chosen))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A route that begins with `!` passes through, and one with `$` is signed.
    fn all_found(paths: &[&'static str], path: &str) -> Result<Vec<&'static str>, Problem> {
        let route = |name: &&'static str| {
            let (kind, path) = match name.split_at(1) {
                ("!", path) => (Kind::Exception, path),
                ("$", path) => (Kind::Signed, path),
                _ => (Kind::Keyed, *name),
            };
            (Pattern::new(&[Method::POST], path, kind).unwrap(), *name)
        };
        let routes: Vec<_> = paths.iter().map(route).collect();
        Ok(find(&routes, &Method::POST, path)?.iter().map(|(_, name)| *name).collect())
    }

    fn found(paths: &[&'static str], path: &str) -> Result<Option<&'static str>, Problem> {
        Ok(all_found(paths, path)?.first().copied())
    }

    #[test]
    fn a_signed_route_that_wins_in_any_reading_counts() {
        for (routes, path, expected) in [
            (["$/webhook.php", "/orders"], "/webhook.php/orders/paid", &["$/webhook.php"][..]),
            (["$/webhook.php", "/orders"], "/index.php/orders", &["/orders"]),
            (["$/webhook.php", "/{any}"], "/webhook.php", &["$/webhook.php"]),
            (["$/hooks", "/index.php"], "/index.php/hooks", &["$/hooks"]),
            (["$/hooks", "/public"], "/public/index.php/hooks", &["$/hooks"]),
            (["$/hooks", "/hooks/{id}/pay"], "/hooks/a%2Fb/pay", &["$/hooks"]),
            (["$/hooks", "/hooks/admin"], "/hooks/Admin", &["$/hooks"]),
            (["$/hooks", "/hooks/admin"], "/hooks/admin/1", &["/hooks/admin"]),
            (["$/", "/caf\u{e9}"], "/caf%C3%A9/a.php", &["/caf\u{e9}"]),
            (["$/a.php", "$/b"], "/a.php/b", &["$/b", "$/a.php"]),
            (["$/", "$/b"], "/b", &["$/b"]),
        ] {
            assert_eq!(all_found(&routes, path).unwrap(), expected, "{routes:?} {path}");
        }
    }

    #[test]
    fn a_signed_route_guards_the_methods_that_it_does_not_deduplicate() {
        let route =
            |method: Method, path, kind| (Pattern::new(&[method], path, kind).unwrap(), path);
        let routes = [
            route(Method::DELETE, "/", Kind::Keyed),
            route(Method::POST, "/hooks", Kind::Signed),
            route(Method::POST, "/hooks/admin", Kind::Keyed),
            route(Method::DELETE, "/hooks/own", Kind::Exception),
        ];
        for (path, expected) in [
            ("/hooks/1", "/hooks"),
            ("/index.php/hooks", "/hooks"),
            ("/x/../hooks", "/hooks"),
            ("/hooks/Admin", "/hooks"),
            ("/hooks/admin", "/"),
            ("/hooks/own", "/hooks/own"),
            ("/orders", "/"),
        ] {
            assert_eq!(
                find_guarded(&routes, &Method::DELETE, path).unwrap()[0].1,
                expected,
                "{path}"
            );
        }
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
            "/index.php/v1/pay",
            "/v1/App_dev.PHP/pay",
            "/public/index%2Ephp/v1/pay",
            "/dispatch.fcgi/v1/pay",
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
    fn a_front_controller_hides_no_route() {
        let routes = ["/", "/index.php", "/hooks", "/pay", "/index.php/pay"];
        assert_eq!(found(&routes, "/index.php/hooks"), Ok(Some("/hooks")));
        assert_eq!(found(&routes, "/index.php/pay"), Ok(Some("/index.php/pay")));
        assert_eq!(found(&routes, "/index.php/x"), Ok(Some("/index.php")));
        assert_eq!(found(&routes, "/pay/x.php/hooks"), Ok(Some("/pay")));
        assert_eq!(found(&["/api", "/pay"], "/api.php/pay"), Ok(Some("/api")));
        assert_eq!(found(&["!/{a}/{b}", "/pay"], "/api.php/pay"), Err(Problem::PathAmbiguous));
    }

    #[test]
    fn a_placeholder_is_whatever_a_router_takes_for_one_segment() {
        let routes = ["/orders", "/orders/{id}/pay", "/orders/all/{verb}"];
        for id in ["7", "a%2Fb", "/a%2Fb", "%20", "", "a.php", "7;v=1"] {
            assert_eq!(found(&routes, &format!("/orders/{id}/pay")), Ok(Some(routes[1])), "{id}");
        }
        assert_eq!(found(&routes, "/orders/all/pay"), Ok(Some(routes[2])));
        assert_eq!(found(&routes, "/orders/7/8/pay"), Ok(Some("/orders")));
        assert_eq!(found(&["/a/b", "/{x}/{y}/b"], "/a//b"), Err(Problem::PathAmbiguous));
    }

    #[test]
    fn an_exception_takes_only_its_own_spelling() {
        let routes = ["/pay", "!/pay/{id}/dryRun"];
        assert_eq!(found(&routes, "/pay/7/dryRun/"), Ok(Some(routes[1])));
        for path in ["/pay/7/dryrun", "/pay/7/dryRun.x", "/pay/7/dryRun/..", "/pay/7/dryRun%2Fx"] {
            assert_eq!(found(&routes, path), Ok(Some("/pay")), "{path}");
        }
    }

    #[test]
    fn other_wildcards_are_refused() {
        for path in [
            "pay",
            "",
            "/pay/*",
            "/pay/{id}.json",
            "/{}",
            "/{a:.+}",
            "/pay/:id",
            "/pay?a=1",
            "/a/../b",
        ] {
            assert!(Pattern::new(&[Method::POST], path, Kind::Keyed).is_err(), "{path}");
        }
    }
}
