//! How much memory the pods and the namespaces need (docs/concepts/sizing.md), and how much the server has.
//! No I/O.

use std::fmt;
use std::sync::Arc;

pub const MIB: u64 = 1 << 20;

/// The peak of a server without pods.
const PROGRAM_BYTES: u64 = 40 * MIB;

/// The maps of the eBPF programs. They are not resident in the process, but its cgroup pays for them.
const EBPF_MAP_BYTES: u64 = 16 * MIB;

/// What a start, a relist or a handover adds to the peak, in percent of the encoded pods and of the
/// namespaces.
const PEAK_PERCENT: u64 = 250;

/// What a pod needs beside its encoding if the runtime has its sandbox or its containers.
const RUNTIME_POD_BYTES: u64 = 16 << 10;

/// The peak of a restart, in percent of the heap before. That was measured for pods whose status differs
/// between the sources.
const RESTART_PERCENT_OF_HEAP: u64 = 133;

/// The caches may take this part of the memory limit.
const CACHE_PERCENT: u64 = 25;

/// The least that a server without pods needs, once the kernel has reclaimed the pages of its binary.
pub const RESERVED_BYTES: u64 = 8 * MIB;

/// A list may take this part of the other memory, because its pods can be in memory beside the old ones.
/// That is more than a restart is sure to hold: the peak above is the worst case, and a server that could
/// serve the pods must not refuse them.
const LIST_PERCENT: u64 = 50;

/// A gRPC client gets all pods in one message, and protobuf allows none that is larger.
pub const MAX_LIST_BYTES: usize = i32::MAX as usize;

/// The limit of a list that does not follow the memory, such as that of the own Node.
const FIXED_LIST_BYTES: usize = 256 << 20;

const FINISHED_PODS: &str = "finished pods";

/// The memory that the server may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryLimit {
    pub bytes: u64,
    /// What an operator must raise, such as `resources.limits.memory`.
    pub setting: &'static str,
}

/// What the memory that the server needs follows from.
#[derive(Debug, Clone, Copy, Default)]
pub struct MemoryUse {
    /// The size of the encoded pods.
    pub pod_bytes: u64,
    /// The memory that the cached namespaces take.
    pub namespace_bytes: u64,
    /// The number of pods that have a sandbox or a container.
    pub runtime_pods: u64,
    pub has_ebpf: bool,
    /// The anonymous memory of the process, without the caches.
    pub heap_bytes: u64,
}

/// The most bytes of objects that one list of a source may have. The default is a fixed size.
#[derive(Clone, Default)]
pub struct ListLimit {
    /// Called for each list, so that a raised limit needs no restart.
    read_limit: Option<Arc<dyn Fn() -> ListTooLarge + Send + Sync>>,
}

/// Counts the bytes of one list.
#[derive(Debug, Clone, Copy)]
pub struct ListBudget {
    spent_bytes: usize,
    limit: ListTooLarge,
}

/// A list has exceeded its limit. The text continues a sentence about that list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is larger than {} MiB{}", *.max_bytes as u64 / MIB, advice(*.memory, .surplus))]
pub struct ListTooLarge {
    max_bytes: usize,
    /// `None` if more memory would not raise the limit.
    memory: Option<MemoryLimit>,
    /// What an operator can delete instead.
    surplus: &'static str,
}

impl ListLimit {
    pub fn following(read_memory: impl Fn() -> MemoryLimit + Send + Sync + 'static) -> Self {
        Self { read_limit: Some(Arc::new(move || ListTooLarge::within(read_memory()))) }
    }

    /// The limit of a list of pods. It gets its part of the memory that the namespaces leave.
    pub fn of_pods(self, namespace_bytes: impl Fn() -> usize + Send + Sync + 'static) -> Self {
        self.less(FINISHED_PODS, move || namespace_bytes() / 100 * LIST_PERCENT as usize)
    }

    /// The limit of a list of namespaces. Pods come first, so it gets only what they leave of a list's part.
    pub fn of_namespaces(self, pod_bytes: impl Fn() -> usize + Send + Sync + 'static) -> Self {
        self.less("unused namespaces and finished pods", pod_bytes)
    }

    fn less(self, surplus: &'static str, taken_bytes: impl Fn() -> usize + Send + Sync + 'static) -> Self {
        let read_limit = move || {
            let limit = self.budget().limit;
            ListTooLarge { max_bytes: limit.max_bytes.saturating_sub(taken_bytes()), surplus, ..limit }
        };
        Self { read_limit: Some(Arc::new(read_limit)) }
    }

    /// Returns the budget of a list that begins now.
    pub fn budget(&self) -> ListBudget {
        let limit = match &self.read_limit {
            Some(read_limit) => read_limit(),
            None => ListTooLarge::fixed(FIXED_LIST_BYTES),
        };
        ListBudget { spent_bytes: 0, limit }
    }
}

impl fmt::Debug for ListLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ListLimit").finish_non_exhaustive()
    }
}

impl ListBudget {
    /// Counts bytes that stay in memory until the list is complete.
    pub fn spend(&mut self, bytes: usize) -> Result<(), ListTooLarge> {
        self.spent_bytes = self.spent_bytes.saturating_add(bytes);
        if self.spent_bytes > self.limit.max_bytes { Err(self.limit) } else { Ok(()) }
    }

    pub fn remaining_bytes(&self) -> usize {
        self.limit.max_bytes.saturating_sub(self.spent_bytes)
    }

    /// The error for a message that is longer than [`Self::remaining_bytes`].
    pub fn exceeded(&self) -> ListTooLarge {
        self.limit
    }
}

impl ListTooLarge {
    fn within(memory: MemoryLimit) -> Self {
        let free_bytes = memory.bytes.saturating_sub(RESERVED_BYTES);
        match usize::try_from(free_bytes.saturating_mul(LIST_PERCENT) / 100) {
            Ok(max_bytes) if max_bytes <= MAX_LIST_BYTES => {
                Self { memory: Some(memory), ..Self::fixed(max_bytes) }
            }
            _ => Self::fixed(MAX_LIST_BYTES),
        }
    }

    fn fixed(max_bytes: usize) -> Self {
        Self { max_bytes, memory: None, surplus: FINISHED_PODS }
    }
}

impl fmt::Display for MemoryLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} MiB", self.bytes / MIB)
    }
}

impl MemoryUse {
    /// The most memory that the server needs without its caches, which is in a restart. The measured heap
    /// counts if it needs more than the formula expects.
    pub fn needed_bytes(&self) -> u64 {
        let objects = (self.pod_bytes + self.namespace_bytes).saturating_mul(PEAK_PERCENT) / 100;
        let by_formula = PROGRAM_BYTES + objects + self.runtime_pods * RUNTIME_POD_BYTES;
        let by_measurement = RESERVED_BYTES + self.heap_bytes.saturating_mul(RESTART_PERCENT_OF_HEAP) / 100;
        let map_bytes = if self.has_ebpf { EBPF_MAP_BYTES } else { 0 };
        by_formula.max(by_measurement) + map_bytes
    }

    /// The limit of the caches: a fixed part of the memory, or less if the pods need the rest.
    pub fn cache_bytes(&self, limit: MemoryLimit) -> u64 {
        let free_bytes = limit.bytes.saturating_sub(self.needed_bytes());
        free_bytes.min(limit.bytes / 100 * CACHE_PERCENT)
    }
}

fn advice(memory: Option<MemoryLimit>, surplus: &str) -> String {
    let Some(memory) = memory else { return ", the most that pods-api accepts".to_owned() };
    format!(", which is all that {memory} of memory allow; raise {}, or delete {surplus}", memory.setting)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget_with(memory_mib: u64) -> ListBudget {
        ListLimit::following(move || MemoryLimit { bytes: memory_mib * MIB, setting: "the limit" }).budget()
    }

    #[test]
    fn list_beyond_the_memory_is_refused_with_the_setting() {
        let mut budget = budget_with(768);
        assert_eq!(budget.spend(380 << 20), Ok(()));
        assert_eq!(
            budget.spend(1).unwrap_err().to_string(),
            "is larger than 380 MiB, which is all that 768 MiB of memory allow; raise the limit, or delete finished pods"
        );
    }

    #[test]
    fn pods_and_namespaces_lower_the_limit_of_each_other() {
        let limit = ListLimit::following(|| MemoryLimit { bytes: 768 * MIB, setting: "the limit" });
        assert_eq!(limit.clone().of_pods(|| 100 << 20).budget().remaining_bytes(), 330 << 20);
        let of_namespaces = limit.of_namespaces(|| 100 << 20).budget();
        assert_eq!(of_namespaces.remaining_bytes(), 280 << 20);
        assert!(
            of_namespaces.exceeded().to_string().contains("raise the limit, or delete unused namespaces")
        );
    }

    #[test]
    fn list_is_never_refused_while_a_restart_would_fit() {
        for memory_mib in [64, 128, 768, 4000] {
            let refused_bytes = budget_with(memory_mib).remaining_bytes() as u64;
            let usage = MemoryUse { pod_bytes: refused_bytes, ..MemoryUse::default() };
            assert!(usage.needed_bytes() > memory_mib * MIB, "{memory_mib} MiB");
        }
    }

    #[test]
    fn caches_get_a_quarter_of_the_memory_unless_the_pods_need_it() {
        let limit = MemoryLimit { bytes: 800 * MIB, setting: "the limit" };
        for (pod_mib, heap_mib, cache_mib) in [(28, 35, 200), (240, 290, 160), (28, 500, 127), (400, 480, 0)]
        {
            let usage =
                MemoryUse { pod_bytes: pod_mib * MIB, heap_bytes: heap_mib * MIB, ..MemoryUse::default() };
            assert_eq!(usage.cache_bytes(limit) / MIB, cache_mib, "{usage:?}");
        }
    }

    #[test]
    fn large_machine_is_limited_by_the_size_of_a_message() {
        let error = budget_with(1 << 20).spend(usize::MAX).unwrap_err();
        assert_eq!(error.to_string(), "is larger than 2047 MiB, the most that pods-api accepts");
    }
}
