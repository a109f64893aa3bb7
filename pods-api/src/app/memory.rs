//! The check `memory`: whether the server would still fit into the limit of its cgroup in a restart. Also the
//! limits of lists and of the caches.
//!
//! The check follows from the size of the pods and of the namespaces, and from the measured heap. It ignores the cgroup's usage,
//! which includes the page cache, and the server's own caches, which give way.

use std::sync::Arc;

use pods_api_core::service::{CheckState, ReadinessCheck};
use pods_api_core::sizing::cache_budget::CacheBudget;
use pods_api_core::sizing::memory::{ListLimit, MIB, MemoryLimit, MemoryUse};
use pods_api_sources::kernel::{CgroupLimit, MemoryCgroup};

use super::health::is_service_of_systemd;

const POD_SETTING: &str = "resources.limits.memory";
const MACHINE_SETTING: &str = "the memory of this machine";

/// Reads the current limit of the server's cgroup. `None` if it has none.
pub(super) fn cgroup_limit(cgroup: &MemoryCgroup) -> Option<MemoryLimit> {
    cgroup.limit().map(with_setting)
}

fn with_setting(limit: CgroupLimit) -> MemoryLimit {
    MemoryLimit { bytes: limit.bytes, setting: setting_of(limit, is_service_of_systemd()) }
}

/// What an operator must raise.
fn setting_of(limit: CgroupLimit, is_service: bool) -> &'static str {
    match (limit.is_inherited, is_service, limit.is_throttle) {
        (true, _, false) => "the memory limit of a parent of the server's cgroup",
        (true, _, true) => "memory.high of a parent of the server's cgroup",
        (false, true, false) => "MemoryMax= of the systemd unit",
        (false, true, true) => "MemoryHigh= of the systemd unit",
        (false, false, false) => POD_SETTING,
        (false, false, true) => {
            "memory.high (by resources.limits.memory and the kubelet's memoryThrottlingFactor)"
        }
    }
}

/// The cgroup's limit, or the machine's memory if that is less.
pub(super) fn available(cgroup: &MemoryCgroup) -> MemoryLimit {
    within_machine(cgroup.limit())
}

/// Like [`available`], but without `memory.high`. A refused list leaves the server without its pods, which is
/// worse than a stall, so only the danger of an OOM kill justifies it.
pub(super) fn available_for_lists(cgroup: &MemoryCgroup) -> MemoryLimit {
    within_machine(cgroup.hard_limit())
}

fn within_machine(limit: Option<CgroupLimit>) -> MemoryLimit {
    let system = rustix::system::sysinfo();
    let bytes = system.totalram.saturating_mul(system.mem_unit.into());
    let machine = MemoryLimit { bytes, setting: MACHINE_SETTING };
    limit.map(with_setting).filter(|limit| limit.bytes < machine.bytes).unwrap_or(machine)
}

/// Returns the limit for lists, which follows the available memory.
pub(super) fn list_limit(cgroup: Arc<MemoryCgroup>) -> ListLimit {
    ListLimit::following(move || available_for_lists(&cgroup))
}

/// Measures the anonymous memory of the process, without the caches. It is 0 if `/proc` is hidden.
pub(super) fn heap_bytes() -> u64 {
    let Ok(pages) = procfs::process::Process::myself().and_then(|process| process.statm()) else { return 0 };
    let anonymous_bytes = pages.resident.saturating_sub(pages.shared) * procfs::page_size();
    anonymous_bytes.saturating_sub(CacheBudget::of_process().used_bytes() as u64)
}

/// `is_list_refused` says that a source has more pods than the server has accepted, so `usage` is too low.
pub(super) fn check(limit: MemoryLimit, usage: &MemoryUse, is_list_refused: bool) -> ReadinessCheck {
    let needed_bytes = usage.needed_bytes();
    let needed_mib = needed_bytes.div_ceil(MIB);
    let namespaces = match usage.namespace_bytes / MIB {
        0 => String::new(),
        mib => format!(", {mib} MiB of namespaces"),
    };
    let need = format!(
        "with {} MiB of pods{namespaces} and a heap of {} MiB, a restart needs up to {needed_mib} MiB",
        usage.pod_bytes / MIB,
        usage.heap_bytes / MIB
    );

    let (state, detail) = if is_list_refused {
        let advice = format!("raise {}, or delete finished pods", limit.setting);
        (
            CheckState::Degraded,
            format!("a list of pods was refused, because it does not fit into {limit}; {advice}"),
        )
    } else if needed_bytes > limit.bytes {
        let advice = format!("raise {} to at least {needed_mib} MiB, or delete finished pods", limit.setting);
        (
            CheckState::Degraded,
            format!("{need}, and can be OOM-killed or stalled at the limit of {limit}; {advice}"),
        )
    } else {
        let used_mib = CacheBudget::of_process().used_bytes() as u64 / MIB;
        let cache_mib = usage.cache_bytes(limit) / MIB;
        (
            CheckState::Ok,
            format!(
                "{need}; the limit is {limit}, from {}; caches use {used_mib} of {cache_mib} MiB",
                limit.setting
            ),
        )
    };
    ReadinessCheck { name: "memory".to_owned(), state, detail }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_of(limit_mib: u64, usage: MemoryUse) -> ReadinessCheck {
        check(MemoryLimit { bytes: limit_mib * MIB, setting: POD_SETTING }, &usage, false)
    }

    #[test]
    fn request_of_the_chart_holds_a_thousand_large_pods_or_a_full_node() {
        for (pod_bytes, runtime_pods) in [(1_000 * 30_000, 0), (500 * 30_000, 500)] {
            let check =
                check_of(128, MemoryUse { pod_bytes, runtime_pods, has_ebpf: true, ..MemoryUse::default() });
            assert_eq!(check.state, CheckState::Ok, "{}", check.detail);
        }
    }

    #[test]
    fn restart_that_does_not_fit_names_the_limit_that_is_enough() {
        for (has_ebpf, heap_mib, enough_mib) in [(false, 214, 478), (true, 214, 494), (true, 465, 643)] {
            let usage = MemoryUse {
                pod_bytes: 175 * MIB,
                has_ebpf,
                heap_bytes: heap_mib * MIB,
                ..MemoryUse::default()
            };
            let check = check_of(enough_mib - 1, usage);
            assert_eq!(check.state, CheckState::Degraded, "{}", check.detail);
            let advice = format!("raise resources.limits.memory to at least {enough_mib} MiB");
            assert!(check.detail.contains(&advice), "{}", check.detail);
            assert_eq!(check_of(enough_mib, usage).state, CheckState::Ok);
        }
    }

    #[test]
    fn namespaces_count_like_pods() {
        let usage = MemoryUse { pod_bytes: 20 * MIB, namespace_bytes: 60 * MIB, ..MemoryUse::default() };
        let check = check_of(239, usage);
        assert_eq!(check.state, CheckState::Degraded);
        assert!(check.detail.contains("60 MiB of namespaces"), "{}", check.detail);
        assert_eq!(check_of(240, usage).state, CheckState::Ok);
    }

    #[test]
    fn check_names_the_setting_of_memory_high() {
        let high = CgroupLimit { bytes: 100 * MIB, is_inherited: false, is_throttle: true };
        for (is_service, name) in [(true, "MemoryHigh="), (false, "memoryThrottlingFactor")] {
            let limit = MemoryLimit { bytes: high.bytes, setting: setting_of(high, is_service) };
            for pod_bytes in [0, high.bytes] {
                let check = check(limit, &MemoryUse { pod_bytes, ..MemoryUse::default() }, false);
                assert!(check.detail.contains(name), "{}", check.detail);
            }
        }
    }

    #[test]
    fn refused_list_is_a_problem_although_the_old_pods_fit() {
        let limit = MemoryLimit { bytes: 768 * MIB, setting: POD_SETTING };
        assert_eq!(check(limit, &MemoryUse::default(), true).state, CheckState::Degraded);
    }
}
