//! Metrics of the access rules and entries. The number of their series does not depend on the callers.

use std::fmt;

use pods_api_core::access::{Policy, Subject, UsageSource, UsageTotals};

use super::Scrape;

/// What the callers of each rule and entry have done, on all APIs.
pub(crate) fn access(scrape: &mut Scrape<'_>, policy: &Policy) -> fmt::Result {
    let usage = policy.usage();
    let samples = |count: fn(&UsageTotals) -> u64| {
        usage.iter().map(move |report| (labels(&report.source), count(&report.totals)))
    };
    scrape.counters(
        "pods_api_access_calls",
        "Calls on all APIs, by the first part of the caller's rule and by the name of its entry. Callers with neither have the rule none",
        samples(|totals| totals.calls),
    )?;
    scrape.counters(
        "pods_api_access_sent_bytes",
        "Bytes sent to the callers of each rule and entry",
        samples(|totals| totals.sent_bytes),
    )?;
    scrape.gauges(
        "pods_api_access_connections",
        "Open connections of the callers of each rule and entry",
        samples(|totals| totals.connections),
    )?;
    scrape.counters(
        "pods_api_access_denials",
        "Calls that were denied, for each rule and entry",
        samples(|totals| totals.denials),
    )
}

fn labels(source: &UsageSource) -> [(&'static str, String); 2] {
    let (rule, entry) = match source {
        UsageSource::Rule(rule) => (rule.subject.to_string(), String::new()),
        UsageSource::Entry(account, entry) => {
            (Subject::ServiceAccount(account.clone()).to_string(), entry.name.to_string())
        }
        UsageSource::Others => ("none".to_owned(), String::new()),
    };
    [("rule", rule), ("entry", entry)]
}
