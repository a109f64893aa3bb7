//! Looks up the host name of the API server or of a proxy, and chooses among its addresses. Any thread can
//! connect.
//!
//! A connection starts a DNS lookup, or shares the one that runs. If that is slow or fails, the connection
//! uses the last answer. It tries the addresses in the order of the answer, and also those that arrive
//! meanwhile. An attempt includes the TLS handshake, because an old address can belong to another server.
//!
//! An address that has failed keeps its place, so that it gets connections again as soon as it is back. Its
//! failure only shortens the wait before the next address is tried beside it.
//!
//! The answers are global, because clients are created anew whenever a file of the credentials changes.
//!
//! A slow name server must not cut the server off from a healthy API server, so it keeps the last answer. The
//! C library does not return a record's TTL, and a cache with a fixed lifetime would use an old address
//! although DNS works. So every connection still asks, and uses the last answer only if the new one is late.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use pods_api_process::blocking::Blocking;
use pods_api_process::durations::format_age;
use pods_api_process::{causes, lock};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tower::BoxError;

/// The timeout for connecting, including the lookup and the TLS handshake. A lookup that has run for this
/// long may hang for ever, so the next connection starts another one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Connections wait for a lookup until it has run for this long. So while DNS works, none uses an old
/// address.
const HEAD_START: Duration = Duration::from_millis(200);

/// How long an attempt runs before the next address is tried beside it. RFC 8305 has 250 ms for TCP alone.
/// That would multiply the handshakes at a busy API server.
const ATTEMPT_DELAY: Duration = Duration::from_secs(1);

/// The same for an address that has failed. If it is back, it is this far ahead of the next one, and wins.
const FAILED_ATTEMPT_DELAY: Duration = Duration::from_millis(25);

/// The C library waits 5 s for a dead name server, once for each search domain.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(60);

/// `doctor` reports a lookup that takes this long. It is the shortest timeout that resolv.conf can set.
const SLOW_LOOKUP: Duration = Duration::from_secs(1);

/// For how long `doctor` reports a lookup that has ended.
const REPORTED_FOR: Duration = Duration::from_secs(300);

/// The hosts of this process. Locked to create a client, and for a report.
static HOSTS: Mutex<Vec<Arc<Host>>> = Mutex::new(Vec::new());

/// The addresses of a host, with the port 0, or why there are none.
type Resolved = Result<Vec<SocketAddr>, String>;

/// A host name or an IP address, and what is known about its addresses.
pub(super) struct Host {
    name: String,
    look_up: Box<dyn Fn(String) -> BoxFuture<'static, Resolved> + Send + Sync>,
    /// The end of a lookup wakes the connections.
    state: watch::Sender<HostState>,
}

/// A DNS lookup that is slow or fails.
#[derive(Debug)]
pub struct DnsProblem {
    pub description: String,
    /// Whether the last answer has an address that has not failed.
    pub has_address: bool,
}

#[derive(Default)]
struct HostState {
    /// The answer of the last lookup that has succeeded.
    addresses: Vec<SocketAddr>,
    /// The addresses whose last attempt has failed or was slow.
    failed: Vec<SocketAddr>,
    /// When each running lookup has started. The oldest is first.
    running: Vec<Instant>,
    last_lookup: Option<EndedLookup>,
}

struct EndedLookup {
    started: Instant,
    ended: Instant,
    error: Option<String>,
}

/// The problems of all hosts.
pub fn problems() -> Vec<DnsProblem> {
    lock(&HOSTS).iter().filter_map(|host| host.problem()).collect()
}

impl Host {
    /// Returns the host of this process that has this name, as it stands in a URL.
    pub(super) fn named(name: &str) -> Arc<Self> {
        let name = name.trim_matches(['[', ']']);
        let mut hosts = lock(&HOSTS);
        if let Some(host) = hosts.iter().find(|host| host.name == name) {
            return host.clone();
        }
        // The kubeconfig names another host now.
        hosts.retain(|host| Arc::strong_count(host) > 1);
        let host = Self::new(name, |name| ask_system(name).boxed());
        hosts.push(host.clone());
        host
    }

    fn new(
        name: &str,
        look_up: impl Fn(String) -> BoxFuture<'static, Resolved> + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self { name: name.to_owned(), look_up: Box::new(look_up), state: watch::Sender::default() })
    }

    /// Calls `attempt` with the addresses of the host, whose port is 0, and returns the first success.
    pub(super) async fn connect<S, F>(
        self: Arc<Self>,
        attempt: impl Fn(SocketAddr) -> F,
    ) -> Result<S, BoxError>
    where
        S: Send + 'static,
        F: Future<Output = Result<S, BoxError>> + Send + 'static,
    {
        if let Ok(address) = self.name.parse::<IpAddr>() {
            let connected = timeout(CONNECT_TIMEOUT, attempt((address, 0).into())).await;
            return connected.unwrap_or_else(|_| Err(timed_out()));
        }

        let deadline = Instant::now() + CONNECT_TIMEOUT;
        let mut states = self.state.subscribe();
        let lookup = self.start_or_share_lookup();
        // If the lookup takes longer than this, begin with the addresses of the last one.
        let _ = timeout_at(lookup + HEAD_START, states.wait_for(|state| !state.is_running(lookup))).await;

        self.try_addresses(attempt, lookup, states, deadline).await
    }

    /// Tries the addresses in turn, and returns the first success. The next attempt begins when the newest
    /// one has failed or is slow, and a slow one goes on. Fails at `deadline`, or when all addresses have
    /// failed and the lookup that started at `lookup` has ended.
    async fn try_addresses<S, F>(
        self: Arc<Self>,
        attempt: impl Fn(SocketAddr) -> F,
        lookup: Instant,
        mut states: watch::Receiver<HostState>,
        deadline: Instant,
    ) -> Result<S, BoxError>
    where
        S: Send + 'static,
        F: Future<Output = Result<S, BoxError>> + Send + 'static,
    {
        let mut attempts = FuturesUnordered::new();
        let mut tried = Vec::new();
        let mut errors = Vec::new();
        // The address of the newest attempt, until that has failed or is slow.
        let mut awaited = None;
        let mut slow_at = deadline;
        loop {
            // Read this first. Otherwise, the answer could arrive in between, and its addresses would be
            // missed.
            let awaits_lookup = states.borrow_and_update().is_running(lookup);
            let next = states.borrow().next_address(&tried);
            if awaited.is_none()
                && let Some(address) = next
            {
                let connecting = attempt(address);
                attempts.push(async move { (address, connecting.await) });
                tried.push(address);
                awaited = Some(address);
                slow_at = Instant::now() + states.borrow().attempt_delay(address, &tried);
            }
            if attempts.is_empty() && !awaits_lookup {
                break;
            }

            tokio::select! {
                Some((address, result)) = attempts.next() => match result {
                    Ok(stream) => {
                        self.record_success(address);
                        if !attempts.is_empty() {
                            tokio::spawn(timeout(ATTEMPT_DELAY, self.record_late_successes(attempts)));
                        }
                        return Ok(stream);
                    }
                    Err(error) => {
                        self.record_failure(address);
                        errors.push((address, error));
                        if awaited == Some(address) {
                            awaited = None;
                        }
                    }
                },
                () = sleep_until(slow_at), if awaited.is_some() => {
                    if let Some(address) = awaited.take() {
                        self.record_failure(address);
                    }
                }
                // A lookup has ended, and may have brought new addresses.
                _ = states.changed() => {}
                () = sleep_until(deadline) => break,
            }
        }
        Err(self.explain(lookup, errors))
    }

    /// Lets the attempts that have lost go on. Otherwise, a distant address that is back would lose each
    /// time, and stay failed.
    async fn record_late_successes<S>(
        self: Arc<Self>,
        mut attempts: FuturesUnordered<impl Future<Output = (SocketAddr, Result<S, BoxError>)>>,
    ) {
        while let Some((address, result)) = attempts.next().await {
            if result.is_ok() {
                self.record_success(address);
            }
        }
    }

    /// Starts a lookup, unless a recent one is running. Returns the start of the lookup that a new connection
    /// waits for, which identifies it.
    fn start_or_share_lookup(self: &Arc<Self>) -> Instant {
        let now = Instant::now();
        let mut shared = None;
        self.update_quietly(|state| {
            shared = state.running.last().copied().filter(|started| now < *started + CONNECT_TIMEOUT);
            if shared.is_none() {
                state.running.push(now);
            }
        });
        if let Some(started) = shared {
            return started;
        }

        // In a task, so that the next connection gets the answer if this one gives up.
        let host = self.clone();
        tokio::spawn(async move {
            let answer = (host.look_up)(host.name.clone()).await;
            host.state.send_modify(|state| state.record_lookup(now, answer));
        });
        now
    }

    fn record_success(&self, address: SocketAddr) {
        self.update_quietly(|state| state.failed.retain(|other| *other != address));
    }

    fn record_failure(&self, address: SocketAddr) {
        self.update_quietly(|state| {
            if !state.failed.contains(&address) {
                state.failed.push(address);
            }
        });
    }

    /// Changes the state, and wakes no connection.
    fn update_quietly(&self, update: impl FnOnce(&mut HostState)) {
        self.state.send_if_modified(|state| {
            update(state);
            false
        });
    }

    /// Returns the error of a connection. Without a current answer, a failed address proves nothing about the
    /// server, so the error names the lookup.
    fn explain(&self, lookup: Instant, errors: Vec<(SocketAddr, BoxError)>) -> BoxError {
        let state = self.state.borrow();
        // A name can have addresses at which no server ever listens. The error of a handshake says more.
        let of_known_addresses = errors.into_iter().filter(|(address, _)| state.addresses.contains(address));
        let of_known_address = of_known_addresses.min_by_key(|(_, error)| is_of_socket(error));
        let error = match of_known_address {
            Some((_, error)) => error,
            None => timed_out(),
        };

        let outcome = if state.is_running(lookup) {
            format!("takes more than {} s", CONNECT_TIMEOUT.as_secs())
        } else if let Some(EndedLookup { error: Some(reason), .. }) = &state.last_lookup {
            format!("has failed: {reason}")
        } else {
            return error;
        };
        let mut text = format!("the DNS lookup of {} {outcome}", self.name);
        if !state.addresses.is_empty() {
            let cause = causes::chain(&*error).last().unwrap_or(&*error);
            text += &format!(", and its last known address does not connect: {cause}");
        }
        text.into()
    }

    /// Describes a lookup that has failed or was slow recently, or a running one that is slow.
    fn problem(&self) -> Option<DnsProblem> {
        let state = self.state.borrow();
        let now = Instant::now();
        let age = |from: Instant, to: Instant| format_age(from.into_std(), to.into_std());
        let slow_since = state.running.first().filter(|started| now >= **started + SLOW_LOOKUP);
        let recent = state.last_lookup.as_ref().filter(|lookup| now < lookup.ended + REPORTED_FOR);

        let outcome = match (slow_since, recent) {
            (_, Some(EndedLookup { error: Some(reason), .. })) => format!("has failed: {reason}"),
            (Some(started), _) => format!("is slow: it has had no answer for {}", age(*started, now)),
            (None, Some(lookup)) if lookup.ended >= lookup.started + SLOW_LOOKUP => {
                format!("is slow: it took {}", age(lookup.started, lookup.ended))
            }
            (None, _) => return None,
        };
        Some(DnsProblem {
            description: format!("the DNS lookup of {} {outcome}", self.name),
            has_address: state.addresses.iter().any(|address| !state.failed.contains(address)),
        })
    }
}

impl HostState {
    fn is_running(&self, lookup: Instant) -> bool {
        self.running.contains(&lookup)
    }

    /// Records the end of a lookup. That replaces all lookups that have started before it.
    fn record_lookup(&mut self, started: Instant, answer: Resolved) {
        if !self.is_running(started) {
            return;
        }
        self.running.retain(|other| *other > started);
        let error = match answer {
            Ok(addresses) => {
                self.failed.retain(|address| addresses.contains(address));
                self.addresses = addresses;
                None
            }
            Err(reason) => Some(reason),
        };
        self.last_lookup = Some(EndedLookup { started, ended: Instant::now(), error });
    }

    /// Returns the first address that the connection has not tried. Changes the IP family after each attempt,
    /// because a node can lack one.
    fn next_address(&self, tried: &[SocketAddr]) -> Option<SocketAddr> {
        let untried = self.addresses.iter().copied().filter(|address| !tried.contains(address));
        untried.min_by_key(|address| tried.last().is_some_and(|last| last.is_ipv4() == address.is_ipv4()))
    }

    /// How long the attempt at `address` runs alone. If all others have failed, too, the API servers may only
    /// be busy, and more handshakes would not help.
    fn attempt_delay(&self, address: SocketAddr, tried: &[SocketAddr]) -> Duration {
        let is_better = |other: &SocketAddr| !tried.contains(other) && !self.failed.contains(other);
        if self.failed.contains(&address) && self.addresses.iter().any(is_better) {
            FAILED_ATTEMPT_DELAY
        } else {
            ATTEMPT_DELAY
        }
    }
}

/// Asks the C library. hyper's own resolver would start a thread for that.
async fn ask_system(name: String) -> Resolved {
    let lookup = Blocking::Dns.run_within(LOOKUP_TIMEOUT, move || (name.as_str(), 0).to_socket_addrs());
    match lookup.await {
        Some(Ok(addresses)) => Ok(addresses.collect()),
        Some(Err(error)) => Err(error.to_string()),
        None => Err("no answer in time".to_owned()),
    }
}

/// Whether the kernel has reported an error, such as a refused connection.
fn is_of_socket(error: &BoxError) -> bool {
    causes::chain(&**error)
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|it| it.raw_os_error().is_some())
}

fn timed_out() -> BoxError {
    io::Error::from(io::ErrorKind::TimedOut).into()
}

#[cfg(test)]
mod tests;
