//! Keeps the listening sockets in systemd's file descriptor store. Runs on the control thread.
//!
//! systemd holds them while the service restarts, also after a crash, and passes them to the next process. Meanwhile,
//! clients wait in their queues. The server gets the same signal for a restart and for a stop, so it never removes the
//! files of the sockets.
//!
//! With a socket unit, paths and modes would be configured in two places, and systemd could not leave the kubelet's
//! path to a kubelet.

use std::collections::BTreeMap;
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
    /// Returns the store, and the sockets of the previous process. `None` and no sockets without systemd. Changes the
    /// environment, so call this before any thread starts.
    pub(super) fn open() -> (Option<Self>, NamedSockets) {
        if !is_service_of_systemd() {
            return (None, NamedSockets::new());
        }
        let (names, mut passed) = (std::env::var("LISTEN_FDNAMES").unwrap_or_default(), ListenFd::from_env());
        let mut sockets = NamedSockets::new();
        for (index, name) in names.split(':').enumerate() {
            let unix = passed.take_unix_listener(index).ok().flatten().map(OwnedFd::from);
            let socket = unix.or_else(|| passed.take_tcp_listener(index).ok().flatten().map(OwnedFd::from));
            sockets.extend(socket.map(|socket| (name.to_owned(), socket)));
        }
        let stored = sockets.iter().map(|(name, socket)| (name.clone(), inode(socket))).collect();
        (Some(Self { stored }), sockets)
    }

    /// Makes systemd hold exactly these sockets. Sends only changes.
    pub(super) fn update(&mut self, sockets: &NamedSockets) {
        let current: BTreeMap<_, _> =
            sockets.iter().map(|(name, socket)| (name.clone(), inode(socket))).collect();
        let gone = self.stored.iter().filter(|(name, inode)| current.get(*name) != Some(inode));
        let removed =
            gone.map(|(name, _)| sd_notify::notify(&[NotifyState::FdStoreRemove, NotifyState::FdName(name)]));
        let new = sockets.iter().filter(|(name, _)| self.stored.get(*name) != current.get(*name));
        let added = new.map(|(name, socket)| {
            sd_notify::notify_with_fds(&[NotifyState::FdStore, NotifyState::FdName(name)], &[socket.as_fd()])
        });
        if let Err(error) = removed.chain(added).collect::<Result<(), _>>() {
            warn!(%error, "cannot give the sockets to systemd, so clients are refused during a restart");
        }
        self.stored = current;
    }
}

fn inode(socket: &OwnedFd) -> u64 {
    rustix::fs::fstat(socket).map_or(0, |status| status.st_ino)
}
