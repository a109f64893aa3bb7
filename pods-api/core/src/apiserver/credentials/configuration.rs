//! Reads the client configuration from its files and detects changes of the files.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::Uri;
use kube_client::config::{AuthInfo, Cluster, ExecAuthCluster, ExecConfig};
use pods_api_process::file_version::FileVersion;
use pods_api_process::small_file::check_size;
use secrecy::ExposeSecret as _;

use super::kubeconfig;
use super::node_name::node_of_user;
use super::plugin::Plugin;
use super::proxy::{Proxy, ProxyVariables};
use super::tls::{ClientIdentity, Pem, ServerTrust};
use crate::pod::NodeName;

/// The files of one configuration.
#[derive(Debug, Clone)]
pub(super) enum ConfigurationFiles {
    /// Kubeconfig files, at least one.
    Kubeconfig(Vec<PathBuf>),
    /// The service account of a pod.
    ServiceAccount {
        /// The URL of the API server, which is not in the files.
        server: String,
        /// The directory with the files `ca.crt` and `token`.
        directory: PathBuf,
    },
}

/// The content of the files.
pub(super) struct Configuration {
    pub(super) server: Uri,
    /// The name in the server's certificate, if it is not that in its URL.
    pub(super) server_name: Option<String>,
    pub(super) trust: ServerTrust,
    pub(super) proxy: Option<Proxy>,
    identity: Option<ClientIdentity>,
    pub(super) token: Option<String>,
    /// The file that `token` is from.
    pub(super) token_file: Option<String>,
    /// `None` if there are other credentials, which precede it.
    pub(super) plugin: Option<Plugin>,
    /// What the client library applies: a password, an `auth-provider` and impersonation.
    pub(super) other_settings: AuthInfo,
    /// From the common name of the client certificate.
    pub(super) node_name: Option<NodeName>,
    /// The version of each file. `None` if it was missing or not accessible.
    versions: Vec<(PathBuf, Option<FileVersion>)>,
}

/// A file that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: {reason}", path.display())]
pub(super) struct FileError {
    path: PathBuf,
    reason: String,
}

impl ConfigurationFiles {
    /// The path that an error names if a setting is wrong.
    fn main_path(&self) -> &Path {
        match self {
            Self::Kubeconfig(paths) => &paths[0],
            Self::ServiceAccount { directory, .. } => directory,
        }
    }
}

impl Configuration {
    /// Reads all files now, because later the process can no longer read those of other users.
    pub(super) fn read(files: &ConfigurationFiles, proxies: &ProxyVariables) -> Result<Self, FileError> {
        // Get the version of each file before its content, so that `has_changed` detects a change in between.
        let mut versions = Vec::new();
        let (cluster, mut user) = match files {
            ConfigurationFiles::Kubeconfig(paths) => {
                versions.extend(paths.iter().map(with_version));
                kubeconfig::read(paths)?
            }
            ConfigurationFiles::ServiceAccount { server, directory } => service_account(server, directory),
        };
        let named_files =
            [&cluster.certificate_authority, &user.client_certificate, &user.client_key, &user.token_file];
        versions.extend(named_files.into_iter().flatten().map(with_version));

        let main = files.main_path();
        let authority = read_authority(main, &cluster)?;
        let identity = read_identity(main, &user)?;
        let (token, token_file) = read_token(&user)?;

        let is_insecure = cluster.insecure_skip_tls_verify == Some(true);
        let has_tls_settings = is_insecure || authority.is_some() || identity.is_some();
        let invalid = |reason: String| FileError::new(main, reason);
        let server = server_url(&cluster, has_tls_settings).map_err(invalid)?;
        let proxy = proxies.choose(&server, cluster.proxy_url.as_deref()).map_err(invalid)?;

        let has_other_credentials = token.is_some() || identity.is_some() || user.username.is_some();
        let plugin = match user.exec.take() {
            Some(exec) if !has_other_credentials => Some(plugin(exec, &cluster, authority.as_ref())),
            _ => None,
        };

        let trust = if is_insecure || !uses_tls(&server, proxy.as_ref()) {
            ServerTrust::Any
        } else {
            authority.map_or(ServerTrust::System, ServerTrust::Authorities)
        };
        Ok(Self {
            node_name: identity.as_ref().and_then(node_of),
            other_settings: AuthInfo { token: None, token_file: None, ..user },
            server_name: cluster.tls_server_name,
            server,
            trust,
            proxy,
            identity,
            token,
            token_file,
            plugin,
            versions,
        })
    }

    /// Whether it says in any way who the client is.
    pub(super) fn has_credentials(&self) -> bool {
        let AuthInfo { username, auth_provider, .. } = &self.other_settings;
        let has_other = username.is_some() || auth_provider.is_some();
        self.token.is_some() || self.identity.is_some() || self.plugin.is_some() || has_other
    }

    /// Whether a file has changed since it was read.
    pub(super) fn has_changed(&self) -> bool {
        self.versions.iter().any(|(path, version)| FileVersion::of(path).ok() != *version)
    }

    /// Returns the token and the client certificate. Blocks if a plugin has to run.
    pub(super) fn current(&self) -> Result<(Option<String>, Option<ClientIdentity>), String> {
        match &self.plugin {
            Some(plugin) => plugin.credential().map(|credential| (credential.token, credential.identity)),
            None => Ok((self.token.clone(), self.identity.clone())),
        }
    }
}

impl FileError {
    pub(super) fn new(path: impl AsRef<Path>, reason: impl Display) -> Self {
        Self { path: path.as_ref().to_owned(), reason: reason.to_string() }
    }
}

fn with_version(path: impl AsRef<Path>) -> (PathBuf, Option<FileVersion>) {
    let path = path.as_ref();
    (path.to_owned(), FileVersion::of(path).ok())
}

/// Whether the connection to the server or the one to its proxy uses TLS.
fn uses_tls(server: &Uri, proxy: Option<&Proxy>) -> bool {
    let is_https = |url: &Uri| url.scheme_str() == Some("https");
    is_https(server) || proxy.is_some_and(|proxy| is_https(&proxy.address))
}

/// Returns the settings for the service account of a pod.
fn service_account(server: &str, directory: &Path) -> (Cluster, AuthInfo) {
    let file = |name| Some(directory.join(name).to_string_lossy().into_owned());
    let cluster =
        Cluster { server: Some(server.into()), certificate_authority: file("ca.crt"), ..Cluster::default() };
    (cluster, AuthInfo { token_file: file("token"), ..AuthInfo::default() })
}

/// Parses the address of the server. Without a scheme, it is `https` if the kubeconfig has settings for TLS.
fn server_url(cluster: &Cluster, has_tls_settings: bool) -> Result<Uri, String> {
    let server = cluster.server.as_deref().ok_or("the cluster has no server")?;
    let url = match (server.contains("://"), has_tls_settings) {
        (true, _) => server.parse::<Uri>(),
        (false, true) => format!("https://{server}").parse(),
        (false, false) => format!("http://{server}").parse(),
    };
    let url = url.ok().filter(|url| matches!(url.scheme_str(), Some("http" | "https")));
    url.ok_or_else(|| format!("the server {server:?} is not a URL such as https://HOST:6443"))
}

/// Reads the field `{field}-data` of the kubeconfig `main`, or else the file that `field` names.
fn read_pem(
    main: &Path,
    field: &str,
    data: Option<&str>,
    file: Option<&str>,
) -> Result<Option<Pem>, FileError> {
    let data: String = data.unwrap_or_default().split_whitespace().collect();
    if !data.is_empty() {
        let origin = format!("{field}-data");
        let text =
            BASE64.decode(data).map_err(|_| FileError::new(main, format!("{origin} is not in base64")))?;
        return Ok(Some(Pem { origin, text }));
    }
    let Some(path) = file else { return Ok(None) };
    Ok(Some(Pem { origin: path.to_owned(), text: read_file(path)? }))
}

fn read_authority(main: &Path, cluster: &Cluster) -> Result<Option<Pem>, FileError> {
    let data = cluster.certificate_authority_data.as_deref();
    read_pem(main, "certificate-authority", data, cluster.certificate_authority.as_deref())
}

fn read_identity(main: &Path, user: &AuthInfo) -> Result<Option<ClientIdentity>, FileError> {
    let certificate_data = user.client_certificate_data.as_deref();
    let certificate =
        read_pem(main, "client-certificate", certificate_data, user.client_certificate.as_deref())?;
    let Some(certificate) = certificate else { return Ok(None) };

    let key_data = user.client_key_data.as_ref().map(|data| data.expose_secret());
    let Some(key) = read_pem(main, "client-key", key_data, user.client_key.as_deref())? else {
        return Err(FileError::new(main, "the user has a client-certificate, but no client-key"));
    };
    Ok(Some(ClientIdentity { certificate, key }))
}

/// Returns the token, and its file. The file precedes a token in the kubeconfig, because it can be renewed.
fn read_token(user: &AuthInfo) -> Result<(Option<String>, Option<String>), FileError> {
    let inline = user.token.as_ref().and_then(|text| trimmed_token(text.expose_secret()));
    let Some(path) = &user.token_file else { return Ok((inline, None)) };
    match read_token_file(path) {
        Ok(token) => Ok((Some(token), Some(path.clone()))),
        Err(_) if inline.is_some() => Ok((inline, None)),
        Err(error) => Err(error),
    }
}

fn read_token_file(path: &str) -> Result<String, FileError> {
    let text = read_file(path)?;
    trimmed_token(&String::from_utf8_lossy(&text)).ok_or_else(|| FileError::new(path, "the file is empty"))
}

/// Returns `None` if the text has only white space.
fn trimmed_token(text: &str) -> Option<String> {
    let token = text.trim();
    if token.is_empty() { None } else { Some(token.to_owned()) }
}

fn read_file(path: &str) -> Result<Vec<u8>, FileError> {
    check_size(path.as_ref()).map_err(|error| FileError::new(path, error))?;
    std::fs::read(path).map_err(|error| FileError::new(path, error))
}

fn plugin(mut exec: ExecConfig, cluster: &Cluster, authority: Option<&Pem>) -> Plugin {
    exec.cluster = if exec.provide_cluster_info { Some(for_plugin(cluster, authority)) } else { None };
    Plugin::new(exec)
}

/// Describes the cluster for a plugin with `provideClusterInfo`.
fn for_plugin(cluster: &Cluster, authority: Option<&Pem>) -> ExecAuthCluster {
    // Without an authority, the conversion reads no file and cannot fail.
    let rest = Cluster { certificate_authority: None, certificate_authority_data: None, ..cluster.clone() };
    let certificate_authority_data = authority.map(|pem| pem.text.clone());
    ExecAuthCluster { certificate_authority_data, ..ExecAuthCluster::try_from(&rest).unwrap_or_default() }
}

/// Returns the node name in a kubelet's client certificate.
fn node_of(identity: &ClientIdentity) -> Option<NodeName> {
    identity.certificate.read_first(|certificate| {
        let common_name = certificate.subject().iter_common_name().next()?;
        node_of_user(common_name.as_str().ok()?)
    })
}
