//! Runs many scenarios at once, and lets the kubelet judge our watch.

mod player;
mod scenarios;

use pods_api_testnode::Options;

use super::oracle::Judge;
use super::served::{ServedNode, TIMEOUT};
use crate::harness::eventually;

#[test]
fn scenarios_have_the_kubelets_status() {
    let options = Options { runtime: super::runtime(), local_storage_limits: true, ..Options::default() };
    let Some(served) = ServedNode::start(options) else { return };
    judge_scenarios(served);
}

#[test]
fn scenarios_have_the_status_of_a_kubelet_with_evented_pleg() {
    let options = Options { local_storage_limits: true, ..Options::default() };
    let Some(mut served) = ServedNode::start(options) else { return };
    served.node.enable_evented_pleg().unwrap();
    judge_scenarios(served);
}

fn judge_scenarios(mut served: ServedNode) {
    let mut judge = Judge::start(&served, true);
    player::play(&served, judge.kubelet().unwrap(), &scenarios::all());
    wait_until_lists_agree(&served);

    player::restart_kubelet(&mut served, &mut judge);
    player::restart_api_server(&mut served, &mut judge);
    wait_until_lists_agree(&served);

    let ours = [("pods-api", &served.events)];
    judge.look_for_problems(&ours);
    judge.assert_no_problem(&ours, |_| String::new());
}

/// Waits until `doctor --compare` finds no unexpected difference. It also compares the metadata and the
/// specs.
#[track_caller]
fn wait_until_lists_agree(served: &ServedNode) {
    eventually("doctor to find no unexpected difference", TIMEOUT, || {
        // Its output is in that of the test.
        let status = served.command("pods-api").args(["doctor", "--compare"]).status().unwrap();
        status.success().then_some(())
    });
}
