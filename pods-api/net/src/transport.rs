//! Transfers bytes between sockets and protocols: the worker threads, their io_uring and epoll drivers, and
//! the listening socket.
//!
//! A [`Reactor`] owns the [`Listener`] and one thread for each worker. A connection stays with one worker
//! until it closes, so threads share nothing of a connection. Each worker has a driver, which is either an
//! io_uring or epoll.

mod accept;
mod budget;
mod counters;
mod direct_send;
mod driver;
mod epoll;
mod listener;
mod notifier;
mod operation;
mod page_send;
mod probe;
mod protocol;
mod reactor;
mod resources;
mod ring;
mod send_buffers;
mod serve;
mod short_queue;
mod sleep;
mod start;
mod state;
mod table;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod turns;
mod worker;

pub use budget::{CallerId, WorkBudget};
pub use counters::{CloseReason, DriverKind, ReactorStatus, TransportCounters, WorkerCounter, WorkerStatus};
pub use listener::{BindError, Listener, ListenerConfig, OtherServer, Rebound, SocketGroup, SocketOwner};
pub use probe::{REGISTER_OPCODES, RingError, has_seccomp_filter};
pub use protocol::{Accept, Outgoing, Protocol, SocketRole};
pub use reactor::{Reactor, ReactorConfig, ReactorMonitor, ShutdownOutcome, TransportMode};
pub use resources::ReactorResources;
pub use send_buffers::MAX_UNREAD_SOCKETS;
pub use short_queue::ShortQueue;
pub use start::StartError;
