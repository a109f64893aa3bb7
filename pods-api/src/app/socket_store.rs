//! Keeps the listening sockets in systemd's file descriptor store. Runs on the control thread.
//!
//! systemd holds them while the service restarts, also after a crash, and passes them to the next process.
//! Meanwhile, clients wait in their queues. The server gets the same signal for a restart and for a stop, so
//! it never removes the files of the sockets.
//!
//! With a socket unit, paths and modes would be configured in two places, and systemd could not leave the
//! kubelet's path to a kubelet.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};

use listenfd::ListenFd;
use sd_notify::NotifyState;
use tracing::warn;

use super::health::is_service_of_systemd;
use super::sockets::NamedSockets;

/// What systemd holds for this service.
#[derive(Debug)]
pub(super) struct SocketStore {
    /// The inode of each socket, by its name.
    stored: BTreeMap<String, u64>,
}

impl SocketStore {
    /// Returns the store, and the sockets of the previous process. `None` and no sockets without systemd.
    /// Changes the environment, so call this before any thread starts.
    pub(super) fn open() -> (Option<Self>, NamedSockets) {
        if !is_service_of_systemd() {
            return (None, NamedSockets::new());
        }
        let names = std::env::var("LISTEN_FDNAMES").unwrap_or_default();
        let mut passed = ListenFd::from_env();
        let mut sockets = NamedSockets::new();
        for (index, name) in names.split(':').enumerate() {
            if let Ok(Some(unix)) = passed.take_unix_listener(index) {
                sockets.insert(name.to_owned(), unix.into());
            } else if let Ok(Some(tcp)) = passed.take_tcp_listener(index) {
                sockets.insert(name.to_owned(), tcp.into());
            }
        }
        (Some(Self { stored: inodes(&sockets) }), sockets)
    }

    /// Makes systemd hold exactly these sockets. Sends only changes.
    pub(super) fn update(&mut self, sockets: &NamedSockets) {
        let current = inodes(sockets);
        if let Err(error) = self.send_changes(sockets, &current) {
            warn!(%error, "cannot give the sockets to systemd, so clients are refused during a restart");
        }
        self.stored = current;
    }

    /// Removes the sockets that are gone or replaced, and then adds the new ones. `current` has the inodes of
    /// `sockets`.
    fn send_changes(&self, sockets: &NamedSockets, current: &BTreeMap<String, u64>) -> io::Result<()> {
        let has_changed = |name: &str| self.stored.get(name) != current.get(name);
        for name in self.stored.keys().filter(|name| has_changed(name)) {
            sd_notify::notify(&[NotifyState::FdStoreRemove, NotifyState::FdName(name)])?;
        }
        for (name, socket) in sockets.iter().filter(|(name, _)| has_changed(name)) {
            sd_notify::notify_with_fds(
                &[NotifyState::FdStore, NotifyState::FdName(name)],
                &[socket.as_fd()],
            )?;
        }
        Ok(())
    }
}

fn inodes(sockets: &NamedSockets) -> BTreeMap<String, u64> {
    sockets.iter().map(|(name, socket)| (name.clone(), inode(socket))).collect()
}

fn inode(socket: &OwnedFd) -> u64 {
    rustix::fs::fstat(socket).map_or(0, |status| status.st_ino)
}
