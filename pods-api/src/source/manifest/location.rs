//! Finds the directory from which the kubelet of this node reads static pods.

use std::io;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::util::small_file::check_size;

/// The directory of most distributions.
const DEFAULT: &str = "/etc/kubernetes/manifests";

/// The configuration files of the kubelet in kubeadm, Talos, Bottlerocket and k0s. k0s and Talos also send static pods
/// to the kubelet over HTTP; these are in no directory.
const KUBELET_CONFIGURATIONS: [&str; 4] = [
    "/var/lib/kubelet/config.yaml",
    "/etc/kubernetes/kubelet.yaml",
    "/etc/kubernetes/kubelet/config",
    "/run/k0s/kubelet/config.yaml",
];

/// The data directories of k3s and RKE2, whose kubelet has no configuration file of its own in older versions.
const RANCHER_AGENTS: [&str; 2] = ["/var/lib/rancher/k3s/agent", "/var/lib/rancher/rke2/agent"];

/// The field of the kubelet's configuration that names the directory, or a single manifest.
#[derive(Deserialize)]
struct KubeletConfiguration {
    #[serde(rename = "staticPodPath")]
    static_pod_path: Option<PathBuf>,
}

/// Returns the `staticPodPath` in the kubelet's configuration. If there is none, returns the default path of the
/// distribution. Searches below `root` instead of `/`. Also returns why a configuration that exists was refused.
pub(crate) fn find_manifests(root: &Path) -> (PathBuf, Option<String>) {
    let below_root = |path: &str| root.join(path.trim_start_matches('/'));
    let mut problem = None;
    let configured = KUBELET_CONFIGURATIONS.iter().find_map(|path| match static_pod_path(&below_root(path)) {
        Ok(found) => found.filter(|found| found.is_absolute()),
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => None,
        Err(error) => {
            problem = Some(format!("cannot use the kubelet's configuration {path}: {error}; correct it and restart, or set --manifests"));
            None
        }
    });
    let problem = problem.filter(|_| configured.is_none());
    let path = configured.unwrap_or_else(|| {
        let agent = RANCHER_AGENTS.iter().find(|path| below_root(path).is_dir());
        agent.map_or_else(|| DEFAULT.into(), |path| Path::new(path).join("pod-manifests"))
    });
    (path, problem)
}

fn static_pod_path(configuration: &Path) -> io::Result<Option<PathBuf>> {
    check_size(configuration)?;
    // A runtime creates a directory if a pod mounts the file while it is missing.
    if !configuration.metadata()?.is_file() {
        return Ok(None);
    }
    let parsed =
        serde_saphyr::from_str::<Option<KubeletConfiguration>>(&std::fs::read_to_string(configuration)?);
    Ok(parsed.map_err(|_| io::Error::other("it is not valid YAML"))?.and_then(|it| it.static_pod_path))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn configured_path_comes_before_the_default_of_the_distribution() {
        let root = tempfile::TempDir::new().unwrap();
        let found = || find_manifests(root.path()).0.to_str().unwrap().to_owned();
        assert_eq!(found(), "/etc/kubernetes/manifests");

        fs::create_dir_all(root.path().join("var/lib/rancher/rke2/agent")).unwrap();
        assert_eq!(found(), "/var/lib/rancher/rke2/agent/pod-manifests");

        let configure = |text: &str| {
            fs::create_dir_all(root.path().join("var/lib/kubelet")).unwrap();
            fs::write(root.path().join("var/lib/kubelet/config.yaml"), text).unwrap();
        };
        for unusable in ["kind: KubeletConfiguration\n", "staticPodPath: ''\n", "{", ""] {
            configure(unusable);
            assert_eq!(found(), "/var/lib/rancher/rke2/agent/pod-manifests", "{unusable}");
            assert_eq!(find_manifests(root.path()).1.is_some(), unusable == "{", "{unusable}");
        }
        configure("kind: KubeletConfiguration\nfeatureGates: {PodsAPI: true}\nstaticPodPath: /srv/pods/\n");
        assert_eq!(found(), "/srv/pods/");
        configure("{\n\t\"kind\": \"KubeletConfiguration\",\n\t\"staticPodPath\": \"/srv/json\"\n}\n");
        assert_eq!(found(), "/srv/json");
        fs::File::create(root.path().join("var/lib/kubelet/config.yaml"))
            .unwrap()
            .set_len(150 << 20)
            .unwrap();
        assert!(find_manifests(root.path()).1.is_some_and(|problem| problem.contains("larger than 32 MiB")));
    }
}
