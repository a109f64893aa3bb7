//! Says which test is in which tier.
//!
//! The blocking tier runs for each change, so a test belongs there only if its failure is our fault. It has
//! the quick tests, and what this file names. All other tests are in the slow tier. That includes each new
//! test with Kubernetes, each new test program, and each new module of `pods-api/tests/system`.

use clap::ValueEnum;

use super::quick;
use crate::vm::{Kernel, MachineTest};

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Tier {
    /// The tests that CI runs for each change.
    Blocking,
    /// The tests that run each night, and for a release.
    Slow,
}

/// The modules and tests of `pods-api/tests/system` that block a change, each as the beginning of a test's
/// name.
pub(super) const BLOCKING_SYSTEM_TESTS: &[&str] = &[
    // With Kubernetes: the three calls, a batch of the oracle, outages, and the chart.
    "cluster::calls::list_get_and_watch_agree_with_the_kubelet",
    "cluster::lifecycle::pods_look_the_same_as_in_kubectl_all_their_lives",
    "cluster::lifecycle::pod_is_found_by_its_network_namespace",
    "cluster::restarts::restart_without_the_api_server_serves_the_same_pods",
    "cluster::starts::server_takes_the_path_of_a_kubelet_without_the_pods_api",
    "cluster::moved::chart_serves_the_node_and_a_moved_agent",
    // With containerd alone, and with eBPF.
    "containerd::",
    "kernel::",
    // Without a node.
    "chart::",
    "clients::",
    "cluster::differential::allowances::",
    "cluster::libraries::conversion::",
    "cluster::libraries::handover::",
    "cluster::libraries::rules::",
    "cluster::oracle::check::",
    "cluster::oracle::generate::",
    "cluster::starts::server_without_kubernetes_reports_what_to_do",
    "examples::go_library_and_examples_pass_their_tests_under_the_race_detector",
    "examples::go_shipper_passes_its_tests",
    "examples::grpcurl_and_curl_commands_work_as_printed",
    "examples::quotes_in_the_documentation_are_lines_of_the_programs",
    "examples::rust_library_forces_no_server_code",
    "kubernetes::",
    "systemd::",
];

/// The tests of other programs that block a change, as filtersets of nextest.
const OTHER_BLOCKING_TESTS: [&str; 4] = [
    // Unit tests.
    "kind(lib) | kind(bin)",
    // The counted instructions.
    "binary(=costs)",
    "binary(=protoc)",
    "binary(=smoke) & not test(kubernetes_node)",
];

impl Tier {
    /// The filterset of nextest that selects the tests of this tier.
    pub(super) fn filter(self) -> String {
        let system = BLOCKING_SYSTEM_TESTS.join("|");
        let others = OTHER_BLOCKING_TESTS.map(|filter| format!("({filter})")).join(" | ");
        let blocking = format!("(binary(=system) & test(/^({system})/)) | {others} | {}", quick::programs());
        match self {
            Self::Blocking => blocking,
            Self::Slow => format!("not ({blocking})"),
        }
    }

    /// The tests of this tier that run in virtual machines.
    pub(super) fn machines(self) -> &'static [MachineTest] {
        match self {
            // The oldest kernel has the strictest verifier, and needs the most fallbacks.
            Self::Blocking => &[MachineTest::ProgramsOnOldest],
            Self::Slow => &[
                MachineTest::Programs(Kernel::V6_1),
                MachineTest::Programs(Kernel::V6_12),
                MachineTest::Programs(Kernel::Newest),
                MachineTest::Node,
                MachineTest::CrunNode,
                MachineTest::Package,
            ],
        }
    }

    /// The arguments of `cargo test` for the tests of this tier that nextest cannot run.
    pub(super) fn cargo_tests(self) -> &'static [&'static str] {
        match self {
            Self::Blocking => &["--doc"],
            // The loom models compile all unit tests again, because a feature replaces the atomics.
            Self::Slow => &["--features", "pods-api/loom", "--lib", "loom"],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kernel_is_in_one_tier() {
        let machines = [Tier::Blocking.machines(), Tier::Slow.machines()].concat();
        for kernel in Kernel::ALL {
            let has_kernel = |test: &&MachineTest| match test {
                MachineTest::Programs(it) => *it == kernel,
                MachineTest::ProgramsOnOldest => kernel == Kernel::V5_10,
                _ => false,
            };
            assert_eq!(machines.iter().filter(has_kernel).count(), 1);
        }
    }
}
