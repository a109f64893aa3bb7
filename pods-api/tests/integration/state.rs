//! Starts with a state directory that is damaged, or that a killed server has left.

use std::fs;
use std::path::Path;

use crate::harness::{Server, Setup, binary};

/// Starts a server that reads every file of the state directory.
fn start(state: &Path) -> Server {
    let state = format!("--state-dir={}", state.display());
    Setup::new().examples().kubernetes().arguments(&[&state, "--kubernetes-listen=127.0.0.1:0"]).start()
}

#[test]
fn damaged_file_is_reported_once_and_kept() {
    const FILES: [&str; 5] = ["pods", "revision", "accepted-tokens", "token-keys", "token"];
    const DAMAGE: &[u8] = b"\0\xff\0\xff";
    let state = tempfile::tempdir().unwrap();
    FILES.iter().for_each(|name| fs::write(state.path().join(name), DAMAGE).unwrap());
    for expected in [1, 0] {
        let mut server = start(state.path());
        assert!(server.stop().success());
        let log = server.log();
        for name in FILES {
            let path = format!("{}: ", state.path().join(name).display());
            let warnings = log.lines().filter(|line| line.contains("WARN") && line.contains(&path));
            assert_eq!(warnings.count(), expected, "{name}");
            assert_eq!(fs::read(state.path().join(format!("{name}.unusable"))).unwrap(), DAMAGE);
        }
    }
    assert!(
        binary().arg("kubeconfig").arg("--state-dir").arg(state.path()).output().unwrap().status.success()
    );
}

#[test]
fn unfinished_files_of_a_killed_server_are_removed() {
    let state = tempfile::tempdir().unwrap();
    fs::create_dir(state.path().join("ca")).unwrap();
    let (unfinished, others) = (["pods.new-4711", "ca/tls.key.new-1"], ["notes", "pods.new-york"]);
    unfinished.iter().chain(&others).for_each(|name| fs::write(state.path().join(name), "half").unwrap());
    let _server = start(state.path());
    let exists = |name| state.path().join(name).exists();
    assert_eq!((unfinished.map(exists), others.map(exists)), ([false; 2], [true; 2]));
}
