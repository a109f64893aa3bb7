//! Tests of the owners and modes of the socket and its directory.

use super::*;

const THIS: &str = "transport::listener::tests::modes";

#[test]
fn modes_do_not_depend_on_the_umask() {
    for helper in ["helper_binds_with_umask_0", "helper_binds_with_umask_077"] {
        let root = TempDir::new().unwrap();
        Helper::start(&format!("{THIS}::{helper}"), root.path()).passes();
    }
}

// Checked while servers start again and again.
#[test]
fn files_never_have_more_permissions_than_configured() {
    let root = TempDir::new().unwrap();
    let directory = root.path().join("pods-api");
    let mut server = Helper::start(&format!("{THIS}::helper_rebinds_with_umask_0"), root.path());
    let mut seen = 0;
    while seen < 2_000 {
        let Ok(entries) = std::fs::read_dir(&directory) else { continue };
        if let Ok(status) = std::fs::metadata(&directory) {
            assert_eq!(status.permissions().mode() & 0o7777 & !0o750, 0);
        }
        for entry in entries.flatten() {
            let Ok(status) = std::fs::symlink_metadata(entry.path()) else { continue };
            seen += usize::from(status.file_type().is_socket());
            let mode = status.permissions().mode();
            assert_eq!(mode & 0o177, 0, "{:?} has mode {mode:o}", entry.path());
        }
    }
    server.wait_for("rebound");
    server.kill();
}

#[test]
fn socket_and_new_directory_have_the_group() {
    let root = TempDir::new().unwrap();
    let own = rustix::process::getgid().as_raw();
    // Without root, a process can only set its own groups.
    let gid = if rustix::process::geteuid().is_root() { own + 4242 } else { own };
    let group = Some(SocketGroup::Id(gid));
    let listener = Listener::bind(ListenerConfig { mode: 0o660, group, ..config(&root) }).unwrap();
    let group_of = |path: &Path| std::fs::metadata(path).unwrap().gid();
    assert_eq!((mode(listener.path()), group_of(listener.path())), (0o660, gid));
    assert_eq!(group_of(listener.path().parent().unwrap()), gid);
}

#[test]
fn other_users_need_write_permission_to_connect() {
    if !can_run(&[Need::OtherUsers]) {
        return;
    }
    let root = TempDir::new().unwrap();
    Helper::start(&format!("{THIS}::helper_connects_as_another_user"), root.path()).passes();
}

fn binds_with_umask(umask: u32) {
    rustix::process::umask(Mode::from_raw_mode(umask));
    let directory = helper_directory().join("made/pods-api");
    for bits in [0o600, 0o660, 0o666, 0o400] {
        let path = directory.join(format!("{bits:o}.sock"));
        let listener = Listener::bind(ListenerConfig { mode: bits, ..ListenerConfig::new(&path) }).unwrap();
        assert_eq!(mode(listener.path()), bits);
        assert_eq!(mode(&path.with_file_name(format!(".{bits:o}.sock.lock"))), 0o600);
    }
    assert_eq!((mode(&directory), mode(directory.parent().unwrap())), (0o750, 0o750));
}

#[test]
#[ignore = "runs in a process of its own, started by other tests"]
fn helper_binds_with_umask_0() {
    binds_with_umask(0);
}

#[test]
#[ignore = "runs in a process of its own, started by other tests"]
fn helper_binds_with_umask_077() {
    binds_with_umask(0o077);
}

#[test]
#[ignore = "runs in a process of its own, started by other tests"]
fn helper_rebinds_with_umask_0() {
    rustix::process::umask(Mode::empty());
    let path = helper_directory().join("pods-api/pods-api.sock");
    loop {
        let mut listener = Listener::bind(ListenerConfig::new(&path)).unwrap();
        std::fs::remove_dir_all(path.parent().unwrap()).unwrap();
        listener.check().unwrap().unwrap();
        println!("rebound");
    }
}

#[test]
#[ignore = "runs in a process of its own, started by other tests"]
fn helper_connects_as_another_user() {
    let root = helper_directory();
    std::fs::set_permissions(&root, PermissionsExt::from_mode(0o755)).unwrap();
    let bind = |bits: u32| {
        let path = root.join(format!("{bits:o}.sock"));
        Listener::bind(ListenerConfig { mode: bits, ..ListenerConfig::new(path) }).unwrap()
    };
    let (readable, writable) = (bind(0o444), bind(0o622));
    let other = rustix::process::Uid::from_raw(65534);
    // Changes only this thread, so that others can still remove the files.
    rustix::thread::set_thread_res_uid(other, other, rustix::process::Uid::ROOT).unwrap();
    let refused = UnixStream::connect(readable.path()).unwrap_err();
    let accepted = UnixStream::connect(writable.path());
    rustix::thread::set_thread_res_uid(other, rustix::process::Uid::ROOT, rustix::process::Uid::ROOT)
        .unwrap();
    assert_eq!(refused.kind(), std::io::ErrorKind::PermissionDenied);
    assert!(accepted.is_ok());
}
