//! Tests of the capabilities that the server keeps. They need root, because other users have none.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;

use rustix::fs::{Gid, Mode, Uid, chmod, chown};

use super::manifest;
use crate::harness::{BINARY, Server, Setup, TIMEOUT, TRANSPORTS, eventually, is_root, stderr, succeed};

const CHOWN: u64 = 1 << 0;
const SYS_PTRACE: u64 = 1 << 19;
const BPF: u64 = 1 << 39;
const OTHER_USER: u32 = 65534;

/// The value of a field in the status of each thread.
fn of_each_thread(server: &Server, field: &str) -> BTreeSet<String> {
    let tasks = fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap();
    let read = |task: fs::DirEntry| {
        let status = fs::read_to_string(task.path().join("status")).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix(field)).unwrap();
        line.trim_start_matches(':').trim().to_owned()
    };
    let values: Vec<_> = tasks.map(|task| read(task.unwrap())).collect();
    assert!(values.len() > 3, "workers, store, manifest and control");
    values.into_iter().collect()
}

#[test]
fn every_thread_keeps_only_the_necessary_capabilities() {
    if !is_root() {
        return;
    }
    for (arguments, kept) in
        [(&[][..], SYS_PTRACE), (&["--socket-group=65534", "--socket-mode=0660"], SYS_PTRACE | CHOWN)]
    {
        for transport in TRANSPORTS {
            let server = Setup::new().examples().argument(transport).arguments(arguments).start();
            succeed(&mut server.client_command(&["get", "pods", "-A"]));
            let only = |value: String| BTreeSet::from([value]);
            // If the eBPF programs are loaded, some kernels require CAP_BPF for access to their maps.
            let (_, report) = server.http("/readyz?verbose");
            let needs_bpf = report.contains("[+]ebpf ok: attached")
                && pods_api::source::kernel::does_map_access_need_capability();
            let kept = if needs_bpf { kept | BPF } else { kept };
            for set in ["CapPrm", "CapEff", "CapBnd"] {
                assert_eq!(of_each_thread(&server, set), only(format!("{kept:016x}")), "{set}");
            }
            for set in ["CapInh", "CapAmb"] {
                assert_eq!(of_each_thread(&server, set), only(format!("{:016x}", 0)), "{set}");
            }
            assert_eq!(of_each_thread(&server, "NoNewPrivs"), only("1".to_owned()));
            assert!(server.log().contains("dropped capabilities"), "{}", server.log());
        }
    }
}

#[test]
fn new_socket_has_the_same_group() {
    if !is_root() {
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
    if !is_root() {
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
    if !is_root() {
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
