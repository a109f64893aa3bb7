//! The process that opened a connection, or the pod that has identified itself by a token.
//!
//! The worker reads a process once, when it accepts the connection. SO_PEERCRED gives its ID, its user and
//! its group, which stay those of the process that connected, even if it passes its socket to another one.
//! The map `pods_processes`, or else `/proc/PID/cgroup`, gives its cgroup, whose path names the pod.
//!
//! The kernel can reuse a process ID. So what is read by process ID counts only if the peer still has its ID
//! afterwards. An eBPF program proves that, or a pidfd of the peer (SO_PEERPIDFD, from Linux 6.5 on).
//!
//! Where neither exists, root needs no proof, because such a node would otherwise serve nobody. To pass for
//! another process, it would have to exit and let that one get its ID before the server has read `/proc`. No
//! accident does that, and an entry does not stop a hostile root anyway.
//!
//! Unsafe: rustix reads credentials into a type whose process ID cannot be 0, but the kernel reports 0 for a
//! process of another PID namespace. And rustix supports neither SO_PEERPIDFD nor SO_PEERGROUPS. So this
//! module reads the socket options itself.
//!
//! Other proofs do not work. The kernel does not record when a connection was made, so a start time only
//! helps for a process that is older than the server. `sock_diag` does not find a peer in another network
//! namespace. A hook on `connect` needs fentry or LSM programs, which some hosts refuse. And to show that no
//! process with this ID has ended since the listen queue was last empty, the server would need a timer, and
//! would still refuse some callers by chance.
#![allow(unsafe_code)]

use std::fmt;
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use rustix::io::Errno;
use smallvec::SmallVec;

use super::identity::{Identify, Identity};
use super::policy::Policy;
use super::process::{Process, ProcessInfo, executable};
use crate::pod::{Pid, PodUid};

/// The overflow user and group, which own nothing. Used for a socket without credentials.
const OVERFLOW_ID: u32 = 65534;

/// The user and the group of a caller that has neither: it uses a TCP connection. No process has this ID, and
/// no access rule can name it.
const NO_ID: u32 = u32::MAX;

/// The most supplementary groups of a process (NGROUPS_MAX).
const MAX_GROUPS: usize = 65536;

/// Who opened a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The process ID at connect time. `None` for a process that this PID namespace does not show.
    pub pid: Option<Pid>,
    /// The effective user at connect time.
    pub uid: u32,
    /// The effective group at connect time.
    pub gid: u32,
    /// The supplementary groups at connect time, as far as access rules are about them.
    pub groups: SmallVec<[u32; 4]>,
    /// The path of the executable. `None` if it could not be read, or if it might be that of another process.
    pub executable: Option<Arc<str>>,
    /// The client's end of a TCP connection.
    pub address: Option<SocketAddr>,
    /// Where the process runs. Unknown if the result might be about another process.
    pub identity: Identity,
    /// Whether the server has found a process with the caller's ID, but cannot prove that it is the one that
    /// connected. Before Linux 6.5, only eBPF can. Only root then has an identity.
    pub lacks_proof: bool,
    /// Whether it has connected to the kubelet's socket path.
    pub is_at_kubelet_path: bool,
    /// The caller whose share the connection uses, if that does not follow from the other fields. Has no
    /// influence on what the caller may do.
    pub charged: Option<PeerKey>,
}

/// Identifies a caller: all connections with the same key use one share and one rate limit.
///
/// No pod and no user can get more than one share and that of [`PeerKey::Unidentified`], however many
/// programs they run and however many user IDs they have. Only root on the host has one share for each
/// program.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum PeerKey {
    /// All processes of a pod.
    Pod(PodUid),
    /// All processes of root on the host with this executable, or with this name if the server may not read
    /// that.
    RootProgram(Arc<str>),
    /// All other processes of a user on the host.
    User(u32),
    /// All processes that the server cannot identify. A pod can start such processes with any user ID.
    Unidentified,
}

impl Peer {
    /// Reads the peer of a connected UNIX socket. A socket without credentials is an unknown peer with the
    /// overflow user's ID.
    pub fn of(socket: BorrowedFd<'_>, identify: &dyn Identify, policy: &Policy) -> Self {
        // struct ucred is pid, uid and gid, each of 32 bits.
        let mut credentials = [0; 3];
        let Ok(3) = read_option(socket, libc::SO_PEERCRED, &mut credentials) else {
            return Self::unknown(OVERFLOW_ID, OVERFLOW_ID);
        };
        let [pid, uid, gid] = credentials;

        let mut peer = Self::unknown(uid, gid);
        peer.groups = read_groups(socket, policy);
        peer.pid = Pid::new(pid.cast_signed());
        let Some(pid) = peer.pid else { return peer };

        if let Some(identity) = identify.identify_in_kernel(socket, pid) {
            // The executable is read by process ID, so it counts only if the peer has that ID afterwards.
            let executable = executable(pid).filter(|_| identify.has_peer_its_pid(socket) == Some(true));
            return Self { identity, executable, ..peer };
        }

        // The kernel has no answer, so read `/proc`. If that fails too, the identity stays unknown.
        match find_process(socket, pid, identify).and_then(|process| process.read(identify)) {
            Some(info) => peer.with_process(info),
            None => peer,
        }
    }

    /// Adds what the server has read about the process that connected.
    fn with_process(self, info: ProcessInfo) -> Self {
        let ProcessInfo { executable, name, identity, is_certain, has_mapped_users } = info;
        let is_on_host = identity == Identity::Host;
        let charged = match name {
            // Only root on the host may choose its share by a name. It could also copy its executable.
            Some(name) if self.uid == 0 && is_on_host => Some(PeerKey::RootProgram(name)),
            _ => None,
        };
        let lacks_proof = !is_certain;
        let identified = Self { executable, identity, charged, lacks_proof, ..self.clone() };

        if lacks_proof && self.uid != 0 {
            // This may be another process. The caller uses its share, but gets none of its rights.
            return Self { charged: Some(identified.key()), lacks_proof, ..self };
        }
        if has_mapped_users && is_on_host {
            // In a user namespace, a user can have thousands of IDs. They must not get a share each.
            return Self { charged: Some(PeerKey::Unidentified), ..identified };
        }
        identified
    }

    /// Creates a peer of which only the user and the group are known.
    pub fn unknown(uid: u32, gid: u32) -> Self {
        let groups = SmallVec::new();
        let identity = Identity::Unknown;
        Self {
            pid: None,
            uid,
            gid,
            groups,
            executable: None,
            address: None,
            identity,
            lacks_proof: false,
            is_at_kubelet_path: false,
            charged: None,
        }
    }

    /// Creates a pod that has identified itself by a token. Its user and groups are not known.
    pub fn of_pod(uid: PodUid) -> Self {
        Self { identity: Identity::Pod { uid, container: None }, ..Self::anonymous() }
    }

    /// Creates a process of the host of which only the user and the group are known.
    pub fn on_host(uid: u32, gid: u32) -> Self {
        Self { identity: Identity::Host, ..Self::unknown(uid, gid) }
    }

    /// Creates a caller on a TCP connection that has not identified itself.
    pub fn anonymous() -> Self {
        Self::unknown(NO_ID, NO_ID)
    }

    /// The effective user. `None` if only a token has identified the caller, or nothing.
    pub fn user(&self) -> Option<u32> {
        (self.uid != NO_ID).then_some(self.uid)
    }

    /// The UID of the pod that the caller runs in.
    pub fn pod(&self) -> Option<&PodUid> {
        match &self.identity {
            Identity::Pod { uid, .. } => Some(uid),
            Identity::Host | Identity::Unknown => None,
        }
    }

    /// Whether it is certain which process has connected and whether it runs in a pod.
    pub fn is_known(&self) -> bool {
        self.identity != Identity::Unknown
    }

    /// Whether the caller is a member of a group, by its effective or a supplementary one.
    pub(crate) fn is_in_group(&self, gid: u32) -> bool {
        self.gid == gid || self.groups.contains(&gid)
    }

    /// The caller whose share this connection uses.
    pub fn key(&self) -> PeerKey {
        if let Some(charged) = &self.charged {
            return charged.clone();
        }
        match (&self.identity, &self.executable) {
            (Identity::Pod { uid, .. }, _) => PeerKey::Pod(uid.clone()),
            (Identity::Host, Some(program)) if self.uid == 0 => PeerKey::RootProgram(program.clone()),
            (Identity::Host, _) => PeerKey::User(self.uid),
            (Identity::Unknown, _) => PeerKey::Unidentified,
        }
    }
}

impl fmt::Display for Peer {
    /// Describes the caller in error messages.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.user() {
            None => f.write_str("a TCP connection")?,
            Some(uid) => {
                write!(f, "uid {uid}, gid {}", self.gid)?;
                match self.pid {
                    Some(pid) => write!(f, ", pid {pid}")?,
                    None => f.write_str(", no pid in the server's PID namespace")?,
                }
            }
        }
        if let Some(executable) = &self.executable {
            write!(f, ", {executable}")?;
        }
        if let Some(address) = &self.address {
            write!(f, ", address {address}")?;
        }
        match &self.identity {
            Identity::Pod { uid, .. } => write!(f, ", pod UID {uid}"),
            Identity::Host => f.write_str(", in no pod"),
            Identity::Unknown => f.write_str(", unknown whether in a pod"),
        }
    }
}

/// Finds the process that connected. Without SO_PEERPIDFD (before Linux 6.5) and without eBPF, this is
/// certain only for a process that is older than this server: it had its process ID before any client could
/// connect.
fn find_process(socket: BorrowedFd<'_>, pid: Pid, identify: &dyn Identify) -> Option<Process> {
    match read_pidfd(socket) {
        Ok(pidfd) => Some(Process::new(pid, pidfd)),
        Err(Errno::NOPROTOOPT) => {
            let mut has_its_pid = None;
            let process = Process::find(pid, || {
                has_its_pid = identify.has_peer_its_pid(socket);
                has_its_pid == Some(true)
            });
            // Root needs no proof, but must not pass for a process that is known to be another one.
            if has_its_pid == Some(false) { None } else { process }
        }
        // Already gone and waited for, or we are out of descriptors.
        Err(_) => None,
    }
}

/// Whether the kernel lacks SO_PEERPIDFD. Some distributions have added it to kernels before Linux 6.5.
pub fn lacks_peer_pidfd() -> bool {
    UnixStream::pair().is_ok_and(|(one, _other)| matches!(read_pidfd(one.as_fd()), Err(Errno::NOPROTOOPT)))
}

fn read_pidfd(socket: BorrowedFd<'_>) -> Result<OwnedFd, Errno> {
    let mut pidfd = [0];
    if read_option(socket, libc::SO_PEERPIDFD, &mut pidfd)? != 1 {
        return Err(Errno::INVAL);
    }
    // SAFETY: the kernel has just created this descriptor for us, and nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(pidfd[0].cast_signed()) })
}

/// Reads the supplementary groups that rules are about. A process can have 65,536 groups, so the connection
/// does not keep the others.
fn read_groups(socket: BorrowedFd<'_>, policy: &Policy) -> SmallVec<[u32; 4]> {
    let mut groups = vec![0; 32];
    let mut read = read_option(socket, libc::SO_PEERGROUPS, &mut groups);
    if read == Err(Errno::RANGE) {
        groups.resize(MAX_GROUPS, 0);
        read = read_option(socket, libc::SO_PEERGROUPS, &mut groups);
    }
    groups.truncate(read.unwrap_or(0));
    groups.into_iter().filter(|gid| policy.is_about_group(*gid)).collect()
}

/// Reads a socket option that consists of 32-bit numbers. Returns how many there are.
fn read_option(socket: BorrowedFd<'_>, name: libc::c_int, values: &mut [u32]) -> Result<usize, Errno> {
    let mut length = libc::socklen_t::try_from(size_of_val(values)).expect("at most 256 KiB");
    // SAFETY: `values` is valid for writes of `length` bytes, any bytes are valid numbers, and both outlive
    // the call.
    let result = unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            name,
            values.as_mut_ptr().cast(),
            &raw mut length,
        )
    };
    if result == 0 {
        Ok(length as usize / size_of::<u32>())
    } else {
        Err(Errno::from_io_error(&std::io::Error::last_os_error()).expect("the kernel gave an error number"))
    }
}

#[cfg(test)]
mod tests {
    use pods_api_testnode::{Need, can_run};

    use super::super::NoProcesses;
    use super::*;

    fn no_rules() -> Policy {
        Policy::new(Vec::new())
    }

    #[derive(Debug)]
    struct InPod;

    impl Identify for InPod {
        fn identify(&self, pid: Pid, _: BorrowedFd<'_>) -> Identity {
            assert_eq!(Some(pid), Pid::new(std::process::id().cast_signed()));
            Identity::Pod { uid: "pod-1".into(), container: None }
        }
    }

    #[test]
    fn peer_of_a_socket_pair_is_this_process() {
        let (one, _other) = UnixStream::pair().unwrap();
        let peer = Peer::of(one.as_fd(), &NoProcesses, &no_rules());
        assert_eq!(peer.pid, Pid::new(std::process::id().cast_signed()));
        assert_eq!(peer.uid, rustix::process::geteuid().as_raw());
        assert_eq!(peer.gid, rustix::process::getegid().as_raw());
        let exe = std::env::current_exe().unwrap();
        assert_eq!(peer.executable.as_deref(), exe.to_str());
        assert_eq!(peer.key(), Peer::of(one.as_fd(), &NoProcesses, &no_rules()).key());
    }

    #[test]
    fn only_groups_that_rules_are_about_are_kept() {
        if !can_run(&[Need::OtherUsers]) {
            return;
        }
        let groups: Vec<_> = (1..=65_536).map(rustix::process::Gid::from_raw).collect();
        // Changes only the thread of this test.
        rustix::thread::set_thread_groups(&groups).unwrap();
        let (one, _other) = UnixStream::pair().unwrap();
        let policy = ["uid=0", "gid=990", "gid=65536", "gid=70000"].map(|rule| rule.parse().unwrap());
        let peer = Peer::of(one.as_fd(), &NoProcesses, &Policy::new(policy.into()));
        assert_eq!(peer.groups.to_vec(), [990, 65_536]);
    }

    #[test]
    fn caller_is_a_pod_or_a_program_of_root_or_a_user() {
        let (one, _other) = UnixStream::pair().unwrap();
        assert_eq!(Peer::of(one.as_fd(), &InPod, &no_rules()).key(), PeerKey::Pod("pod-1".into()));
        let host = |uid, executable: &str| Peer {
            identity: Identity::Host,
            executable: Some(executable.into()),
            ..Peer::unknown(uid, 0)
        };
        assert_eq!(host(0, "/bin/agent").key(), PeerKey::RootProgram("/bin/agent".into()));
        assert_ne!(host(0, "/bin/agent").key(), host(0, "/bin/other").key());
        assert_eq!(host(1000, "/tmp/copy-1").key(), host(1000, "/tmp/copy-2").key(), "copies are one caller");
    }

    #[test]
    fn unidentified_callers_share_one_share_whatever_their_user() {
        for uid in [0, 1, 1000] {
            assert_eq!(Peer::unknown(uid, 0).key(), PeerKey::Unidentified);
        }
    }

    #[test]
    fn process_that_is_not_certain_uses_its_share_but_only_root_gets_its_identity() {
        let identity = Identity::Pod { uid: "pod-1".into(), container: None };
        for (uid, expected) in [(1000, Identity::Unknown), (0, identity.clone())] {
            let peer = Peer::unknown(uid, 0).with_process(ProcessInfo {
                executable: None,
                name: None,
                identity: identity.clone(),
                is_certain: false,
                has_mapped_users: false,
            });
            assert_eq!((peer.key(), peer.identity), (PeerKey::Pod("pod-1".into()), expected));
        }
    }

    #[test]
    fn mapped_users_get_no_share_of_their_own() {
        let peer = Peer::unknown(100_001, 0).with_process(ProcessInfo {
            name: None,
            executable: None,
            identity: Identity::Host,
            is_certain: true,
            has_mapped_users: true,
        });
        assert_eq!((peer.key(), peer.identity), (PeerKey::Unidentified, Identity::Host));
    }

    #[test]
    fn socket_without_credentials_has_an_unknown_peer() {
        let file = std::fs::File::open("/dev/null").unwrap();
        assert_eq!(Peer::of(file.as_fd(), &InPod, &no_rules()), Peer::unknown(65534, 65534));
    }

    #[test]
    fn peer_is_described() {
        let mut peer = Peer::unknown(1000, 100);
        assert_eq!(
            peer.to_string(),
            "uid 1000, gid 100, no pid in the server's PID namespace, unknown whether in a pod"
        );
        peer.pid = Pid::new(7);
        peer.executable = Some("/bin/agent".into());
        peer.identity = Identity::Host;
        assert_eq!(peer.to_string(), "uid 1000, gid 100, pid 7, /bin/agent, in no pod");
        for (peer, text) in [
            (Peer::of_pod("u-1".into()), "a TCP connection, pod UID u-1"),
            (
                Peer { address: "10.0.0.7:4711".parse().ok(), ..Peer::anonymous() },
                "a TCP connection, address 10.0.0.7:4711, unknown whether in a pod",
            ),
        ] {
            assert_eq!(peer.to_string(), text);
        }
    }
}
