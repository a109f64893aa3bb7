//! Builds the programs of Kubernetes, etcd and crictl from their Go modules, and finds those that
//! `cargo xtask setup` installs ready built.
//!
//! The build compiles more than 3000 packages, which takes about ten minutes on two cores. So the programs
//! are kept in the user's cache and not in `target/`, and all checkouts share them.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::slow_tools::assert_slow_tier;
use crate::{NodeError, Options, Version};

/// The version of Kubernetes in `kubernetes/go.mod`.
pub const VERSION: &str = env!("KUBERNETES_VERSION");

/// The oldest version of Kubernetes that pods-api supports. The README, docs/reference/platforms.md and the
/// chart name it, too.
pub const OLDEST_VERSION: &str = "1.29.4";
/// The variable that names a version for [`Version::Oldest`] to stand for. That node then has containerd 2.x.
pub const VERSION_VARIABLE: &str = "PODS_API_TEST_KUBERNETES";
/// The other two of the three newest versions of Kubernetes. Their kubelets run with the control plane of
/// [`VERSION`].
pub const OTHER_KUBELETS: [&str; 2] = ["1.36.8", "1.38.0"];
/// The variable that names one of [`OTHER_KUBELETS`] for [`Version::Newest`]. That node then has
/// [`CURRENT_CONTAINERD`].
pub const KUBELET_VARIABLE: &str = "PODS_API_TEST_KUBELET";
/// A version of containerd that is still supported. Debian has no package of it.
pub const CURRENT_CONTAINERD: &str = "2.4.2";
/// The version of etcd for [`OLDEST_VERSION`].
pub const OLDEST_ETCD_VERSION: &str = "3.4.16";
/// The Debian release that has containerd 2.x.
pub const CONTAINERD_SUITE: &str = "sid";
/// The version of Helm.
pub const HELM_VERSION: &str = "4.2.0";
/// The variable that names another version of Helm for the tests.
pub const HELM_VARIABLE: &str = "PODS_API_TEST_HELM";

/// The programs that each version of Kubernetes has.
pub const KUBERNETES: [&str; 5] =
    ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl", "kubelet"];
const ETCD: &str = "etcd";
const CRICTL: &str = "crictl";
/// Has a module of its own, because it needs newer dependencies than Kubernetes.
const CRICTL_PACKAGE: &str = "sigs.k8s.io/cri-tools/cmd/crictl@v1.37.0";

/// The variable with which Go's compiler spends less time on garbage collection. Set it only for builds,
/// because it would also change the programs that the bench measures.
pub const FAST_GO_COMPILER: (&str, &str) = ("GOGC", "400");

/// At most this many packages are compiled. A machine that has some of them in Go's cache compiles fewer.
const MOST_PACKAGES: usize = 3500;

/// The Go module that names the programs and pins their dependencies.
const MODULE: [(&str, &str); 3] = [
    ("go.mod", include_str!("../kubernetes/go.mod")),
    ("go.sum", include_str!("../kubernetes/go.sum")),
    ("etcd/main.go", include_str!("../kubernetes/etcd/main.go")),
];

/// The project's directory in the user's cache, shared by all checkouts. Without a home directory, it is in
/// the directory for temporary files.
pub fn cache_directory() -> PathBuf {
    // The XDG Base Directory Specification ignores relative paths.
    let configured = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let cache = configured.or_else(|| Some(std::env::home_dir()?.join(".cache")));
    cache.unwrap_or_else(std::env::temp_dir).join("pods-api")
}

/// The directory with the client programs of the tests, and their packages.
pub fn clients_directory() -> PathBuf {
    cache_directory().join("clients")
}

/// The directory with the programs. [`build`] creates it.
pub fn directory() -> PathBuf {
    directory_of(VERSION)
}

/// The directory with the programs of a version of Kubernetes.
pub fn directory_of(version: &str) -> PathBuf {
    cache_directory().join("kubernetes").join(version)
}

/// The directory with one of [`OTHER_KUBELETS`].
pub fn kubelet_directory(version: &str) -> PathBuf {
    cache_directory().join("kubelets").join(version)
}

/// The directory with the programs of [`OLDEST_VERSION`].
pub fn oldest_directory() -> PathBuf {
    assert_slow_tier("the oldest Kubernetes");
    directory_of(OLDEST_VERSION)
}

/// The path of etcd for [`OLDEST_VERSION`].
pub fn oldest_etcd() -> PathBuf {
    cache_directory().join("tools").join(format!("{ETCD}-{OLDEST_ETCD_VERSION}")).join(ETCD)
}

/// Whether [`oldest_directory`] has all programs, and [`oldest_etcd`] exists.
pub fn is_oldest_installed() -> bool {
    KUBERNETES.iter().all(|program| oldest_directory().join(program).is_file()) && oldest_etcd().is_file()
}

/// The directory with the programs of a Debian release's containerd, or of [`CURRENT_CONTAINERD`].
pub fn containerd_directory(name: &str) -> PathBuf {
    cache_directory().join("containerd").join(name)
}

/// The directory with the containerd of a node. `None` if it has that of the machine.
pub(crate) fn containerd_of(version: Version) -> Option<PathBuf> {
    match version {
        Version::Newest if std::env::var_os(KUBELET_VARIABLE).is_some() => {
            Some(containerd_directory(CURRENT_CONTAINERD))
        }
        Version::Oldest if std::env::var_os(VERSION_VARIABLE).is_none() => None,
        _ => Some(containerd_directory(CONTAINERD_SUITE)),
    }
}

/// Whether containerd 2.x is downloaded.
pub fn is_containerd_installed() -> bool {
    containerd_directory(CONTAINERD_SUITE).is_dir()
}

/// The path of Helm.
pub fn helm() -> PathBuf {
    helm_of(std::env::var(HELM_VARIABLE).as_deref().unwrap_or(HELM_VERSION))
}

/// The path of a version of Helm.
pub fn helm_of(version: &str) -> PathBuf {
    cache_directory().join("tools").join(format!("helm-{version}")).join("helm")
}

/// Creates in `bin` a `kubectl` and a `helm` that have the administrator's rights on the node, and a `crictl`
/// that finds the container runtime, also in a shell. Also links the other programs of this version of
/// Kubernetes.
pub(crate) fn install(bin: &Path, options: Options) -> Result<(), NodeError> {
    let (kubernetes, etcd) = match options.version {
        Version::Newest => (directory(), directory().join(ETCD)),
        Version::Oldest => (
            directory_of(std::env::var(VERSION_VARIABLE).as_deref().unwrap_or(OLDEST_VERSION)),
            oldest_etcd(),
        ),
    };
    symlink(etcd, bin.join(ETCD)).map_err(NodeError::at("creating", &bin.join(ETCD)))?;
    for name in KUBERNETES.into_iter().filter(|name| *name != "kubectl") {
        let directory = match std::env::var(KUBELET_VARIABLE) {
            Ok(other) if name == "kubelet" && options.version == Version::Newest => kubelet_directory(&other),
            _ => kubernetes.clone(),
        };
        let link = bin.join(name);
        symlink(directory.join(name), &link).map_err(NodeError::at("creating", &link))?;
    }
    let configuration = bin.join("crictl.yaml");
    // By default, crictl waits 2 s for each call, which is too short on a busy machine. The kubelet waits 120
    // s.
    fs::write(&configuration, format!("runtime-endpoint: {}\ntimeout: 120\n", options.runtime.endpoint()))
        .map_err(NodeError::at("writing", &configuration))?;
    let administrator = Path::new("/etc/kubernetes/admin.conf");
    for (name, program, variable, value) in [
        ("kubectl", kubernetes.join("kubectl"), "KUBECONFIG", administrator),
        ("helm", helm(), "KUBECONFIG", administrator),
        (CRICTL, directory().join(CRICTL), "CRI_CONFIG_FILE", &configuration),
    ] {
        // `cargo xtask cluster` does not install Helm, and with `--prebuilt` no crictl. Those of the machine
        // can then be used.
        if !program.exists() {
            continue;
        }
        let path = bin.join(name);
        let script = format!(
            "#!/bin/sh\n{variable}=\"${{{variable}:-{}}}\" exec '{}' \"$@\"\n",
            value.display(),
            program.display()
        );
        fs::write(&path, script)
            .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o755)))
            .map_err(NodeError::at("writing", &path))?;
    }
    Ok(())
}

/// Whether all programs are built.
pub fn are_built() -> bool {
    let directory = directory();
    KUBERNETES.iter().chain([&ETCD, &CRICTL]).all(|program| directory.join(program).is_file())
}

/// Builds the programs, unless they are built already. `report` receives messages about the progress.
///
/// Only one process builds at a time, and others wait for it. The programs are moved to [`directory`] in one
/// step, so an interrupted build leaves no incomplete directory.
///
/// # Errors
///
/// `go` is missing, or the build fails.
pub fn build(mut report: impl FnMut(&str)) -> Result<(), NodeError> {
    let directory = directory();
    let parent = directory.parent().expect("the directory has a parent");
    fs::create_dir_all(parent).map_err(NodeError::at("creating", parent))?;
    let path = parent.join("build.lock");
    let lock = File::create(&path).map_err(NodeError::at("creating", &path))?;
    if lock.try_lock().is_err() {
        report("another process is building Kubernetes; waiting for it");
        lock.lock().map_err(NodeError::at("locking", &path))?;
    }
    if are_built() {
        return Ok(());
    }
    report("building Kubernetes, etcd and crictl from source: about ten minutes, once per user");
    let work = parent.join("build");
    remove(&work)?;
    for (name, text) in MODULE {
        let file = work.join("module").join(name);
        let folder = file.parent().expect("the file is in a folder");
        fs::create_dir_all(folder).map_err(NodeError::at("creating", folder))?;
        fs::write(&file, text).map_err(NodeError::at("writing", &file))?;
    }
    compile(&work, &mut report)?;
    remove(&directory)?;
    fs::rename(work.join("programs"), &directory).map_err(NodeError::at("creating", &directory))?;
    remove(&work)
}

/// The flags for Go's linker with which the programs of Kubernetes know their version.
pub fn version_flags(version: &str) -> String {
    let mut numbers = version.split('.');
    let major = numbers.next().unwrap_or_default();
    let minor = numbers.next().unwrap_or_default();
    let variable = "-X k8s.io/component-base/version.git";
    format!("-s -w {variable}Version=v{version} {variable}Major={major} {variable}Minor={minor}")
}

fn compile(work: &Path, report: &mut impl FnMut(&str)) -> Result<(), NodeError> {
    let packages: Vec<_> = KUBERNETES.iter().map(|name| format!("k8s.io/kubernetes/cmd/{name}")).collect();
    let flags = version_flags(VERSION);
    let programs = work.join("programs");
    fs::create_dir_all(&programs).map_err(NodeError::at("creating", &programs))?;
    let mut compiled = 0;
    let mut kubernetes = Command::new("go");
    kubernetes
        .args(["build", "-mod=readonly", "-v", "-ldflags", &flags, "-o"])
        .arg(&programs)
        .args(&packages)
        .arg("./etcd");
    kubernetes.current_dir(work.join("module"));
    run(&mut kubernetes, &mut compiled, report)?;
    let mut crictl = Command::new("go");
    crictl.args(["install", "-v", "-ldflags", "-s -w", CRICTL_PACKAGE]).env("GOBIN", &programs);
    run(&mut crictl, &mut compiled, report)
}

/// Runs a command of `go`, and adds the packages that it compiles to `compiled`.
fn run(go: &mut Command, compiled: &mut usize, report: &mut impl FnMut(&str)) -> Result<(), NodeError> {
    // `-v` prints each package as it is compiled.
    let mut build = go
        .env("CGO_ENABLED", "0")
        .envs([FAST_GO_COMPILER])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|_| NodeError::Missing { missing: "`go` is not installed".to_owned() })?;
    let output = BufReader::new(build.stderr.take().expect("stderr is piped"));
    let mut problems = Vec::new();
    for line in output.lines().map_while(Result::ok) {
        if line.starts_with("go: downloading ") {
            continue;
        }
        // A package path has no spaces; compiler messages do.
        if line.contains(' ') {
            problems.push(line);
            continue;
        }
        *compiled += 1;
        if compiled.is_multiple_of(250) {
            report(&format!("compiled {compiled} of at most {MOST_PACKAGES} packages"));
        }
    }
    let status = build.wait().map_err(NodeError::at("waiting for", "go"))?;
    if !status.success() {
        let output = format!("{status}\n{}", problems.join("\n"));
        return Err(NodeError::Command { command: "go".to_owned(), output });
    }
    Ok(())
}

fn remove(directory: &Path) -> Result<(), NodeError> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(NodeError::at("removing", directory)(error))
        }
        _ => Ok(()),
    }
}
