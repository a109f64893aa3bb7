//! The URL of a probe, and where a redirect leads from there. No redirect changes the IP address.

use std::net::SocketAddr;

use http::Uri;
use http::uri::Authority;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

use crate::pod::status::ContainerProbe;

/// What Go's `url.Parse` does not accept in a path that is escaped already.
const INVALID_IN_PATH: &str = " \"<>\\^`{|}";
/// What Go does not escape in any other path, beside letters and digits.
const KEPT_IN_PATH: &[u8] = b"-_.~$&+,/:;=@";
/// Go sends a query as it is, but a `Uri` cannot have these. It cannot have a space either, and that probe is discarded.
const IN_QUERY: &AsciiSet = &CONTROLS.add(b'"').add(b'<').add(b'>');

#[derive(Debug, Clone)]
pub(super) struct ProbeUrl {
    pub(super) address: SocketAddr,
    /// The IP address as text, or `localhost`.
    pub(super) name: String,
    /// The `Host` header of the spec. It replaces the address in the request, but not for the connection.
    pub(super) host: Option<Authority>,
    scheme: String,
    /// The path and the query.
    target: String,
}

impl ProbeUrl {
    /// Like the kubelet, this takes only the path and the query if `path` is a whole URL.
    pub(super) fn new(probe: &ContainerProbe, has_tls: bool, path: &str) -> Self {
        let scheme = if has_tls { "https" } else { "http" }.to_owned();
        let name = if probe.is_localhost { "localhost".to_owned() } else { probe.address.ip().to_string() };
        // The kubelet takes a text that Go cannot parse as the path alone.
        let path = escape(path).unwrap_or_else(|| escape_path(path.bytes()));
        let target = as_whole_url(&scheme, &path).map_or(path, |url| target_of(&url));
        let target = format!("/{}", target.strip_prefix('/').unwrap_or(&target));
        Self { address: probe.address, name, host: None, scheme, target }
    }

    /// Resolves the `Location` of a redirect (RFC 3986, section 5.2). Returns `None` if it names another host.
    pub(super) fn follow(&self, location: &str) -> Option<Self> {
        let location = escape(location)?;
        if let Some(url) = as_whole_url(&self.scheme, &location) {
            let (scheme, name) = (url.scheme_str()?.to_owned(), url.host()?.replace(['[', ']'], ""));
            let port = url.port_u16().unwrap_or(if scheme == "https" { 443 } else { 80 });
            let (address, target) = (SocketAddr::new(self.address.ip(), port), target_of(&url));
            return (name == self.name).then_some(Self { address, name, host: None, scheme, target });
        }
        let ((old_path, _), (path, query)) = (split_query(&self.target), split_query(&location));
        let path = match path.chars().next() {
            None => old_path.to_owned(),
            Some('/') => path.to_owned(),
            Some(_) => format!("{}/{path}", old_path.rsplit_once('/')?.0),
        };
        Some(Self { target: without_dot_segments(&path) + query, ..self.clone() })
    }

    pub(super) fn text(&self) -> String {
        let name = if self.address.is_ipv6() { format!("[{}]", self.name) } else { self.name.clone() };
        let host = self.host.as_ref().map_or(format!("{name}:{}", self.address.port()), Authority::to_string);
        format!("{}://{host}{}", self.scheme, self.target)
    }
}

/// Parses a reference that names a host.
fn as_whole_url(scheme: &str, reference: &str) -> Option<Uri> {
    let url = if reference.starts_with("//") { &format!("{scheme}:{reference}") } else { reference };
    url.parse().ok().filter(|url: &Uri| url.scheme().is_some())
}

/// Escapes a reference as Go does, and removes its fragment. `None` if Go cannot parse it.
fn escape(reference: &str) -> Option<String> {
    let (path, query) = split_query(reference.split('#').next().unwrap_or_default());
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if reference.contains(|it: char| it.is_ascii_control()) || !path.split('%').skip(1).all(is_escape) {
        return None;
    }
    let is_escaped = path.is_ascii() && !path.contains(|it| INVALID_IN_PATH.contains(it));
    let path = if is_escaped { path.to_owned() } else { escape_path(percent_decode_str(path)) };
    Some(format!("{path}{}", utf8_percent_encode(query, IN_QUERY)))
}

fn escape_path(path: impl Iterator<Item = u8>) -> String {
    let is_kept = |byte: u8| byte.is_ascii_alphanumeric() || KEPT_IN_PATH.contains(&byte);
    path.map(|byte| if is_kept(byte) { char::from(byte).into() } else { format!("%{byte:02X}") }).collect()
}

fn target_of(url: &Uri) -> String {
    url.query().map_or_else(|| url.path().to_owned(), |query| format!("{}?{query}", url.path()))
}

fn split_query(target: &str) -> (&str, &str) {
    target.split_at(target.find('?').unwrap_or(target.len()))
}

fn without_dot_segments(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => _ = segments.pop(),
            _ => segments.push(segment),
        }
    }
    segments.extend((path.ends_with("/.") || path.ends_with("/..")).then_some(""));
    format!("/{}", segments.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(path: &str) -> ProbeUrl {
        ProbeUrl::new(&super::super::tests::probe("[::1]:81".parse().unwrap(), &[]), false, path)
    }

    #[test]
    fn path_is_escaped_as_by_go_and_names_no_other_host() {
        for (path, target) in [
            ("", "/"),
            ("ready?full=1#top", "/ready?full=1"),
            ("/a b/ä%20", "/a%20b/%C3%A4%20"),
            ("/\r\nX: y", "/%0D%0AX:%20y"),
            ("/a%2Fb/(c)[0]*", "/a%2Fb/(c)[0]*"),
            ("/a%2Fb/(c)|{d}?e={f}|g", "/a/b/%28c%29%7C%7Bd%7D?e={f}|g"),
            ("/100%?a#b", "/100%25%3Fa%23b"),
            ("@other.example", "/@other.example"),
            ("//other.example/ready", "/ready"),
            ("https://other.example?a", "/?a"),
        ] {
            assert_eq!(url(path).text(), format!("http://[::1]:81{target}"));
        }
    }

    #[test]
    fn redirect_is_followed_only_on_the_same_host() {
        for (location, expected) in [
            ("/login?to=/a/../b", Some("http://[::1]:81/login?to=/a/../b")),
            ("./c", Some("http://[::1]:81/a/c")),
            ("../../c/.", Some("http://[::1]:81/c/")),
            ("?new", Some("http://[::1]:81/a/b?new")),
            ("https://[::1]", Some("https://[::1]:443/")),
            ("//[::1]:82/c", Some("http://[::1]:82/c")),
            ("//other.example/c", None),
            ("http://127.0.0.1:81/", None),
            ("http://localhost:81/", None),
        ] {
            let next = url("/a/b?old").follow(location).map(|next| next.text());
            assert_eq!(next.as_deref(), expected, "{location}");
        }
    }
}
