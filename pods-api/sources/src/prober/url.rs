//! The URL of a probe, and where a redirect leads from there. No redirect changes the IP address.

use std::net::SocketAddr;

use http::Uri;
use http::uri::Authority;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use pods_api_core::pod::status::ContainerProbe;

/// What Go's `url.Parse` does not accept in a path that is escaped already.
const INVALID_IN_PATH: &str = " \"<>\\^`{|}";
/// What it does not accept in a host.
const INVALID_IN_HOST: &str = " \t\\^`{|}";
/// What Go does not escape in any other path, beside letters and digits.
const KEPT_IN_PATH: &[u8] = b"-_.~$&+,/:;=@";
/// Go sends a query as it is, but a `Uri` cannot have these. It cannot have a space either, and that probe is
/// discarded.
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

/// Where the `Location` of a redirect leads.
#[derive(Debug)]
pub(super) enum Redirect {
    SameHost(ProbeUrl),
    OtherHost,
    /// Go cannot parse or request it.
    Invalid,
}

impl ProbeUrl {
    /// Like the kubelet, this takes only the path and the query if `path` is a whole URL.
    pub(super) fn new(probe: &ContainerProbe, has_tls: bool, path: &str) -> Self {
        let scheme = if has_tls { "https" } else { "http" }.to_owned();
        let name = if probe.is_localhost { "localhost".to_owned() } else { probe.address.ip().to_string() };
        // The kubelet takes a text that Go cannot parse as the path alone.
        let escaped = escape(path).unwrap_or_else(|| escape_path(path.bytes()));
        let path_and_query = match as_whole_url(&scheme, &escaped) {
            Some(url) => target_of(&url),
            None => escaped,
        };
        let target = format!("/{}", path_and_query.strip_prefix('/').unwrap_or(&path_and_query));
        Self { address: probe.address, name, host: None, scheme, target }
    }

    /// Resolves the `Location` of a redirect (RFC 3986, section 5.2).
    pub(super) fn follow(&self, location: &str) -> Redirect {
        let (scheme, rest) = split_scheme(location);
        let redirect = match (scheme, rest.strip_prefix("//")) {
            (_, Some(rest)) => self.follow_absolute(scheme.unwrap_or(&self.scheme), rest),
            // For example, `mailto:` has no host.
            (Some(_), None) => Some(Redirect::OtherHost),
            (None, None) => self.follow_relative(rest).map(Redirect::SameHost),
        };
        redirect.unwrap_or(Redirect::Invalid)
    }

    /// Resolves a URL with a host. `rest` begins with the authority. Returns `None` if the URL is invalid.
    fn follow_absolute(&self, scheme: &str, rest: &str) -> Option<Redirect> {
        let (authority, target) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let target = escape(target)?;
        let (name, port) = split_authority(authority)?;
        if name != self.name {
            return Some(Redirect::OtherHost);
        }

        let scheme = scheme.to_ascii_lowercase();
        let default_port = match &*scheme {
            "http" => 80,
            "https" => 443,
            _ => return None,
        };
        let port = if port.is_empty() { default_port } else { port.parse().ok()? };
        let (path, query) = split_query(&target);
        Some(Redirect::SameHost(Self {
            address: SocketAddr::new(self.address.ip(), port),
            name: self.name.clone(),
            host: None,
            scheme,
            target: without_dot_segments(path) + query,
        }))
    }

    /// Resolves a reference without a scheme and a host. Returns `None` if it is invalid.
    fn follow_relative(&self, reference: &str) -> Option<Self> {
        // A colon in the first segment would be the end of a scheme (RFC 3986, section 4.2).
        let first_segment = reference.split(['/', '?', '#']).next()?;
        if first_segment.contains(':') {
            return None;
        }

        let escaped = escape(reference)?;
        let (path, query) = split_query(&escaped);
        let (old_path, old_query) = split_query(&self.target);
        // A reference that has only a fragment keeps the query (RFC 3986, section 5.2.2).
        let query = if escaped.is_empty() { old_query } else { query };
        let new_path = if path.is_empty() {
            old_path.to_owned()
        } else if path.starts_with('/') {
            path.to_owned()
        } else {
            let (directory, _) = old_path.rsplit_once('/')?;
            format!("{directory}/{path}")
        };
        Some(Self { target: without_dot_segments(&new_path) + query, ..self.clone() })
    }

    pub(super) fn text(&self) -> String {
        let name = if self.address.is_ipv6() { format!("[{}]", self.name) } else { self.name.clone() };
        let host = match &self.host {
            Some(host) => host.to_string(),
            None => format!("{name}:{}", self.address.port()),
        };
        format!("{}://{host}{}", self.scheme, self.target)
    }
}

fn split_scheme(reference: &str) -> (Option<&str>, &str) {
    let is_scheme = |text: &str| {
        text.starts_with(|first: char| first.is_ascii_alphabetic())
            && text.chars().all(|it| it.is_ascii_alphanumeric() || "+-.".contains(it))
    };
    match reference.split_once(':') {
        Some((scheme, rest)) if is_scheme(scheme) => (Some(scheme), rest),
        _ => (None, reference),
    }
}

/// Returns the host without brackets, and the port, which can be empty. `None` if Go cannot parse them.
fn split_authority(authority: &str) -> Option<(&str, &str)> {
    let address = authority.rsplit('@').next()?;
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) if !address.ends_with(']') => (host, port),
        _ => (address, ""),
    };
    let host = match host.strip_prefix('[') {
        Some(bracketed) => bracketed.strip_suffix(']')?,
        None => host,
    };
    let is_valid =
        !host.contains(|it| INVALID_IN_HOST.contains(it)) && port.bytes().all(|it| it.is_ascii_digit());
    is_valid.then_some((host, port))
}

/// Parses a reference that names a host.
fn as_whole_url(scheme: &str, reference: &str) -> Option<Uri> {
    let url = if reference.starts_with("//") { &format!("{scheme}:{reference}") } else { reference };
    url.parse().ok().filter(|url: &Uri| url.scheme().is_some())
}

/// Escapes a reference as Go does, and removes its fragment. `None` if Go cannot parse it.
fn escape(reference: &str) -> Option<String> {
    if reference.contains(|it: char| it.is_ascii_control()) {
        return None;
    }
    let without_fragment = reference.split('#').next().unwrap_or_default();
    let (path, query) = split_query(without_fragment);

    let starts_with_hex_pair = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    let are_escapes_valid = path.split('%').skip(1).all(starts_with_hex_pair);
    if !are_escapes_valid {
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

/// Resolves the segments `.` and `..` in an absolute path.
fn without_dot_segments(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => {
                segments.pop();
            }
            _ => segments.push(segment),
        }
    }
    let needs_trailing_slash = path.ends_with("/.") || path.ends_with("/..");
    if needs_trailing_slash {
        segments.push("");
    }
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
            ("/login?to=/a/../b", "http://[::1]:81/login?to=/a/../b"),
            ("./c", "http://[::1]:81/a/c"),
            ("../../c/.", "http://[::1]:81/c/"),
            ("?new", "http://[::1]:81/a/b?new"),
            ("#top", "http://[::1]:81/a/b?old"),
            ("https://[::1]", "https://[::1]:443/"),
            ("//[::1]:82/c", "http://[::1]:82/c"),
            ("HTTP://user@[::1]:82/c/../d e", "http://[::1]:82/d%20e"),
            ("//other.example/c", "OtherHost"),
            ("http://127.0.0.1:81/", "OtherHost"),
            ("http://localhost:81/", "OtherHost"),
            ("mailto:a@other.example", "OtherHost"),
            ("ftp://[::1]/", "Invalid"),
            ("http://[::1]:99999/", "Invalid"),
            ("http://[::1/", "Invalid"),
            ("/100%", "Invalid"),
        ] {
            let next = match url("/a/b?old").follow(location) {
                Redirect::SameHost(next) => next.text(),
                other => format!("{other:?}"),
            };
            assert_eq!(next, expected, "{location}");
        }
    }
}
