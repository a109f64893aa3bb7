//! Finds the directory from which the kubelet of this node reads static pods.

use std::io;
use std::path::{Path, PathBuf};

use pods_api_process::small_file::check_size;
use pods_api_wire::Value;

use super::decode::parse;

/// The directory of most distributions.
const DEFAULT: &str = "/etc/kubernetes/manifests";

/// The configuration files of the kubelet in kubeadm, Talos, Bottlerocket and k0s. k0s and Talos also send
/// static pods to the kubelet over HTTP; these are in no directory.
const KUBELET_CONFIGURATIONS: [&str; 4] = [
    "/var/lib/kubelet/config.yaml",
    "/etc/kubernetes/kubelet.yaml",
    "/etc/kubernetes/kubelet/config",
    "/run/k0s/kubelet/config.yaml",
];

/// The data directories of k3s and RKE2, whose kubelet has no configuration file of its own in older
/// versions.
const RANCHER_AGENTS: [&str; 2] = ["/var/lib/rancher/k3s/agent", "/var/lib/rancher/rke2/agent"];

/// Where the manifests are, and how certain that is.
#[derive(Debug)]
pub struct ManifestLocation {
    /// A directory of manifests, or one manifest.
    pub path: PathBuf,
    /// Whether the kubelet's configuration names no path. The kubelet then has no static pods, unless a flag
    /// or a drop-in file names one.
    pub is_guessed: bool,
    /// Why a configuration that exists was refused.
    pub problem: Option<String>,
}

impl ManifestLocation {
    /// A path that the user or the kubelet's configuration has named.
    pub fn named(path: PathBuf) -> Self {
        Self { path, is_guessed: false, problem: None }
    }
}

/// What a configuration file of the kubelet says about static pods.
enum StaticPodPath {
    /// The file is missing, or this process may not read it.
    Unknown,
    Unset,
    Set(PathBuf),
}

/// Finds the `staticPodPath` in the kubelet's configuration, or else the default path of the distribution.
/// Searches below `root` instead of `/`.
pub fn find_manifests(root: &Path) -> ManifestLocation {
    let below_root = |path: &str| root.join(path.trim_start_matches('/'));
    let default = match RANCHER_AGENTS.iter().find(|agent| below_root(agent).is_dir()) {
        Some(agent) => Path::new(agent).join("pod-manifests"),
        None => DEFAULT.into(),
    };

    let mut location = ManifestLocation { path: default, is_guessed: false, problem: None };
    for file in KUBELET_CONFIGURATIONS {
        match static_pod_path(&below_root(file)) {
            // A relative path begins in the directory of the file.
            Ok(StaticPodPath::Set(path)) => {
                let directory = Path::new(file).with_file_name("");
                return ManifestLocation::named(directory.join(path));
            }
            Ok(StaticPodPath::Unset) => location.is_guessed = true,
            Ok(StaticPodPath::Unknown) => {}
            Err(error) if is_missing_or_forbidden(&error) => {}
            Err(error) => {
                location.problem = Some(format!(
                    "cannot use the kubelet's configuration {file}: {error}; correct it and restart, or set --manifests"
                ));
            }
        }
    }
    location
}

fn is_missing_or_forbidden(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied)
}

/// Reads `staticPodPath` from a configuration file of the kubelet.
///
/// Reads the file with the parsers of manifests, which follow those of the kubelet.
fn static_pod_path(file: &Path) -> io::Result<StaticPodPath> {
    check_size(file)?;
    // A runtime creates a directory or an empty file if a pod mounts the file while it is missing.
    let metadata = file.metadata()?;
    if !metadata.is_file() || metadata.len() == 0 {
        return Ok(StaticPodPath::Unknown);
    }

    let configuration = parse(&std::fs::read(file)?).map_err(io::Error::other)?;
    if !matches!(configuration.value, Value::Object(_)) {
        return Err(io::Error::other("it is not an object"));
    }
    let Some(path) = configuration.get("staticPodPath") else { return Ok(StaticPodPath::Unset) };
    match path.as_str() {
        Some("") => Ok(StaticPodPath::Unset),
        Some(path) => Ok(StaticPodPath::Set(path.into())),
        None => Err(io::Error::other("staticPodPath is not a string")),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const FILE: &str = "var/lib/kubelet/config.yaml";

    fn root_with(configuration: &str) -> tempfile::TempDir {
        let root = tempfile::TempDir::new().unwrap();
        fs::create_dir_all(root.path().join("var/lib/kubelet")).unwrap();
        fs::write(root.path().join(FILE), configuration).unwrap();
        root
    }

    fn found(root: &Path) -> String {
        let ManifestLocation { path, is_guessed, problem } = find_manifests(root);
        let guessed = if is_guessed { " guessed" } else { "" };
        let refused = if problem.is_some() { " refused" } else { "" };
        format!("{}{guessed}{refused}", path.display())
    }

    #[test]
    fn configured_path_comes_before_the_default_of_the_distribution() {
        let root = root_with("staticPodPath: /srv/pods/\n");
        fs::create_dir_all(root.path().join("var/lib/rancher/rke2/agent")).unwrap();
        assert_eq!(found(root.path()), "/srv/pods/");
        fs::remove_file(root.path().join(FILE)).unwrap();
        assert_eq!(found(root.path()), "/var/lib/rancher/rke2/agent/pod-manifests");
        fs::remove_dir_all(root.path().join("var")).unwrap();
        assert_eq!(found(root.path()), "/etc/kubernetes/manifests");
    }

    #[test]
    fn configuration_is_read_as_the_kubelet_reads_it() {
        let guessed = "/etc/kubernetes/manifests guessed";
        let refused = "/etc/kubernetes/manifests refused";
        for (text, expected) in [
            ("maxPods: 110\nstaticPodPath: /a\nmaxPods: 120\n", "/a"),
            ("featureGates: {A: true, A: false}\nstaticPodPath: /a\n", "/a"),
            ("staticPodPath: /a\nstaticPodPath: /b\n", "/b"),
            ("{\n\t\"staticPodPath\": \"/a\",\n\t\"staticPodPath\": \"/b\"\n}\n", "/b"),
            ("---\nstaticPodPath: /a\n---\nstaticPodPath: /b\n", "/a"),
            ("\u{feff}staticPodPath: /a\r\n", "/a"),
            ("x: &path /a\nstaticPodPath: *path\n", "/a"),
            ("staticPodPath: pods\n", "/var/lib/kubelet/pods"),
            ("kind: KubeletConfiguration\n", guessed),
            ("staticPodPath: /a\nstaticPodPath: ''\n", guessed),
            ("staticPodPath:\n", guessed),
            ("StaticPodPath: /a\n", guessed),
            ("", "/etc/kubernetes/manifests"),
            ("{", refused),
            ("- staticPodPath: /a\n", refused),
            ("staticPodPath: [/a]\n", refused),
        ] {
            assert_eq!(found(root_with(text).path()), expected, "{text:?}");
        }
    }

    #[test]
    fn huge_configuration_is_refused() {
        let root = root_with("");
        fs::File::create(root.path().join(FILE)).unwrap().set_len(150 << 20).unwrap();
        let problem = find_manifests(root.path()).problem.unwrap();
        assert!(problem.contains("larger than 32 MiB"), "{problem}");
    }
}
