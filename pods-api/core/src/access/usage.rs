//! Counts what the callers of one rule or entry do.
//!
//! Each thread has counters of its own, so the workers do not write to the same memory for each event. All
//! accesses are relaxed, because no other memory depends on a count.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crossbeam::utils::CachePadded;
use thread_local::ThreadLocal;

use super::account::AccountName;
use super::entry::Entry;
use super::policy::Policy;
use super::rule::Rule;

/// What the callers of one rule or entry have done since the start of the server.
#[derive(Debug, Default)]
pub(super) struct Usage(ThreadLocal<UsageMeter>);

/// Adds to a [`Usage`]. Any thread can use it, but it is fastest on the one that has asked for it.
#[derive(Debug, Clone, Default)]
pub(crate) struct UsageMeter(Arc<CachePadded<Counters>>);

/// Counts as an open connection until it is dropped.
#[derive(Debug)]
pub struct MeteredConnection(UsageMeter);

/// The content of a [`Usage`] at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UsageTotals {
    /// Includes the calls that have failed.
    pub calls: u64,
    pub sent_bytes: u64,
    /// Those that are open now.
    pub connections: u64,
    pub denials: u64,
}

/// What the callers of one rule or entry have done.
#[derive(Debug)]
pub struct UsageReport {
    pub source: UsageSource,
    pub totals: UsageTotals,
}

/// Whose callers a [`UsageReport`] counts.
#[derive(Debug)]
pub enum UsageSource {
    Rule(Rule),
    Entry(AccountName, Arc<Entry>),
    /// The callers that no rule and no entry is about.
    Others,
}

#[derive(Debug, Default)]
struct Counters {
    calls: AtomicU64,
    sent_bytes: AtomicU64,
    connections: AtomicU64,
    denials: AtomicU64,
}

impl Policy {
    /// Counts for the callers about which the policy cannot decide yet.
    pub(crate) fn meter_of_undecided(&self) -> &UsageMeter {
        self.usage_of_others.meter()
    }

    /// Returns what the callers of each rule, those of each entry, and all others have done. Leaves out a rule
    /// that has the subject of an earlier one, because it has no callers.
    pub fn usage(&self) -> Vec<UsageReport> {
        let mut reports = Vec::new();
        let mut add = |source, usage: &Usage| reports.push(UsageReport { source, totals: usage.totals() });
        for (position, rule) in self.rules().iter().enumerate() {
            if self.rules()[..position].iter().all(|earlier| earlier.subject != rule.subject) {
                add(UsageSource::Rule(rule.clone()), &self.usage_of_rules[position]);
            }
        }
        for (account, known) in self.entries().load().of_accounts() {
            add(UsageSource::Entry(account.clone(), known.entry.clone()), &known.usage);
        }
        add(UsageSource::Others, &self.usage_of_others);
        reports
    }
}

impl Usage {
    /// Returns the counters of this thread.
    pub(super) fn meter(&self) -> &UsageMeter {
        self.0.get_or_default()
    }

    /// Sums the counters of all threads.
    pub(super) fn totals(&self) -> UsageTotals {
        let mut totals = UsageTotals::default();
        for UsageMeter(counters) in &self.0 {
            totals.calls += counters.calls.load(Ordering::Relaxed);
            totals.sent_bytes += counters.sent_bytes.load(Ordering::Relaxed);
            totals.connections += counters.connections.load(Ordering::Relaxed);
            totals.denials += counters.denials.load(Ordering::Relaxed);
        }
        totals
    }
}

impl UsageMeter {
    pub(crate) fn count_call(&self) {
        self.0.calls.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_denial(&self) {
        self.0.denials.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn open_connection(&self) -> MeteredConnection {
        self.0.connections.fetch_add(1, Ordering::Relaxed);
        MeteredConnection(self.clone())
    }
}

impl MeteredConnection {
    pub fn count_sent(&self, bytes: usize) {
        self.0.0.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

impl Drop for MeteredConnection {
    fn drop(&mut self) {
        self.0.0.connections.fetch_sub(1, Ordering::Relaxed);
    }
}
