mod modes;

use std::io::{Read as _, Write as _};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt, symlink};
use std::os::unix::net::{UnixDatagram, UnixListener, UnixStream};

use pods_api_testnode::{Need, can_run};
use tempfile::TempDir;

use super::*;
use crate::transport::testing::{Helper, helper_directory, wait_for_the_test};

const THIS: &str = "transport::listener::tests";

fn config(directory: &TempDir) -> ListenerConfig {
    ListenerConfig::new(directory.path().join("pods-api/pods-api.sock"))
}

fn mode(path: &Path) -> u32 {
    std::fs::symlink_metadata(path).unwrap().permissions().mode() & 0o7777
}

fn inode(path: &Path) -> u64 {
    std::fs::symlink_metadata(path).unwrap().ino()
}

fn names(directory: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(directory).unwrap();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// Connects to `path`, and checks that `listener` accepts the connection.
fn assert_serves(listener: &Listener, path: &Path) {
    let mut client = UnixStream::connect(path).unwrap();
    let server = rustix::net::accept(listener.socket()).unwrap();
    UnixStream::from(server).write_all(b"x").unwrap();
    let mut answer = String::new();
    client.read_to_string(&mut answer).unwrap();
    assert_eq!(answer, "x");
}

#[test]
fn directory_is_created_and_remains() {
    let root = TempDir::new().unwrap();
    let listener = Listener::bind(config(&root)).unwrap();
    let path = listener.path().to_owned();
    assert_serves(&listener, &path);
    assert_eq!((mode(&path), mode(path.parent().unwrap())), (0o600, 0o750));
    assert_eq!(names(path.parent().unwrap()), [".pods-api.sock.lock", "pods-api.sock"]);
    drop(listener);
    assert_eq!(names(path.parent().unwrap()), Vec::<String>::new());
}

#[test]
fn every_user_can_search_the_directory_of_a_public_socket() {
    let root = TempDir::new().unwrap();
    let listener = Listener::bind(ListenerConfig { mode: 0o666, ..config(&root) }).unwrap();
    assert_eq!(mode(listener.path().parent().unwrap()), 0o751);
}

// Clients mount the directory.
#[test]
fn existing_directory_keeps_its_inode_and_mode() {
    let root = TempDir::new().unwrap();
    let directory = root.path().join("pods-api");
    std::fs::create_dir(&directory).unwrap();
    std::fs::set_permissions(&directory, PermissionsExt::from_mode(0o711)).unwrap();
    let before = inode(&directory);
    for _ in 0..20 {
        let listener = Listener::bind(config(&root)).unwrap();
        assert_serves(&listener, listener.path());
    }
    assert_eq!((inode(&directory), mode(&directory)), (before, 0o711));
}

#[test]
fn socket_of_a_killed_server_is_replaced() {
    let root = TempDir::new().unwrap();
    let mut server = Helper::start(&format!("{THIS}::helper_serves"), root.path());
    server.wait_for("bound");
    let path = config(&root).path;
    std::fs::write(path.with_file_name(".pods-api.sock.new"), "cut off between bind and rename").unwrap();
    server.kill();
    let left = inode(&path);
    assert!(UnixStream::connect(&path).is_err());

    let listener = Listener::bind(config(&root)).unwrap();
    assert_serves(&listener, &path);
    assert_ne!(inode(&path), left);
    assert_eq!(mode(&path), 0o600);
    assert_eq!(names(path.parent().unwrap()), [".pods-api.sock.lock", "pods-api.sock"]);
}

/// Imitates a killed server that used `io_uring`: the lock is free, but the socket still listens.
fn socket_without_server(root: &TempDir) -> UnixListener {
    let listener = Listener::bind(config(root)).unwrap();
    listener.keep_files();
    let socket = UnixListener::from(listener.socket().try_clone().unwrap());
    socket.set_nonblocking(false).unwrap();
    drop(listener);
    // The child process of another test shares the lock until its `exec`.
    while Listener::is_locked(&config(root).path) {
        std::thread::yield_now();
    }
    socket
}

#[test]
fn socket_that_closes_after_its_server_has_ended_is_replaced() {
    let root = TempDir::new().unwrap();
    let socket = socket_without_server(&root);
    std::thread::spawn(move || socket.incoming().take(3).count());
    assert!(Listener::bind(config(&root)).unwrap().is_in_place().unwrap());
}

#[test]
fn socket_that_stays_open_without_the_lock_is_not_replaced() {
    let root = TempDir::new().unwrap();
    let _socket = socket_without_server(&root);
    assert!(matches!(Listener::bind(config(&root)).unwrap_err(), BindError::Served { .. }));
}

#[test]
fn second_server_fails_and_names_the_first() {
    let root = TempDir::new().unwrap();
    let mut first = Helper::start(&format!("{THIS}::helper_serves"), root.path());
    first.wait_for("bound");
    let path = config(&root).path;
    let before = inode(&path);
    let client = UnixStream::connect(&path).unwrap();

    let error = Listener::bind(config(&root)).unwrap_err();
    let text = error.to_string();
    let BindError::Served { owner, .. } = error else { panic!("{text}") };
    assert_eq!(owner.pid, Some(first.pid()));
    assert_eq!(owner.executable, Some(std::env::current_exe().unwrap()));
    for part in ["another path with --socket", &first.pid().to_string()] {
        assert!(text.contains(part), "{text}");
    }
    assert_eq!(inode(&path), before);
    assert!(UnixStream::connect(&path).is_ok());
    drop(client);
}

// A server keeps its path even if its socket was deleted.
#[test]
fn second_server_fails_after_the_socket_of_the_first_was_deleted() {
    let root = TempDir::new().unwrap();
    let mut first = Helper::start(&format!("{THIS}::helper_serves"), root.path());
    first.wait_for("bound");
    std::fs::remove_file(config(&root).path).unwrap();
    let error = Listener::bind(config(&root)).unwrap_err();
    assert!(matches!(error, BindError::Locked { pid, .. } if pid == Some(first.pid())), "{error}");
}

// Other programs, such as a kubelet, do not use the lock.
#[test]
fn socket_of_another_program_is_not_removed() {
    let root = TempDir::new().unwrap();
    let path = config(&root).path;
    std::fs::create_dir(path.parent().unwrap()).unwrap();
    let _foreign = UnixListener::bind(&path).unwrap();
    let before = inode(&path);
    let error = Listener::bind(config(&root)).unwrap_err();
    assert!(
        matches!(&error, BindError::Served { owner, .. } if owner.pid == Some(std::process::id())),
        "{error}"
    );
    assert_eq!(inode(&path), before);
}

// A running server refuses connections between its bind and its listen.
#[test]
fn socket_that_listens_late_is_not_stale() {
    let root = TempDir::new().unwrap();
    let path = config(&root).path;
    std::fs::create_dir(path.parent().unwrap()).unwrap();
    let socket = rustix::net::socket(AddressFamily::UNIX, SocketType::STREAM, None).unwrap();
    rustix::net::bind(&socket, &rustix::net::SocketAddrUnix::new(&path).unwrap()).unwrap();
    let path = SocketPath::find(&path).unwrap().unwrap();
    let stale_after = Duration::from_secs(2);
    let start = std::time::Instant::now();
    let examining = std::thread::spawn(move || examine(&path, stale_after));
    rustix::net::listen(&socket, 1).unwrap();
    // On a busy machine, this thread can be so late that the socket is stale.
    let is_too_late = start.elapsed() >= stale_after;
    assert!(matches!(examining.join().unwrap().unwrap(), SocketState::Served(_)) || is_too_late);
}

#[test]
fn other_files_are_not_replaced() {
    let root = TempDir::new().unwrap();
    let path = config(&root).path;
    std::fs::create_dir(path.parent().unwrap()).unwrap();
    let refused = |kind: &str| {
        let before = inode(&path);
        let error = Listener::bind(config(&root)).unwrap_err();
        assert!(error.to_string().contains(kind), "{error}");
        assert_eq!(inode(&path), before);
    };
    std::fs::write(&path, "precious").unwrap();
    refused("a regular file");
    std::fs::remove_file(&path).unwrap();
    std::fs::create_dir_all(path.join("precious")).unwrap();
    refused("a directory");
    std::fs::remove_dir_all(&path).unwrap();
    let datagram = UnixDatagram::bind(&path).unwrap();
    refused("a datagram socket");
    drop(datagram);
}

#[test]
fn empty_directory_at_the_path_of_a_socket_is_replaced() {
    let root = TempDir::new().unwrap();
    let path = config(&root).path;
    std::fs::create_dir_all(&path).unwrap();
    assert_eq!(OtherServer::find(&path).unwrap(), OtherServer::None);
    let mut listener = Listener::bind(config(&root)).unwrap();
    std::fs::remove_file(&path).unwrap();
    std::fs::create_dir(&path).unwrap();
    assert_eq!(listener.check().unwrap(), Some(Rebound::SocketReplaced));
    assert!(listener.is_in_place().unwrap());

    drop(listener);
    let error = Listener::bind(ListenerConfig::new(root.path().join("pods-api"))).unwrap_err();
    assert!(error.to_string().contains("a directory"), "this path is meant as a directory: {error}");
}

#[test]
fn symbolic_links_are_not_followed() {
    let root = TempDir::new().unwrap();
    let path = config(&root).path;
    let directory = path.parent().unwrap();
    let elsewhere = root.path().join("elsewhere");
    std::fs::create_dir(&elsewhere).unwrap();
    symlink(&elsewhere, directory).unwrap();
    let error = Listener::bind(config(&root)).unwrap_err();
    assert!(matches!(&error, BindError::Symlink { path } if path == directory), "{error}");
    assert_eq!(names(&elsewhere), Vec::<String>::new());

    std::fs::remove_file(directory).unwrap();
    std::fs::create_dir(directory).unwrap();
    for name in ["pods-api.sock", ".pods-api.sock.lock"] {
        symlink(elsewhere.join("target"), directory.join(name)).unwrap();
        let error = Listener::bind(config(&root)).unwrap_err();
        assert!(matches!(&error, BindError::Symlink { .. }), "{error}");
        assert_eq!(names(&elsewhere), Vec::<String>::new());
        std::fs::remove_file(directory.join(name)).unwrap();
    }
}

#[test]
fn symbolic_link_further_up_is_followed() {
    let root = TempDir::new().unwrap();
    std::fs::create_dir(root.path().join("data")).unwrap();
    symlink(root.path().join("data"), root.path().join("kubelet")).unwrap();
    let path = root.path().join("kubelet/pods-api/pods-api.sock");
    let listener = Listener::bind(ListenerConfig::new(&path)).unwrap();
    assert_serves(&listener, &root.path().join("data/pods-api/pods-api.sock"));
}

#[test]
fn long_path_is_bound_and_reachable_by_a_shorter_one() {
    let root = TempDir::new().unwrap();
    let directory = root.path().join("d".repeat(200));
    let listener = Listener::bind(ListenerConfig::new(directory.join("pods-api.sock"))).unwrap();
    let shortcut = root.path().join("short");
    symlink(&directory, &shortcut).unwrap();
    assert_serves(&listener, &shortcut.join("pods-api.sock"));
}

#[test]
fn too_long_file_name_is_rejected() {
    let root = TempDir::new().unwrap();
    let with_name_of = |length| ListenerConfig::new(root.path().join("n".repeat(length)));
    let listener = Listener::bind(with_name_of(80)).unwrap();
    assert_serves(&listener, listener.path());
    let error = Listener::bind(with_name_of(81)).unwrap_err();
    assert!(matches!(error, BindError::NameTooLong { length: 81, limit: 80, .. }), "{error}");
}

#[test]
fn deleted_socket_is_bound_again() {
    let root = TempDir::new().unwrap();
    let mut listener = Listener::bind(config(&root)).unwrap();
    let path = listener.path().to_owned();
    assert_eq!(listener.check().unwrap(), None);
    std::fs::remove_file(&path).unwrap();
    assert_eq!(listener.check().unwrap(), Some(Rebound::SocketDeleted));
    assert_serves(&listener, &path);
    assert_eq!(mode(&path), 0o600);
    assert_eq!(listener.check().unwrap(), None);
    assert!(matches!(Listener::bind(config(&root)).unwrap_err(), BindError::Served { .. }));
}

#[test]
fn deleted_directory_is_created_again() {
    let root = TempDir::new().unwrap();
    let mut listener = Listener::bind(config(&root)).unwrap();
    let path = listener.path().to_owned();
    std::fs::remove_dir_all(path.parent().unwrap()).unwrap();
    assert_eq!(listener.check().unwrap(), Some(Rebound::DirectoryReplaced));
    assert_serves(&listener, &path);
    assert_eq!((mode(&path), mode(path.parent().unwrap())), (0o600, 0o750));
    drop(listener);
    assert_eq!(names(path.parent().unwrap()), Vec::<String>::new());
}

#[test]
fn deleted_lock_is_taken_again_with_the_socket() {
    let root = TempDir::new().unwrap();
    let mut listener = Listener::bind(config(&root)).unwrap();
    let path = listener.path().to_owned();
    for entry in std::fs::read_dir(path.parent().unwrap()).unwrap() {
        std::fs::remove_file(entry.unwrap().path()).unwrap();
    }
    assert_eq!(listener.check().unwrap(), Some(Rebound::SocketDeleted));
    std::fs::remove_file(&path).unwrap();
    assert!(matches!(Listener::bind(config(&root)).unwrap_err(), BindError::Locked { .. }));
}

#[test]
fn path_is_bound_again_after_another_server_has_gone() {
    let root = TempDir::new().unwrap();
    let mut listener = Listener::bind(config(&root)).unwrap();
    let path = listener.path().to_owned();
    std::fs::remove_file(&path).unwrap();
    let other = UnixListener::bind(&path).unwrap();
    let theirs = inode(&path);
    assert!(matches!(listener.check().unwrap_err(), BindError::Served { .. }));
    assert_eq!(inode(&path), theirs);
    drop(other);
    assert_eq!(listener.check().unwrap(), Some(Rebound::SocketReplaced));
    assert_serves(&listener, &path);
}

#[test]
fn listener_removes_only_its_own_socket() {
    let root = TempDir::new().unwrap();
    let listener = Listener::bind(config(&root)).unwrap();
    let path = listener.path().to_owned();
    std::fs::remove_file(&path).unwrap();
    let _other = UnixListener::bind(&path).unwrap();
    drop(listener);
    assert!(UnixStream::connect(&path).is_ok());
}

#[test]
#[ignore = "runs in a process of its own, started by other tests"]
fn helper_serves() {
    let _listener =
        Listener::bind(ListenerConfig::new(helper_directory().join("pods-api/pods-api.sock"))).unwrap();
    println!("bound");
    wait_for_the_test();
}
