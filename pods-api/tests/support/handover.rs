//! Servers that replace each other.

pub(crate) mod load;

use std::fs;
use std::path::PathBuf;

use load::{Addresses, Load, Versions};
use serde_json::json;
use tempfile::TempDir;

use crate::harness::{Server, Setup, pod_manifest};
use crate::support::port::ReservedPort;

/// The directories that the servers of a test share, and their port for plain HTTP.
pub(crate) struct Shared {
    pub(crate) directory: TempDir,
    pub(crate) http: ReservedPort,
}

impl Shared {
    pub(crate) fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("kubelet")).unwrap();
        Self { directory, http: ReservedPort::new() }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn kubelet_socket(&self) -> PathBuf {
        self.path("kubelet/pods-api/pods-api.sock")
    }

    /// A server with only a state directory.
    pub(crate) fn plain(&self) -> Setup {
        Setup::new().argument(&format!("--state-dir={}", self.path("state").display()))
    }

    /// A server with every listener.
    pub(crate) fn setup(&self) -> Setup {
        self.plain().kubernetes().arguments(&load::LIMITS).arguments(&[
            &format!("--kubelet-socket={}", self.kubelet_socket().display()),
            &format!("--kubernetes-http={}", self.http.number()),
            "--kubernetes-listen=127.0.0.1:0",
            "--allow=unknown",
            &format!("--allow=uid={}", rustix::process::geteuid().as_raw()),
        ])
    }

    pub(crate) fn load(&self, server: &Server) -> Load {
        Load::start(&Addresses {
            grpc: vec![server.socket(), self.kubelet_socket()],
            kubernetes: server.kubernetes_socket(),
            http: self.http.address(),
            kubeconfig: self.path("state/kubeconfig"),
            admin: server.admin().unwrap(),
        })
    }
}

/// Adds a pod, changes one, and removes one.
pub(crate) fn change_pods(server: &Server, round: u32, versions: &mut Versions) {
    for name in [format!("pod-{round}"), "changed".to_owned()] {
        let metadata = json!({"name": name, "uid": name, "labels": {"version": round.to_string()}});
        server.write_manifest(&format!("{name}.json"), &pod_manifest(&metadata));
        versions.insert(format!("{name}-node-1"), round.to_string());
    }
    if let Some(old) = round.checked_sub(2) {
        server.remove_manifest(&format!("pod-{old}.json"));
        versions.remove(&format!("pod-{old}-node-1"));
    }
}
