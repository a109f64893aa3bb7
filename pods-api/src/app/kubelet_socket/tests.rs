//! A kubelet and pods-api at the same path, with a clock that the test moves.

use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{UnixListener, UnixStream};

use tempfile::TempDir;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// A directory in place of /var/lib/kubelet, the path under test, and the clock.
struct PathBench {
    root: TempDir,
    path: KubeletPath,
    now: Instant,
}

impl PathBench {
    fn new() -> Self {
        let root = TempDir::new().unwrap();
        std::fs::create_dir(root.path().join("kubelet")).unwrap();
        let socket = root.path().join("kubelet/pods-api/pods-api.sock");
        Self { path: KubeletPath::new(ListenerConfig::new(socket)), root, now: Instant::now() }
    }

    fn socket(&self) -> &Path {
        &self.path.config.path
    }

    /// Moves the clock and checks the path.
    fn check_after(&mut self, time: Duration) -> Option<NewSocket> {
        self.now += time;
        self.path.check(self.now)
    }

    /// Starts a server as a kubelet does: removes the old socket, binds a temporary name, renames it.
    fn start_kubelet(&self) -> UnixListener {
        let _ = std::fs::remove_file(self.socket());
        std::fs::create_dir_all(self.socket().parent().unwrap()).unwrap();
        let temporary = self.socket().with_extension("tmp");
        let listener = UnixListener::bind(&temporary).unwrap();
        std::fs::rename(temporary, self.socket()).unwrap();
        listener
    }

    fn is_ours(&self) -> bool {
        self.path.state == PathState::Ours && UnixStream::connect(self.socket()).is_ok()
    }
}

#[test]
fn free_path_is_bound_at_once_with_the_mode_that_the_kubelet_gives_its_directory() {
    let mut node = PathBench::new();
    assert!(matches!(node.check_after(SECOND), Some(Some(_))));
    assert!(node.is_ours());
    let directory = std::fs::metadata(node.socket().parent().unwrap()).unwrap();
    assert_eq!(directory.permissions().mode() & 0o7777, 0o750);
    assert!(node.check_after(SECOND).is_none(), "nothing has changed");
}

#[test]
fn kubelet_takes_the_path_and_gets_it_back_when_it_restarts() {
    let mut node = PathBench::new();
    node.check_after(SECOND);
    for _ in 0..3 {
        let kubelet = node.start_kubelet();
        node.check_after(SECOND);
        assert!(matches!(node.path.state, PathState::Other(_)), "{:?}", node.path.state);
        for _ in 0..200 {
            assert!(node.check_after(SECOND).is_none(), "the path is the kubelet's while it runs");
        }
        drop(kubelet);
        for _ in 1..GRACE.as_secs() {
            assert!(node.check_after(SECOND).is_none(), "{:?}", node.path.state);
            assert_eq!(node.path.state, PathState::Reserved);
            assert!(UnixStream::connect(node.socket()).is_err());
        }
    }
}

#[test]
fn running_kubelet_gets_only_one_connection() {
    let mut node = PathBench::new();
    let kubelet = node.start_kubelet();
    for _ in 0..10 {
        node.check_after(SECOND);
    }
    kubelet.set_nonblocking(true).unwrap();
    assert_eq!(kubelet.incoming().map_while(Result::ok).count(), 1);
}

#[test]
fn losing_the_path_ends_accepting_on_the_old_socket() {
    let mut node = PathBench::new();
    node.check_after(SECOND);
    let _kubelet = node.start_kubelet();
    assert!(matches!(node.check_after(SECOND), Some(None)));
}

#[test]
fn path_is_taken_over_a_minute_after_the_kubelet_stopped() {
    for is_socket_removed in [false, true] {
        let mut node = PathBench::new();
        let kubelet = node.start_kubelet();
        assert!(node.check_after(SECOND).is_none());
        drop(kubelet);
        if is_socket_removed {
            std::fs::remove_file(node.socket()).unwrap();
        }
        assert!(node.check_after(GRACE - SECOND).is_none());
        assert!(matches!(node.check_after(SECOND), Some(Some(_))));
        assert!(node.is_ours());
    }
}

#[test]
fn socket_of_a_kubelet_that_stopped_before_the_start_is_kept_for_a_minute() {
    let mut node = PathBench::new();
    drop(node.start_kubelet());
    assert!(node.check_after(SECOND).is_none());
    assert!(node.check_after(GRACE - SECOND).is_none());
    assert!(node.check_after(SECOND).is_some());
    assert!(node.is_ours());
}

#[test]
fn socket_of_a_killed_pods_api_is_replaced_at_once() {
    let mut node = PathBench::new();
    drop(node.start_kubelet());
    std::fs::write(node.socket().with_file_name(".pods-api.sock.lock"), "4711\n").unwrap();
    assert!(node.check_after(SECOND).is_some());
    assert!(node.is_ours());
}

#[test]
fn deleted_socket_is_bound_again_at_once() {
    let mut node = PathBench::new();
    node.check_after(SECOND);
    std::fs::remove_dir_all(node.socket().parent().unwrap()).unwrap();
    assert!(matches!(node.check_after(SECOND), Some(Some(_))));
    assert!(node.is_ours());
}

#[test]
fn kubelet_directory_is_never_made() {
    let mut node = PathBench::new();
    node.check_after(SECOND);
    let directory = node.root.path().join("kubelet");
    std::fs::remove_dir_all(&directory).unwrap();
    assert!(matches!(node.check_after(SECOND), Some(None)));
    assert!(!directory.exists());
    assert!(node.path.state.to_string().contains("no kubelet runs here"), "{}", node.path.state);
    std::fs::create_dir(&directory).unwrap();
    node.check_after(SECOND);
    assert!(node.is_ours());
}

#[test]
fn another_file_at_the_path_is_left_alone_and_named() {
    let mut node = PathBench::new();
    std::fs::create_dir(node.socket().parent().unwrap()).unwrap();
    std::fs::write(node.socket(), "precious").unwrap();
    assert!(node.check_after(GRACE).is_none());
    assert!(node.path.state.to_string().contains("a regular file"), "{}", node.path.state);
    assert_eq!(std::fs::read(node.socket()).unwrap(), b"precious");
}
