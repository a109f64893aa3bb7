//! The files with which clients connect.
//!
//! Agents in pods mount a directory with the certificate authority, and with a kubeconfig that names the
//! pod's own token file. Another kubeconfig is for people and agents on the host. It has a secret token, so
//! only the user of this server can read it.

use std::fs::{self, DirBuilder, Permissions};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pods_api_core::defaults::KUBECONFIG;
use pods_api_core::pod::ArcCell;
use pods_api_core::state::MAX_DISK_WAIT;
use pods_api_core::state::{keep_file, remove_unfinished_files, replace_file};
use pods_api_process::blocking::Blocking;

const AUTHORITY: &str = "ca.crt";

/// Where Kubernetes mounts the token of a pod.
const POD_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

/// The pause after the files could not be written.
const WRITE_INTERVAL: Duration = Duration::from_secs(2);

/// Why the files are missing or outdated. The `http` thread writes it, and the admin thread reads it.
#[derive(Debug, Clone, Default)]
pub(super) struct FilesProblem(Arc<ArcCell<Option<String>>>);

/// The directories of the files.
#[derive(Debug, Clone)]
pub struct ClientFiles {
    /// Pods mount it.
    agents: PathBuf,
    state: PathBuf,
    /// What is wrong with the files even if they are written.
    caveat: Option<String>,
}

impl ClientFiles {
    /// The files of the server whose Kubernetes API has this UNIX socket, and whose state directory is
    /// `state`.
    #[must_use]
    pub fn new(socket: &Path, state: PathBuf) -> Self {
        Self { agents: socket.with_file_name("agent"), state, caveat: None }
    }

    /// Sets what `doctor` shows about the files even if they are written.
    pub fn with_caveat(self, caveat: Option<String>) -> Self {
        Self { caveat, ..self }
    }

    /// Writes the files for a server at this address, except those that are current. So a full disk is no
    /// error after a restart. After an error, writes the other files.
    fn write(&self, server: SocketAddr, authority: &str, host_token: &str) -> io::Result<()> {
        let for_pods = kubeconfig(server, authority, &format!("tokenFile: {POD_TOKEN}"));
        let for_host = kubeconfig(server, authority, &format!("token: {host_token}"));
        let results = [
            self.create_directory().map_err(|error| in_file(&self.agents, &error)),
            update_file(&self.agents, AUTHORITY, authority, 0o644),
            update_file(&self.agents, KUBECONFIG, &for_pods, 0o644),
            update_file(&self.state, KUBECONFIG, &for_host, 0o600),
        ];
        results.into_iter().collect()
    }

    fn create_directory(&self) -> io::Result<()> {
        if has_mode(&self.agents, 0o755) {
            return Ok(());
        }
        DirBuilder::new().recursive(true).mode(0o755).create(&self.agents)?;
        // A strict umask must not keep the users of pods out.
        fs::set_permissions(&self.agents, Permissions::from_mode(0o755))
    }
}

impl FilesProblem {
    pub(super) fn get(&self) -> Option<String> {
        Option::clone(&self.0.load_full())
    }

    /// Writes the files in a task, which retries until it succeeds. Waits for its first attempt, but not for
    /// a stalled disk.
    pub(super) async fn write_until_done(
        &self,
        files: &ClientFiles,
        server: SocketAddr,
        authority: &str,
        host_token: &str,
    ) {
        let shared = self.clone();
        let files = files.clone();
        let authority = authority.to_owned();
        let host_token = host_token.to_owned();
        let attempt = move || shared.write_once(&files, server, &authority, &host_token);

        // The task drops `attempted` after its first attempt, also if it returns then.
        let (attempted, first_attempt) = tokio::sync::oneshot::channel::<()>();
        tokio::spawn(async move {
            let Err(problem) = Blocking::Disk.run(attempt.clone()).await else { return };
            tracing::warn!(problem, "the files with which clients connect over TLS are missing or outdated");
            drop(attempted);
            while Blocking::Disk.run(attempt.clone()).await.is_err() {
                tokio::time::sleep(WRITE_INTERVAL).await;
            }
            tracing::info!("wrote the files with which clients connect over TLS");
        });
        let _ = tokio::time::timeout(MAX_DISK_WAIT, first_attempt).await;
    }

    /// Writes the files, and blocks meanwhile. Records the error as the problem, or else the caveat of the
    /// files.
    fn write_once(
        &self,
        files: &ClientFiles,
        server: SocketAddr,
        authority: &str,
        host_token: &str,
    ) -> Result<(), String> {
        remove_unfinished_files(&files.agents);
        match files.write(server, authority, host_token) {
            Ok(()) => {
                self.0.store(Arc::new(files.caveat.clone()));
                Ok(())
            }
            Err(error) => {
                let problem = format!("{error}; retrying");
                self.0.store(Arc::new(Some(problem.clone())));
                Err(problem)
            }
        }
    }
}

/// Writes a file unless it is current.
pub fn update_file(directory: &Path, name: &str, text: &str, mode: u32) -> io::Result<()> {
    let path = directory.join(name);
    let is_current = has_mode(&path, mode) && fs::read(&path).is_ok_and(|old| old == text.as_bytes());
    if is_current {
        keep_file(directory, name);
        return Ok(());
    }

    // A container runtime creates an empty directory if a pod mounts the file itself while it is missing.
    if fs::remove_dir(&path).is_ok() {
        tracing::warn!(path = %path.display(), "replaced an empty directory; let pods mount the directory above instead");
    }
    let written = replace_file(directory, name, |file| {
        file.get_ref().set_permissions(Permissions::from_mode(mode))?;
        file.write_all(text.as_bytes())
    });
    written.map_err(|error| in_file(&path, &error))
}

fn has_mode(path: &Path, mode: u32) -> bool {
    fs::metadata(path).is_ok_and(|file| file.permissions().mode() & 0o777 == mode)
}

fn in_file(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot write {}: {error}", path.display()))
}

fn kubeconfig(server: SocketAddr, authority: &str, credential: &str) -> String {
    format!(
        "apiVersion: v1
kind: Config
clusters:
- name: node
  cluster:
    server: https://{server}
    certificate-authority-data: {}
users:
- name: node
  user:
    {credential}
contexts:
- name: node
  context:
    cluster: node
    user: node
current-context: node
",
        STANDARD.encode(authority)
    )
}

#[cfg(test)]
mod tests {
    use kube_client::config::Kubeconfig;

    use super::*;

    #[test]
    fn agents_and_root_get_a_kubeconfig_each() {
        let directory = tempfile::tempdir().unwrap();
        let state = directory.path().join("state");
        let files = ClientFiles::new(&directory.path().join("run/kubernetes.sock"), state.clone());
        files.write("[fd00::7]:10270".parse().unwrap(), "PEM", "secret").unwrap();
        let agents = directory.path().join("run/agent");
        for (path, mode, token, token_file) in [
            (agents.join("kubeconfig"), 0o644, None, Some(POD_TOKEN)),
            (state.join(KUBECONFIG), 0o600, Some("secret"), None),
        ] {
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, mode);
            let config = Kubeconfig::read_from(&path).unwrap();
            let cluster = config.clusters[0].cluster.as_ref().unwrap();
            assert_eq!(cluster.server.as_deref(), Some("https://[fd00::7]:10270"));
            assert_eq!(cluster.certificate_authority_data.as_deref(), Some("UEVN"));
            let user = config.auth_infos[0].auth_info.as_ref().unwrap();
            assert_eq!((user.token.is_some(), user.token_file.as_deref()), (token.is_some(), token_file));
        }
        assert_eq!(fs::metadata(agents.join("ca.crt")).unwrap().permissions().mode() & 0o777, 0o644);
    }
}
