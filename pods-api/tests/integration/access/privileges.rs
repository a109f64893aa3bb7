//! Tests of the capabilities that the server keeps.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;

use rustix::fs::{Gid, Mode, Uid, chmod, chown};
use rustix::thread::CapabilitySet;

use super::manifest;
use crate::harness::{BINARY, Need, Setup, TIMEOUT, can_run, eventually, stderr, succeed, transports};
use crate::support::capabilities::assert_keeps_only;

const OTHER_USER: u32 = 65534;

#[test]
fn every_thread_keeps_only_the_necessary_capabilities() {
    if !can_run(&[Need::Capabilities(
        CapabilitySet::SYS_PTRACE | CapabilitySet::CHOWN | CapabilitySet::SETPCAP,
    )]) {
        return;
    }
    for (arguments, kept) in [
        (&[][..], CapabilitySet::SYS_PTRACE),
        (&["--socket-group=65534", "--socket-mode=0660"], CapabilitySet::SYS_PTRACE | CapabilitySet::CHOWN),
    ] {
        for transport in transports() {
            let server = Setup::new().examples().argument(transport).arguments(arguments).start();
            succeed(&mut server.client_command(&["get", "pods", "-A"]));
            assert_keeps_only(&server, kept);
            server.wait_for_log("dropped capabilities");
        }
    }
}

#[test]
fn new_socket_has_the_same_group() {
    if !can_run(&[Need::OtherUsers]) {
        return;
    }
    let server = Setup::new().examples().arguments(&["--socket-group=65534", "--socket-mode=0660"]).start();
    let owned = |path: &Path| fs::metadata(path).ok().map(|status| (status.gid(), status.mode() & 0o777));
    assert_eq!(owned(&server.socket()), Some((OTHER_USER, 0o660)));
    fs::remove_file(server.socket()).unwrap();
    eventually("the server to bind a new socket", TIMEOUT, || owned(&server.socket()));
    assert_eq!(owned(&server.socket()), Some((OTHER_USER, 0o660)));
    succeed(&mut server.client_command(&["get", "pods", "-A"]));
}

#[test]
fn error_names_the_capability_that_a_group_needs() {
    if !can_run(&[Need::Capabilities(CapabilitySet::SETPCAP)]) {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new("setpriv");
    command.args(["--bounding-set=-chown", BINARY, "serve", "--sources=manifest", "--admin=none"]);
    command
        .args(["--socket-group=65534", "--socket-mode=0660", "--socket"])
        .arg(directory.path().join("x.sock"));
    let error = stderr(&command.output().unwrap());
    assert!(error.contains("--socket-group needs the capability CHOWN"), "{error}");
}

#[test]
fn manifests_of_other_users_must_be_readable_by_everyone() {
    if !can_run(&[Need::OtherUsers]) {
        return;
    }
    let server = Setup::new().start();
    let write = |file: &str, uid: &str, owner: u32, mode: u32| {
        // Rename the complete file, so that the server never reads it with another owner.
        let path = server.manifests().join(format!(".{file}"));
        fs::write(&path, manifest(uid, file.trim_end_matches(".json"), "s3cr3t", "1")).unwrap();
        chown(&path, Some(Uid::from_raw(owner)), Some(Gid::from_raw(owner))).unwrap();
        chmod(&path, Mode::from_raw_mode(mode)).unwrap();
        fs::rename(path, server.manifests().join(file)).unwrap();
    };
    write("of-root.json", "7c0f6a52-0000-4000-8000-0000000000d1", 0, 0o600);
    write("readable.json", "7c0f6a52-0000-4000-8000-0000000000d2", OTHER_USER, 0o644);
    write("secret.json", "7c0f6a52-0000-4000-8000-0000000000d3", OTHER_USER, 0o600);
    eventually("the readable manifests to be served", TIMEOUT, || {
        let list = succeed(&mut server.client_command(&["get", "pods", "-A"]));
        (list.contains("of-root") && list.contains("readable")).then_some(())
    });
    eventually("the unreadable manifest to be reported", TIMEOUT, || {
        let (_, checks) = server.http("/readyz?verbose");
        (checks.contains("secret.json") && checks.to_lowercase().contains("permission denied")).then_some(())
    });
}
