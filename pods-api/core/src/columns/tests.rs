//! Compares the columns with what kubectl shows for pods in each stage of their life.

use k8s::api::core::v1::{
    Container, ContainerStateRunning, ContainerStateWaiting, PodCondition, PodReadinessGate,
};

use super::*;

const NOW: i64 = 1_700_000_000;

fn text(text: &str) -> Option<String> {
    Some(text.to_owned())
}

fn ago(seconds: i64) -> Option<Time> {
    Some(Time { seconds: Some(NOW - seconds), nanos: None })
}

fn running() -> ContainerState {
    ContainerState { running: Some(ContainerStateRunning::default()), ..Default::default() }
}

fn waiting(reason: &str) -> ContainerState {
    let waiting = ContainerStateWaiting { reason: text(reason), ..Default::default() };
    ContainerState { waiting: Some(waiting), ..Default::default() }
}

fn exited(code: i32, reason: &str) -> ContainerState {
    let terminated =
        ContainerStateTerminated { exit_code: Some(code), reason: text(reason), ..Default::default() };
    ContainerState { terminated: Some(terminated), ..Default::default() }
}

fn killed(signal: i32) -> ContainerState {
    let terminated = ContainerStateTerminated {
        exit_code: Some(128 + signal),
        signal: Some(signal),
        ..Default::default()
    };
    ContainerState { terminated: Some(terminated), ..Default::default() }
}

/// Builds the pod of a test case. Containers are named by their position.
#[derive(Default)]
struct Case(Pod);

impl Case {
    fn phase(phase: &str) -> Self {
        let mut case = Self::default();
        case.status().phase = text(phase);
        case
    }

    fn meta(&mut self) -> &mut ObjectMeta {
        self.0.metadata.get_or_insert_default()
    }

    fn spec(&mut self) -> &mut PodSpec {
        self.0.spec.get_or_insert_default()
    }

    fn status(&mut self) -> &mut PodStatus {
        self.0.status.get_or_insert_default()
    }

    fn container(mut self, state: ContainerState, ready: bool) -> Self {
        let name = text(&format!("c{}", self.spec().containers.len()));
        self.spec().containers.push(Container { name: name.clone(), ..Default::default() });
        let status = ContainerStatus { name, state: Some(state), ready: Some(ready), ..Default::default() };
        self.status().container_statuses.push(status);
        self
    }

    fn init(mut self, state: ContainerState) -> Self {
        let name = text(&format!("i{}", self.spec().init_containers.len()));
        self.spec().init_containers.push(Container { name: name.clone(), ..Default::default() });
        let status = ContainerStatus { name, state: Some(state), ..Default::default() };
        self.status().init_container_statuses.push(status);
        self
    }

    fn sidecar(self, state: ContainerState, started: bool, ready: bool) -> Self {
        let mut case = self.init(state);
        case.spec().init_containers.last_mut().unwrap().restart_policy = text("Always");
        let status = case.status().init_container_statuses.last_mut().unwrap();
        (status.started, status.ready) = (Some(started), Some(ready));
        case
    }

    /// Sets restarts of the container that was added last.
    fn restarted(mut self, count: i32, seconds_ago: i64) -> Self {
        let is_init = self.status().container_statuses.is_empty();
        let status = self.status();
        let list = if is_init { &mut status.init_container_statuses } else { &mut status.container_statuses };
        let container = list.last_mut().unwrap();
        container.restart_count = Some(count);
        let mut last = exited(1, "Error");
        last.terminated.as_mut().unwrap().finished_at = ago(seconds_ago);
        container.last_state = Some(last);
        self
    }

    fn condition(mut self, kind: &str, status: &str, reason: &str) -> Self {
        let condition = PodCondition {
            r#type: text(kind),
            status: text(status),
            reason: text(reason),
            ..Default::default()
        };
        self.status().conditions.push(condition);
        self
    }

    fn deleted(mut self) -> Self {
        self.meta().deletion_timestamp = ago(1);
        self
    }

    fn reason(mut self, reason: &str) -> Self {
        self.status().reason = text(reason);
        self
    }

    /// READY, STATUS and RESTARTS.
    fn shows(&self) -> (String, String, String) {
        let row = PodRow::new(&self.0, NOW, &Mask::All);
        (row.cells()[2].clone(), row.cells()[3].clone(), row.cells()[4].clone())
    }
}

#[track_caller]
fn assert_shows(case: &Case, ready: &str, status: &str, restarts: &str) {
    assert_eq!(case.shows(), (ready.to_owned(), status.to_owned(), restarts.to_owned()));
}

#[test]
fn status_is_the_phase_or_a_waiting_reason() {
    let case = Case::phase("Running").container(running(), true).container(running(), false);
    assert_shows(&case, "1/2", "Running", "0");
    let case = Case::phase("Pending").container(waiting("ContainerCreating"), false);
    assert_shows(&case, "0/1", "ContainerCreating", "0");
    assert_shows(&Case::phase("Pending"), "0/0", "Pending", "0");
}

#[test]
fn created_container_is_not_shown_as_running() {
    assert_shows(&Case::phase("Running").container(waiting(""), false), "0/1", "ContainerCreating", "0");
}

#[test]
fn status_is_the_reason_of_the_first_container_that_has_one() {
    let case = Case::phase("Running")
        .container(waiting("CrashLoopBackOff"), false)
        .restarted(4, 90)
        .container(exited(1, "Error"), false);
    assert_shows(&case, "0/2", "CrashLoopBackOff", "4 (90s ago)");
}

#[test]
fn exit_without_a_reason_shows_its_code_or_signal() {
    assert_shows(&Case::phase("Failed").container(exited(3, ""), false), "0/1", "ExitCode:3", "0");
    assert_shows(&Case::phase("Failed").container(killed(9), false), "0/1", "Signal:9", "0");
    assert_shows(&Case::phase("Failed").container(exited(137, "OOMKilled"), false), "0/1", "OOMKilled", "0");
}

#[test]
fn pod_with_a_completed_and_a_running_container_is_not_completed() {
    let pod = || Case::phase("Running").container(exited(0, "Completed"), false).container(running(), true);
    assert_shows(&pod().condition("Ready", "True", ""), "1/2", "Running", "0");
    assert_shows(&pod().condition("Ready", "False", ""), "1/2", "NotReady", "0");
    assert_shows(&Case::phase("Succeeded").container(exited(0, "Completed"), false), "0/1", "Completed", "0");
}

#[test]
fn failure_of_one_container_hides_the_completion_of_another() {
    let pod = |phase| Case::phase(phase).container(exited(0, "Completed"), false);
    assert_shows(&pod("Failed").container(exited(137, "Error"), false), "0/2", "Error", "0");
    let running = || pod("Running").container(exited(2, ""), false).container(running(), true);
    assert_shows(&running().condition("Ready", "True", ""), "1/3", "Running", "0");
    assert_shows(&running().condition("Ready", "False", ""), "1/3", "ExitCode:2", "0");
}

#[test]
fn status_shows_the_current_init_container() {
    let pod = |state| Case::phase("Pending").init(exited(0, "Completed")).init(state);
    let idle = || waiting("PodInitializing");
    assert_shows(&pod(running()).container(idle(), false), "0/1", "Init:1/2", "0");
    assert_shows(&pod(idle()).container(idle(), false), "0/1", "Init:1/2", "0");
    assert_shows(&pod(waiting("ErrImagePull")).container(idle(), false), "0/1", "Init:ErrImagePull", "0");
    assert_shows(&pod(exited(2, "Error")).container(idle(), false), "0/1", "Init:Error", "0");
    assert_shows(&pod(exited(2, "")).container(idle(), false), "0/1", "Init:ExitCode:2", "0");
    assert_shows(&pod(killed(11)).container(idle(), false), "0/1", "Init:Signal:11", "0");
}

#[test]
fn restarts_of_init_containers_count_until_the_pod_is_initialized() {
    let initializing = Case::phase("Pending").init(running()).restarted(2, 30);
    assert_shows(&initializing, "0/0", "Init:0/1", "2 (30s ago)");
    let done =
        Case::phase("Running").init(exited(0, "Completed")).restarted(2, 30).container(running(), true);
    assert_shows(&done, "1/1", "Running", "0");
}

#[test]
fn sidecar_counts_as_a_container_and_keeps_its_restarts() {
    let case =
        Case::phase("Running").sidecar(running(), true, true).restarted(1, 300).container(running(), true);
    assert_shows(&case, "2/2", "Running", "1 (5m ago)");
    let case = Case::phase("Running").sidecar(running(), true, false).container(running(), true);
    assert_shows(&case, "1/2", "Running", "0");
    let starting =
        Case::phase("Pending").sidecar(running(), false, false).container(waiting("PodInitializing"), false);
    assert_shows(&starting, "0/2", "Init:0/1", "0");
}

#[test]
fn status_is_right_if_the_spec_is_hidden() {
    let visible = Mask::parse("metadata,status").unwrap();
    let status = |mut case: Case| {
        case.0.spec = None;
        PodRow::new(&case.0, NOW, &visible).cells()[STATUS].clone()
    };
    let sidecar = |phase| Case::phase(phase).init(exited(0, "Completed")).sidecar(running(), true, true);
    assert_eq!(status(sidecar("Running").container(running(), true)), "Running");
    let initialized = sidecar("Pending").condition("Initialized", "True", "");
    assert_eq!(status(initialized.container(waiting("ImagePullBackOff"), false)), "ImagePullBackOff");
    assert_eq!(status(Case::phase("Pending").init(running()).init(waiting("PodInitializing"))), "Init:0/2");
}

#[test]
fn containers_are_counted_while_a_sidecar_of_an_initialized_pod_fails() {
    let case = Case::phase("Running")
        .sidecar(waiting("CrashLoopBackOff"), false, false)
        .container(running(), true)
        .condition("Initialized", "True", "");
    assert_shows(&case, "1/2", "Init:CrashLoopBackOff", "0");
}

#[test]
fn deleted_pod_is_terminating_unless_it_has_ended() {
    assert_shows(&Case::phase("Running").container(running(), true).deleted(), "1/1", "Terminating", "0");
    assert_shows(
        &Case::phase("Succeeded").container(exited(0, "Completed"), false).deleted(),
        "0/1",
        "Completed",
        "0",
    );
    let lost = Case::phase("Running").container(running(), true).reason("NodeLost").deleted();
    assert_shows(&lost, "1/1", "Unknown", "0");
}

#[test]
fn pod_reason_and_scheduling_gates_replace_the_phase() {
    assert_shows(&Case::phase("Failed").reason("Evicted"), "0/0", "Evicted", "0");
    let gated = Case::phase("Pending").condition("PodScheduled", "False", "SchedulingGated");
    assert_shows(&gated, "0/0", "SchedulingGated", "0");
}

#[test]
fn age_of_a_static_pod_counts_from_its_manifest_or_from_its_start_before_the_kubelets() {
    let age = |case: &Case| PodRow::new(&case.0, NOW, &Mask::All).cells()[5].clone();
    let runs_since = |seconds| {
        let running = ContainerStateRunning { started_at: ago(seconds) };
        ContainerState { running: Some(running), ..Default::default() }
    };
    let mut case = Case::phase("Running");
    assert_eq!(age(&case), "<unknown>");
    // An edited pod can have the start time of the version before.
    case.status().start_time = ago(600);
    assert_eq!(age(&case), "10m");
    case.meta().annotations.insert(CONFIG_SEEN.to_owned(), "2023-11-14T22:13:15.123456789Z".to_owned());
    assert_eq!(age(&case), "5s");
    let mut case = case.container(runs_since(4), true);
    assert_eq!(age(&case), "5s");
    // The kubelet reports 1970 for a container that could not start.
    case = case.container(runs_since(NOW), false);
    assert_eq!(age(&case), "5s");
    case = case.container(runs_since(590), true);
    assert_eq!(age(&case), "10m");
    case.status().start_time = ago(3);
    assert_eq!(age(&case), "9m50s");
    case.meta().creation_timestamp = ago(86_400 * 3);
    assert_eq!(age(&case), "3d");
}

#[test]
fn empty_pod_has_a_row() {
    let row = PodRow::new(&Pod::default(), NOW, &Mask::All);
    assert_eq!(row.cells(), ["", "", "0/0", "", "0", "<unknown>", NONE, NONE, NONE, NONE, NONE]);
}

#[test]
fn wide_columns_show_readiness_gates_and_labels() {
    let mut case = Case::phase("Running").condition("a", "True", "").condition("b", "False", "");
    for gate in ["a", "b"] {
        let gate = PodReadinessGate { condition_type: text(gate) };
        case.spec().readiness_gates.push(gate);
    }
    case.meta().labels =
        [("app", "web"), ("tier", "1")].map(|(key, value)| (key.into(), value.into())).into();
    let row = PodRow::new(&case.0, NOW, &Mask::All);
    assert_eq!(row.cells()[9..], ["1/2", "app=web,tier=1"]);
}

#[test]
fn columns_of_hidden_fields_show_a_dash() {
    let case = Case::phase("Running").container(running(), true);
    let visible = Mask::parse("metadata.name,status.phase,spec.containers").unwrap();
    assert_eq!(PodRow::new(&case.0, NOW, &visible).cells()[..6], ["-", "", "-", "Running", "-", "-"]);
}

#[test]
fn column_of_the_address_needs_only_one_of_its_fields() {
    let mut single = Case::phase("Running");
    single.status().pod_ip = text("10.0.0.7");
    assert_eq!(PodRow::new(&single.0, NOW, &Mask::parse("status.podIP").unwrap()).cells()[6], "10.0.0.7");
    let mut case = Case::phase("Running");
    case.status().pod_i_ps = ["10.0.0.7", "fd00::7"].map(|ip| PodIp { ip: text(ip) }).to_vec();
    let visible = Mask::parse("status.podIPs").unwrap();
    assert_eq!(PodRow::new(&case.0, NOW, &visible).cells()[6], "10.0.0.7");
}
