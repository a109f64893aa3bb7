//! Reads what `/proc` shows about a process. A pidfd shows whether another process has got its ID.

use std::ffi::OsStr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

use procfs::FromRead as _;
use procfs::process::Stat;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{PidfdFlags, pidfd_open};

use super::identity::{Identify, Identity};
use crate::pod::Pid;

/// A process ID, and a pidfd that shows whether the process still runs.
#[derive(Debug)]
pub(super) struct Process {
    pid: Pid,
    pidfd: OwnedFd,
    is_certain: bool,
}

/// What `/proc` shows about a process.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ProcessInfo {
    /// The path of the executable. `None` if the server may not read it.
    pub(super) executable: Option<Arc<str>>,
    /// The name of the process, if there is no `executable`.
    pub(super) name: Option<Arc<str>>,
    pub(super) identity: Identity,
    /// Whether this is certainly the process that was meant. If not, another one may have got its ID.
    pub(super) is_certain: bool,
    /// Whether its user namespace is not that of this server. A user can have thousands of user IDs there.
    pub(super) has_mapped_users: bool,
}

impl Process {
    /// `pidfd` must refer to the process that had the ID `pid` when the descriptor was created.
    pub(super) fn new(pid: Pid, pidfd: OwnedFd) -> Self {
        Self { pid, pidfd, is_certain: true }
    }

    /// Finds the process that has this ID now. It is certainly the process that had the ID when it connected
    /// if `has_peer_its_pid` returns `true` afterwards, or if it is older than this server.
    pub(super) fn find(pid: Pid, has_peer_its_pid: impl FnOnce() -> bool) -> Option<Self> {
        Self::find_for_server(pid, has_peer_its_pid, "self")
    }

    /// `server` is the process ID of the server. Only tests pass another one than `self`.
    fn find_for_server(pid: Pid, has_peer_its_pid: impl FnOnce() -> bool, server: &str) -> Option<Self> {
        let pidfd = pidfd_open(rustix::process::Pid::from_raw(pid.as_raw())?, PidfdFlags::empty()).ok()?;
        let is_certain = has_peer_its_pid() || start_ticks(&pid.to_string())? < start_ticks(server)?;
        Some(Self { pid, pidfd, is_certain })
    }

    /// Reads what `/proc` shows about the process. `None` if it has ended by then, because another one may
    /// have its ID, or if `/proc` belongs to another PID namespace.
    pub(super) fn read(&self, identify: &dyn Identify) -> Option<ProcessInfo> {
        if !has_proc_of_this_namespace() {
            return None;
        }
        let executable = executable(self.pid);
        let info = ProcessInfo {
            name: if executable.is_none() { name(self.pid) } else { None },
            executable,
            identity: identify.identify(self.pid, self.pidfd.as_fd()),
            is_certain: self.is_certain,
            has_mapped_users: has_mapped_users(self.pid),
        };
        is_alive(self.pidfd.as_fd()).then_some(info)
    }
}

/// Whether any thread of the process still runs. The pidfd becomes readable when the process ends, and the
/// kernel does not reuse the process ID before that.
pub fn is_alive(pidfd: BorrowedFd<'_>) -> bool {
    let mut ended = [PollFd::from_borrowed_fd(pidfd, PollFlags::IN)];
    matches!(poll(&mut ended, Some(&Timespec { tv_sec: 0, tv_nsec: 0 })), Ok(0))
}

/// Whether `/proc` shows the PID namespace of this server.
pub fn has_proc_of_this_namespace() -> bool {
    let this = rustix::fs::readlink("/proc/self", Vec::new());
    this.is_ok_and(|number| number.to_bytes() == std::process::id().to_string().as_bytes())
}

pub(super) fn executable(pid: Pid) -> Option<Arc<str>> {
    let link = rustix::fs::readlink(format!("/proc/{pid}/exe"), Vec::new()).ok()?;
    Some(OsStr::from_bytes(link.as_bytes()).to_string_lossy().into())
}

/// The name of the process. Unlike the executable, it is readable without CAP_SYS_PTRACE.
fn name(pid: Pid) -> Option<Arc<str>> {
    let line = std::fs::read(format!("/proc/{pid}/comm")).ok()?;
    Some(String::from_utf8_lossy(&line).trim_end().into())
}

/// Whether the process is in another user namespace than this server. If the server may not read the
/// namespace, it compares the maps of user IDs.
fn has_mapped_users(pid: Pid) -> bool {
    match differs_from_server(pid, user_namespace) {
        Some(differs) => differs,
        None => differs_from_server(pid, user_map).unwrap_or(false),
    }
}

/// Whether `read` returns something else for the process than for this server. `None` if it fails for either.
fn differs_from_server(pid: Pid, read: fn(&str) -> Option<Vec<u8>>) -> Option<bool> {
    let of_process = read(&pid.to_string())?;
    let of_server = read("self")?;
    Some(of_process != of_server)
}

fn user_namespace(pid: &str) -> Option<Vec<u8>> {
    let link = rustix::fs::readlink(format!("/proc/{pid}/ns/user"), Vec::new()).ok()?;
    Some(link.into())
}

fn user_map(pid: &str) -> Option<Vec<u8>> {
    std::fs::read(format!("/proc/{pid}/uid_map")).ok()
}

/// The start time of a process, in clock ticks since the boot. `pid` can be `self`.
pub(super) fn start_ticks(pid: &str) -> Option<u64> {
    Stat::from_file(format!("/proc/{pid}/stat")).ok().map(|stat| stat.starttime)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::process::{Child, Command, Stdio};
    use std::sync::Mutex;

    use pods_api_process::testing::eventually;
    use pods_api_testnode::{Need, can_run};

    use super::super::NoProcesses;
    use super::*;

    /// A child process that ends on drop.
    struct Sleeper(RefCell<Child>);

    impl Sleeper {
        fn spawn() -> Self {
            Self::start("sleep", &["60"])
        }

        fn start(program: &str, arguments: &[&str]) -> Self {
            let child = Command::new(program).args(arguments).stdin(Stdio::null()).spawn().unwrap();
            Self(RefCell::new(child))
        }

        fn pid(&self) -> Pid {
            Pid::new(self.0.borrow().id().cast_signed()).unwrap()
        }

        fn process(&self) -> Process {
            let pid = self.pid();
            let raw = rustix::process::Pid::from_raw(pid.as_raw()).unwrap();
            Process::new(pid, pidfd_open(raw, PidfdFlags::empty()).unwrap())
        }
    }

    impl Drop for Sleeper {
        fn drop(&mut self) {
            let child = self.0.get_mut();
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    #[test]
    fn running_process_is_read() {
        let sleeper = Sleeper::spawn();
        let process = sleeper.process();
        let info = process.read(&NoProcesses).unwrap();
        assert!(info.executable.is_some() && info.is_certain && !info.has_mapped_users);
        assert_eq!(info.identity, Identity::Unknown);
    }

    #[test]
    fn process_in_another_user_namespace_has_mapped_users() {
        if !can_run(&[Need::UserNamespace]) {
            return;
        }
        let sleeper = Sleeper::start("unshare", &["--user", "sleep", "60"]);
        eventually("the process has its namespace", || has_mapped_users(sleeper.pid()));
    }

    #[test]
    fn ended_process_is_not_read() {
        let sleeper = Sleeper::spawn();
        let process = sleeper.process();
        sleeper.0.borrow_mut().kill().unwrap();
        let mut ended = [PollFd::new(&process.pidfd, PollFlags::IN)];
        assert_eq!(poll(&mut ended, Some(&Timespec { tv_sec: 20, tv_nsec: 0 })), Ok(1));
        assert_eq!(process.read(&NoProcesses), None);
        sleeper.0.borrow_mut().wait().unwrap();
        assert_eq!(process.read(&NoProcesses), None);
    }

    /// Ends the process while it is identified.
    #[derive(Debug)]
    struct Ends(Mutex<Child>);

    impl Identify for Ends {
        fn identify(&self, _: Pid, _: BorrowedFd<'_>) -> Identity {
            let mut child = self.0.lock().unwrap();
            child.kill().unwrap();
            child.wait().unwrap();
            Identity::Pod { uid: "of another process".into(), container: None }
        }
    }

    #[test]
    fn data_is_discarded_if_the_process_ends_during_the_read() {
        let child = Command::new("sleep").arg("60").stdin(Stdio::null()).spawn().unwrap();
        let pid = Pid::new(child.id().cast_signed()).unwrap();
        let raw = rustix::process::Pid::from_raw(pid.as_raw()).unwrap();
        let process = Process::new(pid, pidfd_open(raw, PidfdFlags::empty()).unwrap());
        assert_eq!(process.read(&Ends(Mutex::new(child))), None);
    }

    #[test]
    fn only_processes_older_than_the_server_are_certain_without_a_pidfd() {
        let started = |sleeper: &Sleeper| start_ticks(&sleeper.pid().to_string()).unwrap();
        let old = Sleeper::spawn();
        // The start time is in clock ticks, so the second process must start in a later one.
        let new = loop {
            let new = Sleeper::spawn();
            if started(&new) > started(&old) {
                break new;
            }
        };
        let [old_pid, new_pid] = [&old, &new].map(Sleeper::pid);
        let is_certain = |pid, server: Pid| {
            Process::find_for_server(pid, || false, &server.to_string()).map(|process| process.is_certain)
        };
        assert_eq!(is_certain(old_pid, new_pid), Some(true));
        assert_eq!(is_certain(new_pid, old_pid), Some(false));
        assert!(!Process::find(new_pid, || false).unwrap().is_certain);
        assert!(Process::find(new_pid, || true).unwrap().is_certain);
        drop(old);
        assert_eq!(is_certain(old_pid, new_pid), None);
    }
}
