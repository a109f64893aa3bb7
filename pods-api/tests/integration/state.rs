//! A state directory that is damaged, that a killed server has left, or that someone removes.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::harness::{Server, Setup, TIMEOUT, binary, eventually};

/// Starts a server that reads every file of the state directory.
fn start(state: &Path) -> Server {
    let state = format!("--state-dir={}", state.display());
    Setup::new().examples().kubernetes().arguments(&[&state, "--kubernetes-listen=127.0.0.1:0"]).start()
}

#[test]
fn damaged_file_is_reported_once_and_kept() {
    const FILES: [&str; 6] = ["pods", "pods.journal", "revision", "accepted-tokens", "token-keys", "token"];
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

/// The content and the mode of each file. `None` if one is missing.
fn read_all(state: &Path, names: &[&str]) -> Option<Vec<(Vec<u8>, u32)>> {
    let paths = names.iter().map(|name| state.join(name));
    paths
        .map(|path| Some((fs::read(&path).ok()?, path.metadata().ok()?.permissions().mode() & 0o777)))
        .collect()
}

/// Removes the directory in one step, because the server can write to it at any time.
fn remove(state: &Path) {
    let bin = tempfile::tempdir_in(state.parent().unwrap()).unwrap();
    fs::rename(state, bin.path().join("state")).unwrap();
}

#[test]
fn removed_directory_is_restored() {
    const FILES: [&str; 6] =
        ["ca/tls.crt", "ca/tls.key", "token", "kubeconfig", "revision", ".handover.sock.lock"];
    let parent = tempfile::tempdir().unwrap();
    let state = &parent.path().join("state");
    let files = || {
        eventually("all files", TIMEOUT, || {
            state.join("handover.sock").exists().then(|| read_all(state, &FILES))?
        })
    };
    let mut first = start(state);
    let written = files();
    remove(state);
    assert_eq!(files(), written);
    assert_eq!(state.metadata().unwrap().permissions().mode() & 0o777, 0o700);

    // The second server has only read the keys. It is stopped before it notices the removal.
    let mut second = first.beside(&[]);
    first.wait_for_log("idle until a stop signal");
    assert!(first.stop().success());
    remove(state);
    assert!(second.stop().success());
    assert_eq!(read_all(state, &FILES[..3]).unwrap(), written[..3]);
}

#[test]
fn removed_files_are_restored_but_a_withdrawn_token_is_not() {
    const FILES: [&str; 3] = ["pods", "accepted-tokens", "token-keys"];
    let state = tempfile::tempdir().unwrap();
    let (state, saved) = (state.path(), crate::support::release::recorded("90467359/state"));
    for name in FILES {
        fs::copy(saved.join(name), state.join(name)).unwrap();
    }
    let _server = start(state);
    for name in ["token"].into_iter().chain(FILES) {
        fs::remove_file(state.join(name)).unwrap();
    }
    let restored = eventually("the files", TIMEOUT, || read_all(state, &FILES));
    assert_eq!(restored, FILES.map(|name| (fs::read(saved.join(name)).unwrap(), 0o600)));
    assert!(!state.join("token").exists());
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
