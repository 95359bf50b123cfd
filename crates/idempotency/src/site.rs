//! Where a request has run. This is stored with its response, because the names and fingerprints of
//! records never change.

use http::header::HOST;
use http::request::Parts;

use crate::fingerprint;

/// The names of the stored lines. A replay omits them.
pub(crate) const HOST_LINE: &str = "tenure-host";
pub(crate) const PATH_LINE: &str = "tenure-path";
/// With this length, a line fits into the bytes that the stored header fields leave free.
const LONGEST: usize = 200;

/// Among the extensions of a request: the normalized path of a webhook's delivery, which is not part
/// of its fingerprint. It is public only for the proxy.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct DeliveryPath(pub String);

/// The host name and the path of a request. A missing part matches every other.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Site {
    pub(crate) host: Option<String>,
    pub(crate) path: Option<String>,
}

impl Site {
    pub(crate) fn of(request: &Parts) -> Self {
        let path = request.extensions.get().map(|DeliveryPath(path)| {
            let fits = path.len() <= LONGEST && path.bytes().all(|byte| byte.is_ascii_graphic());
            if fits { path.clone() } else { fingerprint::of_principal(path) }
        });
        Self { host: host_name(request), path }
    }

    /// The lines that follow the stored header fields.
    pub(crate) fn lines(&self) -> String {
        let line = |name, value: &Option<String>| Some(format!("{name}: {}\n", value.as_ref()?));
        [line(PATH_LINE, &self.path), line(HOST_LINE, &self.host)].into_iter().flatten().collect()
    }

    pub(crate) fn in_lines(lines: &str) -> Self {
        let value = |name: &str| {
            let mut lines = lines.lines().rev();
            lines.find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(": ")?.to_owned()))
        };
        Self { host: value(HOST_LINE), path: value(PATH_LINE) }
    }

    pub(crate) fn has_other_host(&self, other: &Self) -> bool {
        matches!((&self.host, &other.host), (Some(own), Some(other)) if own != other)
    }

    pub(crate) fn has_other_path(&self, other: &Self) -> bool {
        matches!((&self.path, &other.path), (Some(own), Some(other)) if own != other)
    }
}

/// `None` for an address, which names an instance rather than a site.
fn host_name(request: &Parts) -> Option<String> {
    let first = |name: &str| {
        let item = request.headers.get(name)?.to_str().ok()?.split(',').next()?.trim();
        Some(item).filter(|item| !item.is_empty())
    };
    let host = first("x-forwarded-host").or_else(|| first(HOST.as_str())).or(request.uri.host())?;
    let name = host.split(':').next()?;
    let mut name = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
    let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        && !name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
        && name != "localhost";
    is_name.then(|| {
        name.truncate(LONGEST);
        name
    })
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    #[test]
    fn a_request_of_http2_has_its_host_name_in_its_target() {
        let (parts, ()) = Request::post("https://A.example:8443/").body(()).unwrap().into_parts();
        assert_eq!(Site::of(&parts).lines(), "tenure-host: a.example\n");
    }

    #[test]
    fn any_path_fits_into_one_short_line() {
        for path in ["/a\ntenure-host: b".to_owned(), "/a".repeat(9000)] {
            let request = Request::post("/").extension(DeliveryPath(path)).body(()).unwrap();
            let site = Site::of(&request.into_parts().0);
            assert!(site.lines().len() < 256);
            assert_eq!(Site::in_lines(&site.lines()), site);
        }
    }
}
