//! Checks what the node needs, so that an error names what is missing.

use std::path::Path;

use rustix::process::geteuid;

use crate::{NodeError, Options, Runtime, Version, crio, programs};

const PROGRAMS: [&str; 8] = ["containerd", "ctr", "runc", "flock", "ip", "nsenter", "unshare", "openssl"];
const FILES: [&str; 2] = ["/bin/busybox", "/usr/lib/cni/bridge"];

/// Checks the requirements of a node without Kubernetes.
///
/// # Errors
///
/// The user is not root, or a program is missing. The error names it.
pub fn check_machine() -> Result<(), NodeError> {
    if !geteuid().is_root() {
        return Err(NodeError::NotRoot);
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_program =
        |name: &&str| std::env::split_paths(&path).any(|directory| directory.join(name).is_file());
    let program = PROGRAMS.iter().find(|name| !is_program(name));
    match program.or_else(|| FILES.iter().find(|file| !Path::new(file).exists())) {
        Some(name) => Err(NodeError::Missing { missing: format!("{name} is missing") }),
        None => Ok(()),
    }
}

/// Checks whether the programs of Kubernetes are there.
pub(crate) fn check_kubernetes(Options { version, runtime, .. }: Options) -> Result<(), NodeError> {
    if version == Version::Newest && !programs::are_built() {
        return Err(NodeError::Missing { missing: "the build of Kubernetes is missing".to_owned() });
    }
    if runtime == Runtime::Crio && !crio::directory().is_dir() {
        return Err(NodeError::CrioMissing);
    }
    if version == Version::Newest && !programs::is_containerd_installed() {
        return Err(NodeError::Missing { missing: "containerd 2.x is missing".to_owned() });
    }
    if version == Version::Oldest && !programs::is_oldest_installed() {
        return Err(NodeError::OldestMissing);
    }
    Ok(())
}
