//! The URL of a probe, and where a redirect leads from there. No redirect changes the IP address.

use std::fmt;
use std::net::SocketAddr;

use http::Uri;
use http::uri::Authority;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// What the path of a probe can contain, but a request cannot.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`');

#[derive(Debug, Clone)]
pub(super) struct ProbeUrl {
    pub(super) address: SocketAddr,
    /// The `Host` header of the spec. It replaces the address in the request, but not for the connection.
    pub(super) host: Option<Authority>,
    has_tls: bool,
    /// The path and the query.
    target: String,
}

impl ProbeUrl {
    /// Like the kubelet, this takes only the path and the query if `path` is a whole URL.
    pub(super) fn new(address: SocketAddr, has_tls: bool, path: &str) -> Self {
        let root = Self { address, host: None, has_tls, target: "/".to_owned() };
        let path = escape(path);
        let target = root.as_whole_url(&path).map_or(path, |url| target_of(&url));
        Self { target: format!("/{}", target.strip_prefix('/').unwrap_or(&target)), ..root }
    }

    /// Resolves the `Location` of a redirect (RFC 3986, section 5.2). Returns `None` if it names another host.
    pub(super) fn follow(&self, location: &str) -> Option<Self> {
        let location = escape(location);
        if let Some(url) = self.as_whole_url(&location) {
            let (ip, has_tls) = (self.address.ip(), url.scheme_str() == Some("https"));
            let address = SocketAddr::new(ip, url.port_u16().unwrap_or(if has_tls { 443 } else { 80 }));
            let is_same_host = url.host()?.trim_matches(['[', ']']).parse() == Ok(ip);
            return is_same_host.then(|| Self { address, host: None, has_tls, target: target_of(&url) });
        }
        let ((old_path, _), (path, query)) = (split_query(&self.target), split_query(&location));
        let path = match path.chars().next() {
            None => old_path.to_owned(),
            Some('/') => path.to_owned(),
            Some(_) => format!("{}/{path}", old_path.rsplit_once('/')?.0),
        };
        Some(Self { target: without_dot_segments(&path) + query, ..self.clone() })
    }

    /// Parses a reference that names a host.
    fn as_whole_url(&self, reference: &str) -> Option<Uri> {
        let scheme = if reference.starts_with("//") { self.scheme() } else { "" };
        format!("{scheme}{reference}").parse().ok().filter(|url: &Uri| url.scheme().is_some())
    }

    fn scheme(&self) -> &'static str {
        if self.has_tls { "https:" } else { "http:" }
    }
}

impl fmt::Display for ProbeUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = self.host.as_ref().map_or_else(|| self.address.to_string(), Authority::to_string);
        write!(f, "{}//{host}{}", self.scheme(), self.target)
    }
}

/// Also removes the fragment.
fn escape(reference: &str) -> String {
    utf8_percent_encode(reference.split('#').next().unwrap_or_default(), ESCAPED).to_string()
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
        ProbeUrl::new("[::1]:81".parse().unwrap(), false, path)
    }

    #[test]
    fn no_path_names_another_host() {
        for (path, target) in [
            ("", "/"),
            ("ready?full=1#top", "/ready?full=1"),
            ("/a b/ä%20", "/a%20b/%C3%A4%20"),
            ("/\r\nX: y", "/%0D%0AX:%20y"),
            ("@other.example", "/@other.example"),
            ("//other.example/ready", "/ready"),
            ("https://other.example?a", "/?a"),
        ] {
            assert_eq!(url(path).to_string(), format!("http://[::1]:81{target}"));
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
            let next = url("/a/b?old").follow(location).map(|next| next.to_string());
            assert_eq!(next.as_deref(), expected, "{location}");
        }
    }
}
