//! Chooses the proxy for the API server by the rules of kubectl. No I/O.

use std::fmt;
use std::net::IpAddr;

use http::Uri;
use ipnet::IpNet;
use percent_encoding::percent_decode_str;

/// The environment variables about proxies. Empty if they are not set.
#[derive(Debug, Clone, Default)]
pub struct ProxyVariables {
    pub https_proxy: String,
    pub http_proxy: String,
    pub no_proxy: String,
}

/// A proxy between this server and the API server.
#[derive(Clone)]
pub(super) struct Proxy {
    /// The setting that names it.
    origin: &'static str,
    /// Where to connect: the host and the port, with the scheme `https` for TLS, and else `http`.
    pub(super) address: Uri,
    pub(super) is_socks: bool,
    /// The user name and the password.
    pub(super) login: Option<(String, String)>,
}

impl ProxyVariables {
    /// Reads the environment of this process. A name in upper case precedes the one in lower case.
    pub(super) fn from_environment() -> Self {
        let variable = |name: &str| {
            let mut values = [name, &name.to_lowercase()].map(std::env::var).into_iter().flatten();
            values.find(|value| !value.is_empty()).unwrap_or_default()
        };
        Self {
            https_proxy: variable("HTTPS_PROXY"),
            http_proxy: variable("HTTP_PROXY"),
            no_proxy: variable("NO_PROXY"),
        }
    }

    /// Returns the proxy for a server. `proxy_url` is from the kubeconfig, and `NO_PROXY` does not apply to
    /// it.
    pub(super) fn choose(&self, server: &Uri, proxy_url: Option<&str>) -> Result<Option<Proxy>, String> {
        if let Some(url) = proxy_url {
            return Proxy::parse("proxy-url", url).map(Some);
        }

        let (origin, url, default_port) = match server.scheme_str() {
            Some("https") => ("HTTPS_PROXY", &self.https_proxy, 443),
            _ => ("HTTP_PROXY", &self.http_proxy, 80),
        };
        if url.is_empty() {
            return Ok(None);
        }

        let host = server.host().unwrap_or_default().trim_matches(['[', ']']).to_lowercase();
        let port = server.port_u16().unwrap_or(default_port);
        let is_local = host == "localhost" || address(&host).is_some_and(|address| address.is_loopback());
        let is_exempt =
            self.no_proxy.split(',').any(|entry| exempts(&entry.trim().to_lowercase(), &host, port));
        if is_local || is_exempt {
            return Ok(None);
        }
        Proxy::parse(origin, url).map(Some)
    }
}

impl Proxy {
    /// Parses `[scheme://][user[:password]@]host[:port]`, and ignores a path. The error does not contain the
    /// URL, which can have a password.
    fn parse(origin: &'static str, url: &str) -> Result<Self, String> {
        let invalid =
            || format!("{origin} is not the URL of a proxy; use http://, https:// or socks5://HOST:PORT");

        let url = url.trim();
        let (given_scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let given_scheme = given_scheme.to_lowercase();
        let is_socks = matches!(&*given_scheme, "socks5" | "socks5h");
        let (scheme, default_port) = match &*given_scheme {
            "http" => ("http", 80),
            "https" => ("https", 443),
            // The connection to a SOCKS proxy has no TLS.
            _ if is_socks => ("http", 1080),
            _ => return Err(invalid()),
        };

        let authority = rest.split('/').next().unwrap_or_default();
        let (login, host_and_port) = match authority.rsplit_once('@') {
            Some((login, host_and_port)) => (Some(parse_login(login)), host_and_port),
            None => (None, authority),
        };
        let (host, given_port) = split_port(host_and_port);
        if host.is_empty() {
            return Err(invalid());
        }
        let port: u16 = match given_port {
            Some(text) => text.parse().map_err(|_| invalid())?,
            None => default_port,
        };

        let address = format!("{scheme}://{host}:{port}").parse().map_err(|_| invalid())?;
        Ok(Self { origin, address, is_socks, login })
    }
}

impl fmt::Display for Proxy {
    /// Shows no password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = self.address.authority().map_or("", |authority| authority.as_str());
        write!(f, "the proxy {address} of {}", self.origin)
    }
}

/// Returns the decoded user name and password of `user[:password]`.
fn parse_login(login: &str) -> (String, String) {
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    (decode(user), decode(password))
}

/// Whether an entry of `NO_PROXY` applies to a server. An entry that is empty or malformed applies to none.
fn exempts(entry: &str, host: &str, port: u16) -> bool {
    if entry == "*" {
        return true;
    }
    if let Ok(network) = entry.parse::<IpNet>() {
        return address(host).is_some_and(|address| network.contains(&address));
    }

    let (name, only_port) = split_port(entry);
    let is_for_other_port = only_port.is_some_and(|only| only.parse() != Ok(port));
    if name.is_empty() || is_for_other_port {
        return false;
    }
    match (address(name.trim_matches(['[', ']'])), address(host)) {
        (Some(entry_address), Some(host_address)) => entry_address == host_address,
        (None, None) => covers_name(name, host),
        // An address never matches a name.
        _ => false,
    }
}

/// `example.com` covers this name and all below it. `.example.com` and `*.example.com` cover only those below
/// it.
fn covers_name(pattern: &str, host: &str) -> bool {
    match pattern.strip_prefix("*.").or_else(|| pattern.strip_prefix('.')) {
        Some(domain) => host.ends_with(&format!(".{domain}")),
        None => host == pattern || host.ends_with(&format!(".{pattern}")),
    }
}

/// Splits `host:port`. An IPv6 address has a port only if it is in brackets.
fn split_port(text: &str) -> (&str, Option<&str>) {
    match text.rsplit_once(':') {
        Some((host, port)) if host.ends_with(']') || !host.contains(':') => {
            (host, Some(port).filter(|port| !port.is_empty()))
        }
        _ => (text, None),
    }
}

fn address(text: &str) -> Option<IpAddr> {
    text.parse().ok().map(|address: IpAddr| address.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(server: &str, no_proxy: &str, proxy_url: Option<&str>) -> Option<String> {
        let variables = ProxyVariables {
            https_proxy: "secure:3128".into(),
            http_proxy: "http://plain".into(),
            no_proxy: no_proxy.into(),
        };
        variables.choose(&server.parse().unwrap(), proxy_url).unwrap().map(|proxy| proxy.to_string())
    }

    #[test]
    fn no_proxy_is_read_like_kubectl_does() {
        for (server, exempting, others) in [
            (
                "https://10.0.0.1",
                &["10.0.0.0/24,,localhost", "a,10.0.0.1,", " 10.0.0.1:443 ", "10.0.0.9/8", "a b,/,[,*"][..],
                &["", ",", "10.0.1.0/24", "10.0.0.1:6443", ".0.1", "10.0.0.*", "10.0.0.0/33", ":443"][..],
            ),
            ("https://[fd00::1]:6443", &["fd00::1", "[fd00::1]:6443", "fd00::/8"], &["[fd00::1]:443", "::2"]),
            (
                "https://API.example.com:6443",
                &["api.example.com", "EXAMPLE.com", ".example.com", "*.example.com", "example.com:6443"],
                &["ample.com", ".api.example.com", "example.com:443", "0.0.0.0/0"],
            ),
        ] {
            for list in exempting {
                assert_eq!(chosen(server, list, None), None, "{server} with {list:?}");
            }
            for list in others {
                assert!(chosen(server, list, None).is_some(), "{server} with {list:?}");
            }
        }
    }

    #[test]
    fn variable_depends_on_the_scheme_and_the_kubeconfig_precedes_it() {
        assert_eq!(chosen("https://api", "", None).unwrap(), "the proxy secure:3128 of HTTPS_PROXY");
        assert_eq!(chosen("http://api", "", None).unwrap(), "the proxy plain:80 of HTTP_PROXY");
        for local in ["https://localhost:6443", "https://127.0.0.2", "https://[::1]"] {
            assert_eq!(chosen(local, "", None), None);
            assert_eq!(chosen(local, "*", Some("socks5://own")).unwrap(), "the proxy own:1080 of proxy-url");
        }
    }

    #[test]
    fn password_of_a_proxy_is_decoded_and_never_shown() {
        let proxy = Proxy::parse("HTTPS_PROXY", "https://me:SE@CRET%3A@[fd00::1]/").unwrap();
        assert_eq!(proxy.login, Some(("me".to_owned(), "SE@CRET:".to_owned())));
        assert_eq!(proxy.to_string(), "the proxy [fd00::1]:443 of HTTPS_PROXY");
        for url in ["ftp://me:SECRET@proxy", "http://me:SECRET/@proxy", "http://me:SECRET@"] {
            let error = Proxy::parse("HTTPS_PROXY", url).map(drop).unwrap_err();
            assert!(error.starts_with("HTTPS_PROXY is not") && !error.contains("SECRET"), "{error}");
        }
    }
}
