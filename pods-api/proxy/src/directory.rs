//! The directory that agents mount where Kubernetes has the files of their service account.
//!
//! It has `ca.crt`, with the authorities of this server and of the cluster. Agents need the second one to
//! call the kubelet. `token`, `namespace` and the other [`file_names`] are links, which each pod resolves to
//! its own files.

mod file_names;
mod selinux;

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pods_api_core::apiserver::HealthMonitor;
use pods_api_core::state::unless_replaced;
use pods_api_process::blocking::Blocking;
use tokio::time::{Instant, sleep, timeout};

use self::file_names::FileNames;
use self::selinux::LabelFailure;
use super::lock;
use pods_api_kubernetes::answer::KubernetesApi;
use pods_api_kubernetes::network::update_file;

const NAME: &str = "serviceaccount";
const AUTHORITIES: &str = "ca.crt";

/// The links that exist whatever pods the node has.
const STANDARD_LINKS: [&str; 2] = ["token", "namespace"];

/// Where an agent's pod has the volume with its token.
const MOVED_VOLUME: &str = "/var/run/secrets/pods-api";

/// How often the server checks whether the cluster has another authority, and removes the links that no pod
/// needs.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// How often the server checks that the files exist.
const REPAIR_INTERVAL: Duration = Duration::from_secs(5);

/// Changes of pods within this time cause one check. The kubelet takes longer to start a pod.
const BATCH_DELAY: Duration = Duration::from_millis(50);

/// The pause after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The directory.
pub(super) struct AccountDirectory {
    path: PathBuf,
    /// The authority of this server, as PEM.
    authority: String,
    /// Why the files are missing or outdated. The thread `http` writes it, and the admin thread reads it.
    problem: Mutex<Option<String>>,
    /// Why the files lack their SELinux label. The same threads use it.
    label_failure: Mutex<Option<LabelFailure>>,
}

impl AccountDirectory {
    pub(super) fn new(state_directory: &Path, authority: &str) -> Self {
        let authority = format!("{}\n", authority.trim_end());
        Self {
            path: state_directory.join(NAME),
            authority,
            problem: Mutex::default(),
            label_failure: Mutex::default(),
        }
    }

    pub(super) fn problem(&self) -> Option<String> {
        let harmful = || lock(&self.label_failure).filter(LabelFailure::is_harmful).map(|it| it.to_string());
        lock(&self.problem).clone().or_else(harmful)
    }

    /// Describes a failure that agents need not notice.
    pub(super) fn note(&self) -> Option<String> {
        lock(&self.label_failure).filter(|failure| !failure.is_harmful()).map(|failure| failure.to_string())
    }

    /// Writes the directory that agents mount in place of that of their service account: `ca.crt`, and links
    /// to each pod's own files. Writes it again when it is outdated or damaged. Never returns.
    pub(super) async fn keep_current(&self, api_server: &HealthMonitor, api: &KubernetesApi) {
        let mut names = FileNames::default();
        loop {
            let connector = api_server.connector().await;
            // The CA certificates of the cluster. Without them, the other files are still written.
            let of_cluster = connector.as_ref().ok().map(|connector| connector.authorities.clone());
            let has_all_pods = api.service.require_ready().is_ok();
            let links = names.of(&api.service.store.load());
            let written = self.update_files(of_cluster, links.clone(), has_all_pods).await;

            let problem = match (written, connector) {
                (Err(error), _) => Some(format!(
                    "agents cannot start: cannot write {}: {error}; retrying",
                    self.path.display()
                )),
                (Ok(()), Err(error)) => Some(format!("nothing can be forwarded: {error}")),
                (Ok(()), Ok(_)) => None,
            };
            let has_problem = problem.is_some();
            *lock(&self.problem) = problem;

            if has_problem {
                sleep(RETRY_DELAY).await;
            } else {
                self.wait_until_outdated(api, &mut names, &links).await;
            }
        }
    }

    /// Writes `ca.crt` and the `links`, and labels the files for SELinux. `of_cluster` has the CA
    /// certificates of the cluster, if they are known. A failure to label is only stored for the report.
    ///
    /// Removes other links only if the server `has_all_pods`, because an unknown pod may need them.
    async fn update_files(
        &self,
        of_cluster: Option<Arc<str>>,
        links: BTreeSet<String>,
        has_all_pods: bool,
    ) -> io::Result<()> {
        let path = self.path.clone();
        let own = self.authority.clone();
        let update = move || {
            write(&path, &own, of_cluster.as_deref(), &links)?;
            if has_all_pods {
                remove_other_links(&path, &links)?;
            }
            io::Result::Ok(selinux::share_with_containers(&path).err())
        };
        let label_failure = Blocking::Disk.run(update).await?;
        *lock(&self.label_failure) = label_failure;
        Ok(())
    }

    /// Returns when the directory should be written again: a pod needs a link that is not among `linked`, one
    /// of the standard files is missing, or [`CHECK_INTERVAL`] has passed.
    async fn wait_until_outdated(
        &self,
        api: &KubernetesApi,
        names: &mut FileNames,
        linked: &BTreeSet<String>,
    ) {
        let start = Instant::now();
        let mut publications = api.notifier.subscribe();
        let mut files_checked_at = start;
        loop {
            sleep(BATCH_DELAY).await;
            if start.elapsed() >= CHECK_INTERVAL {
                return;
            }
            let has_all_links = names.of(&api.service.store.load()).is_subset(linked);
            if !has_all_links {
                return;
            }
            if files_checked_at.elapsed() >= REPAIR_INTERVAL {
                let path = self.path.clone();
                if !Blocking::Disk.run(move || has_standard_files(&path)).await {
                    return;
                }
                files_checked_at = Instant::now();
            }

            // Wait until a pod changes, or until the files must be checked again.
            let until_next_check = REPAIR_INTERVAL.saturating_sub(files_checked_at.elapsed());
            let _ = timeout(until_next_check, publications.next()).await;
        }
    }
}

fn has_standard_files(directory: &Path) -> bool {
    STANDARD_LINKS.iter().chain([&AUTHORITIES]).all(|name| directory.join(name).symlink_metadata().is_ok())
}

/// Creates or updates the directory. `own` and `of_cluster` are the CA certificates for `ca.crt`.
///
/// A pod starts as soon as the directory exists, so a new directory gets its name only when it is complete.
/// After a new server has taken over the state directory, `unless_replaced` skips each change.
fn write(path: &Path, own: &str, of_cluster: Option<&str>, links: &BTreeSet<String>) -> io::Result<()> {
    if path.exists() {
        fill(path, own, of_cluster, links)?;
        // If somebody has removed the directory meanwhile, `fill` has created it again, but only for root.
        return unless_replaced(|| fs::set_permissions(path, Permissions::from_mode(0o755)));
    }

    let new = path.with_extension("incomplete");
    unless_replaced(|| DirBuilder::new().recursive(true).mode(0o700).create(&new))?;
    fill(&new, own, of_cluster, links)?;
    // Label the files for SELinux before a pod can see them. The caller labels them again, and reports a
    // failure.
    let _ = selinux::share_with_containers(&new);
    unless_replaced(|| {
        fs::set_permissions(&new, Permissions::from_mode(0o755))?;
        fs::rename(&new, path)
    })
}

/// Creates the missing links, and writes `ca.crt`.
fn fill(directory: &Path, own: &str, of_cluster: Option<&str>, links: &BTreeSet<String>) -> io::Result<()> {
    for name in STANDARD_LINKS.into_iter().chain(links.iter().map(String::as_str)) {
        if directory.join(name).symlink_metadata().is_err() {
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

fn remove_other_links(directory: &Path, links: &BTreeSet<String>) -> io::Result<()> {
    let is_needed = |name: &str| STANDARD_LINKS.contains(&name) || links.contains(name);
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_symlink() && !entry.file_name().to_str().is_some_and(is_needed) {
            unless_replaced(|| fs::remove_file(entry.path()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_links_that_no_pod_needs_are_removed() {
        let state = tempfile::tempdir().unwrap();
        let path = state.path().join(NAME);
        write(&path, "a", None, &["kept".into(), "old".into()].into()).unwrap();
        remove_other_links(&path, &["kept".into()].into()).unwrap();
        let names: BTreeSet<_> =
            fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(Vec::from_iter(names), ["ca.crt", "kept", "namespace", "token"]);
    }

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
            write(&path, own, of_cluster, &BTreeSet::new()).unwrap();
            assert_eq!(fs::read_to_string(path.join(AUTHORITIES)).unwrap(), expected);
        }
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o755);
        assert_eq!(fs::read_link(path.join("token")).unwrap(), Path::new("/var/run/secrets/pods-api/token"));
    }
}
