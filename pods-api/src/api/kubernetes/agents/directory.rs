//! The directory that agents mount where Kubernetes has the files of their service account.
//!
//! It has `ca.crt`, with the authorities of this server and of the cluster. Agents need the second one to call the
//! kubelet. `token` and `namespace` are links, which each pod resolves to its own files.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::link::ApiServerLink;
use super::lock;
use crate::api::kubernetes::network::update_file;
use crate::state::unless_replaced;

const NAME: &str = "serviceaccount";
const AUTHORITIES: &str = "ca.crt";

/// Where an agent's pod has the volume with its token.
const MOVED_VOLUME: &str = "/var/run/secrets/pods-api";

/// How often the server checks whether the cluster has another authority.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);

/// The pause after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The directory.
pub(super) struct AccountDirectory {
    path: PathBuf,
    /// The authority of this server, as PEM.
    authority: String,
    /// Why the files are missing or outdated. The thread `http` writes it, and the admin thread reads it.
    problem: Mutex<Option<String>>,
}

impl AccountDirectory {
    pub(super) fn new(state_directory: &Path, authority: &str) -> Self {
        let authority = format!("{}\n", authority.trim_end());
        Self { path: state_directory.join(NAME), authority, problem: Mutex::default() }
    }

    pub(super) fn problem(&self) -> Option<String> {
        lock(&self.problem).clone()
    }

    /// Writes the files, and again when they are outdated. Never returns.
    pub(super) async fn keep_current(&self, link: &ApiServerLink) {
        loop {
            let client = link.anonymous_client().await;
            let (path, own) = (self.path.clone(), self.authority.clone());
            let of_cluster = client.as_ref().ok().map(|client| client.authorities.clone());
            let written = spawn_blocking(move || write(&path, &own, of_cluster.as_deref())).await;
            let problem = match written {
                Ok(Err(error)) => Some(format!(
                    "agents cannot start: cannot write {}: {error}; retrying",
                    self.path.display()
                )),
                _ => client.err().map(|error| format!("nothing can be forwarded: {error}")),
            };
            let is_done = problem.is_none();
            *lock(&self.problem) = problem;
            sleep(if is_done { CHECK_INTERVAL } else { RETRY_DELAY }).await;
        }
    }
}

/// A pod starts as soon as the directory exists, so a new one gets its name only when it is complete.
fn write(path: &Path, own: &str, of_cluster: Option<&str>) -> io::Result<()> {
    if path.exists() {
        return fill(path, own, of_cluster);
    }
    let new = path.with_extension("incomplete");
    unless_replaced(|| DirBuilder::new().recursive(true).mode(0o700).create(&new))?;
    fill(&new, own, of_cluster)?;
    unless_replaced(|| {
        fs::set_permissions(&new, Permissions::from_mode(0o755))?;
        fs::rename(&new, path)
    })
}

fn fill(directory: &Path, own: &str, of_cluster: Option<&str>) -> io::Result<()> {
    for name in ["token", "namespace"] {
        if !directory.join(name).is_symlink() {
            unless_replaced(|| symlink(Path::new(MOVED_VOLUME).join(name), directory.join(name)))?;
        }
    }
    let has_own = || fs::read_to_string(directory.join(AUTHORITIES)).is_ok_and(|old| old.starts_with(own));
    match of_cluster {
        // Keep the cluster's authority that an earlier process has written.
        None if has_own() => Ok(()),
        _ => update_file(directory, AUTHORITIES, &format!("{own}{}", of_cluster.unwrap_or_default()), 0o644),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authority_of_the_cluster_stays_while_it_is_unknown() {
        let state = tempfile::tempdir().unwrap();
        let path = state.path().join(NAME);
        for (own, of_cluster, expected) in [
            ("a", None, "a"),
            ("a", Some("1"), "a1"),
            ("a", None, "a1"),
            ("a", Some("2"), "a2"),
            ("b", None, "b"),
        ] {
            write(&path, own, of_cluster).unwrap();
            assert_eq!(fs::read_to_string(path.join(AUTHORITIES)).unwrap(), expected);
        }
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o755);
        assert_eq!(fs::read_link(path.join("token")).unwrap(), Path::new("/var/run/secrets/pods-api/token"));
    }
}
