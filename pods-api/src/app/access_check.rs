//! The check `access`: what each rule and entry does, and which pods were denied last.
//!
//! The admin listener needs no credentials, so there the check says no more about callers than the metrics do.

use std::time::Instant;

use pods_api_core::access::{Entry, EntryEffect, Subject, UsageSource, UsageTotals, lacks_peer_pidfd};
use pods_api_core::service::{CheckState, ReadinessCheck, Service};
use pods_api_process::durations::format_age;
use pods_api_sources::kernel::KernelView;

use super::status_view::{check, with_problems};

/// Who reads the check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Audience {
    /// Everyone who reaches the admin listener.
    Public,
    /// A caller of the socket that may see all pods. It also gets options, faults and denied pods.
    Unrestricted,
}

/// Returns the check. It is degraded if an entry is invalid, or if no entry can apply to a new caller.
pub(super) fn access(
    service: &Service,
    kernel: &KernelView,
    audience: Audience,
    now: Instant,
) -> ReadinessCheck {
    let policy = &service.policy;
    let entries = policy.entries().load();
    let mut lines = vec![match policy.entry_directory() {
        Some(directory) => {
            format!(
                "rules: {}, entries: {}, in {}, digest {}",
                policy.rules().len(),
                entries.iter().count(),
                directory.display(),
                entries.digest
            )
        }
        None => format!("rules: {}", policy.rules().len()),
    }];

    let is_public = audience == Audience::Public;
    let describe_entry = |entry: &Entry| if is_public { summarize(entry) } else { entry.to_string() };
    for report in policy.usage() {
        let counts = describe(report.totals);
        lines.push(match &report.source {
            UsageSource::Rule(rule) if rule.subject == Subject::RootAtKubeletPath => {
                format!("the rule {} at the kubelet's socket path ({counts})", rule.subject)
            }
            UsageSource::Rule(rule) if is_public => format!("the rule for {} ({counts})", rule.subject),
            UsageSource::Rule(rule) => format!("the rule {} ({counts})", rule.grant.rule),
            UsageSource::Entry(account, entry) => {
                let mut parts = vec![format!("{} ({counts})", describe_entry(entry))];
                parts.extend(policy.rules_before(account));
                parts.join("; ")
            }
            UsageSource::Others => format!("callers without a rule ({counts})"),
        });
    }
    for entry in entries.iter().filter(|entry| entry.account.is_none()) {
        lines.push(describe_entry(entry));
    }
    if is_public {
        lines.push("doctor in the server's pod also shows options, faults and denied pods".to_owned());
    } else {
        for pod in service.refusals.denied_pods() {
            let age = format_age(pod.denied_at, now);
            lines.push(format!(
                "denied {age} ago: the pod {} with the service account {}",
                pod.name, pod.account
            ));
        }
    }
    if let Some(failure) = &**policy.entries().read_failure.load() {
        lines.push(failure.clone());
    }

    let has_invalid_entry = entries.iter().any(|entry| entry.is_invalid());
    let state = if has_invalid_entry { CheckState::Degraded } else { CheckState::Ok };
    let check = check("access", state, lines.join("\n    "));
    if entries.is_empty() {
        return check;
    }
    let lacks_proof = kernel.processes.is_none() && lacks_peer_pidfd();
    with_problems(check, identification_problem(lacks_proof, kernel.report().lacks_processes))
}

/// Says what an entry does, without its options or its fault.
fn summarize(entry: &Entry) -> String {
    let account = entry.account.as_ref().map_or_else(|| "nobody".to_owned(), ToString::to_string);
    let effect = match entry.effect {
        EntryEffect::Admits(_) => "admits",
        EntryEffect::Disabled => "has enabled: false, and denies",
        EntryEffect::Invalid(_) => "is invalid, and denies",
    };
    format!("the entry {:?} {effect} {account}", entry.name)
}

fn describe(UsageTotals { calls, sent_bytes, connections, denials }: UsageTotals) -> String {
    format!(
        "calls: {calls}, sent: {} kB, connections: {connections}, denials: {denials}",
        sent_bytes.div_ceil(1000)
    )
}

/// Says why the server cannot identify new callers on a UNIX socket. `None` if it can.
fn identification_problem(lacks_proof: bool, lacks_processes: bool) -> Option<String> {
    let problem = if lacks_processes {
        "the server does not see the processes of pods, so the entries admit nobody; see the check kernel"
    } else if lacks_proof {
        "the entries admit only agents that run as root: before Linux 6.5, others need eBPF; see the check ebpf"
    } else {
        return None;
    };
    Some(problem.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_that_can_apply_to_no_new_caller_are_a_problem() {
        assert_eq!(identification_problem(false, false), None);
        assert!(identification_problem(true, false).unwrap().ends_with("see the check ebpf"));
        assert!(identification_problem(false, true).unwrap().ends_with("see the check kernel"));
    }
}
