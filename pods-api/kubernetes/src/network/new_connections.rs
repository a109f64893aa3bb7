//! The connections that no caller's share counts yet, because their clients have not sent the token of an
//! admitted caller.
//!
//! If there are too many, the server closes the oldest one, which has had the most time. So idle connections
//! do not keep other clients out. If one address has more than a quarter of them, the server closes the
//! oldest one of that address. So a client that connects without a pause closes only its own connections.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::task::AbortHandle;

/// The connections.
#[derive(Debug)]
pub(super) struct NewConnections {
    /// The oldest is first.
    connections: VecDeque<NewConnection>,
    capacity: usize,
}

/// Whether a caller's share counts a connection. The connection's task sets it.
#[derive(Debug, Clone, Default)]
pub struct Identified(Arc<AtomicBool>);

#[derive(Debug)]
struct NewConnection {
    task: AbortHandle,
    address: IpAddr,
    identified: Identified,
}

/// The most such connections with this limit of open files. The module `descriptors` reserves file
/// descriptors for them.
///
/// An agent opens a connection for each of its concurrent requests. 1,280 are enough for one that opens its
/// whole share of forwarded streams at once.
pub fn max_new_connections(open_files: Option<u64>) -> usize {
    (open_files.unwrap_or(u64::MAX) / 8).clamp(128, 1280) as usize
}

impl NewConnections {
    pub(super) fn new(capacity: usize) -> Self {
        Self { connections: VecDeque::new(), capacity }
    }

    /// Adds a connection that `task` serves. If there are too many, closes one and returns its address.
    pub(super) fn add(
        &mut self,
        task: AbortHandle,
        address: IpAddr,
        identified: Identified,
    ) -> Option<IpAddr> {
        self.connections.retain(|known| !known.task.is_finished() && !known.identified.get());
        let evicted = if self.connections.len() >= self.capacity { self.evict() } else { None };
        self.connections.push_back(NewConnection { task, address, identified });
        evicted
    }

    /// Closes the oldest connection, and returns its address. If the busiest address has more than a quarter
    /// of the capacity, closes the oldest one of that address.
    fn evict(&mut self) -> Option<IpAddr> {
        let mut counts = HashMap::<_, usize>::new();
        for connection in &self.connections {
            *counts.entry(connection.address).or_default() += 1;
        }
        let (busiest, count) = counts.into_iter().max_by_key(|(_, count)| *count)?;
        let is_greedy = count > self.capacity / 4;
        let oldest =
            if is_greedy { self.connections.iter().position(|known| known.address == busiest)? } else { 0 };
        let evicted = self.connections.remove(oldest)?;
        evicted.task.abort();
        Some(evicted.address)
    }
}

impl Identified {
    pub(super) fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::JoinSet;

    use super::*;

    const CAPACITY: u8 = 16;

    fn address(host: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, host])
    }

    #[tokio::test]
    async fn oldest_connection_without_a_caller_is_closed() {
        let (mut new, mut tasks) = (NewConnections::new(CAPACITY.into()), JoinSet::new());
        let mut connect = |host| {
            let identified = Identified::default();
            let task = tasks.spawn(std::future::pending::<()>());
            new.add(task.clone(), address(host), identified.clone());
            (task, identified)
        };
        let (first, identified) = connect(0);
        identified.set();
        let others: Vec<_> = (0..=CAPACITY).map(|host| connect(host).0).collect();
        while !others[0].is_finished() {
            tokio::task::yield_now().await;
        }
        assert!(!first.is_finished() && others[1..].iter().all(|task| !task.is_finished()));
    }

    #[tokio::test]
    async fn address_with_many_connections_loses_only_its_own() {
        let (mut new, mut tasks) = (NewConnections::new(CAPACITY.into()), JoinSet::new());
        let evicted = [1, 1, 2].into_iter().chain([3; 100]).filter_map(|host| {
            new.add(tasks.spawn(std::future::pending::<()>()), address(host), Identified::default())
        });
        assert_eq!(evicted.collect::<Vec<_>>(), vec![address(3); 103 - usize::from(CAPACITY)]);
    }
}
