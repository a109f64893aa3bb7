//! Runs the scenarios on a node, all at the same time.

use std::fs;
use std::path::PathBuf;
use std::thread;

use pods_api_proto::k8s::io::api::core::v1::{ContainerStatus, Pod};
use pods_api_proto::v1alpha1::EventType;
use pods_api_testnode::Component;
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};

use super::super::events::{EventLog, WatchedEvent};
use super::super::oracle::Judge;
use super::super::outages::find_process;
use super::super::served::{ServedNode, TIMEOUT};
use crate::harness::eventually;

/// Commands of containers that are killed, each in one pod.
pub(super) const KILLED: [&str; 2] = ["sleep", "7531902"];
pub(super) const KILLED_WITHOUT_KUBELET: [&str; 2] = ["sleep", "7531903"];
pub(super) const KILLED_WITHOUT_API_SERVER: [&str; 2] = ["sleep", "7531904"];

/// A pod, or an object that creates one, and what happens to it.
pub(super) struct Scenario {
    /// The name of the pod, or the part of it before a dash.
    pub(super) name: &'static str,
    /// The object that is created at the start. `None` for a static pod, whose manifest `play` writes.
    pub(super) object: Option<Value>,
    pub(super) play: fn(&mut Player<'_>),
}

/// Changes one pod, and waits until the kubelet reports the result.
pub(super) struct Player<'a> {
    served: &'a ServedNode,
    kubelet: &'a EventLog,
    name: &'static str,
    /// The first event of the kubelet that may show the next state.
    position: usize,
}

/// The directory on the node that a pod's containers have at `/test`.
pub(super) fn directory(pod: &str) -> String {
    format!("/var/lib/kubelet/scenarios/{pod}")
}

/// Runs all scenarios to their ends.
pub(super) fn play(served: &ServedNode, kubelet: &EventLog, scenarios: &[Scenario]) {
    let objects: Vec<_> = scenarios.iter().filter_map(|scenario| scenario.object.as_ref()).collect();
    served.apply(&json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string());
    thread::scope(|scope| {
        for Scenario { name, play, .. } in scenarios {
            let mut player = Player { served, kubelet, name, position: 0 };
            let thread = thread::Builder::new().name((*name).to_owned());
            thread.spawn_scoped(scope, move || play(&mut player)).unwrap();
        }
    });
}

/// Restarts the kubelet. Meanwhile, kills a container of a pod that still runs after [`play`].
pub(super) fn restart_kubelet(served: &mut ServedNode, judge: &mut Judge) {
    served.node.stop_component(Component::Kubelet);
    eventually("pods-api to report the lost connection", TIMEOUT, || {
        (!served.is_connected_to_kubelet()).then_some(())
    });
    kill(served, KILLED_WITHOUT_KUBELET);
    served.node.start_component(Component::Kubelet).unwrap();
    judge.watch_kubelet(served);
    eventually("pods-api to connect to the new kubelet", TIMEOUT, || {
        served.is_connected_to_kubelet().then_some(())
    });
    let kubelet = judge.kubelet().unwrap();
    Player { served, kubelet, name: "kubelet-away", position: 0 }.sees("Running 1/1, 1 restarts");
}

/// Restarts the API server. Meanwhile, changes pods that still run after [`play`].
pub(super) fn restart_api_server(served: &mut ServedNode, judge: &mut Judge) {
    let kubelet = judge.kubelet().unwrap();
    let position = kubelet.since(0).len();
    served.node.stop_component(Component::ApiServer);
    let mut probed = Player { served, kubelet, name: "readiness", position };
    probed.remove("ready");
    probed.sees("Running 0/1");
    kill(served, KILLED_WITHOUT_API_SERVER);
    Player { served, kubelet, name: "api-server-away", position }.sees("Running 1/1, 1 restarts");
    served.node.start_component(Component::ApiServer).unwrap();
    judge.watch_api_server(served);
}

/// Kills the process with this command line, which begins with the program.
#[track_caller]
fn kill(served: &ServedNode, arguments: [&str; 2]) {
    let (pid, _) = find_process(&served.node, |found| found == arguments);
    kill_process(pid, Signal::KILL).unwrap();
}

impl Player<'_> {
    /// Waits until the kubelet's stream shows the pod in a new state, written as [`describe`] does.
    #[track_caller]
    pub(super) fn sees(&mut self, state: &str) {
        self.wait_for(state, |event| describe(event) == state);
    }

    /// Waits until the kubelet's stream shows the pod's only container in a state that `matches` accepts.
    #[track_caller]
    pub(super) fn sees_container(&mut self, what: &str, matches: fn(&ContainerStatus) -> bool) {
        self.wait_for(what, |event| {
            let status = event.pod.content.status.as_ref();
            status.and_then(|status| status.container_statuses.first()).is_some_and(matches)
        });
    }

    /// Waits until our stream contains a state of the pod that `matches` accepts.
    #[track_caller]
    pub(super) fn we_show(&self, what: &str, matches: fn(&Pod) -> bool) {
        let found =
            self.served.events.wait_for(0, |event| self.is_mine(event) && matches(&event.pod.content));
        assert!(found.is_some(), "pods-api does not show {} {what}", self.name);
    }

    /// Writes the manifest of this static pod, and waits until the kubelet's stream shows a pod with a new
    /// UID.
    #[track_caller]
    pub(super) fn replace_manifest(&mut self, pod: &Value) {
        let events = self.kubelet.since(0);
        let known: Vec<_> =
            events.iter().filter(|event| self.is_mine(event)).map(|event| &event.pod.uid).collect();
        self.write_manifest(pod);
        self.wait_for("a pod with a new UID", |event| !known.contains(&&event.pod.uid));
    }

    #[track_caller]
    fn wait_for(&mut self, what: &str, matches: impl Fn(&WatchedEvent) -> bool) {
        let found = self.kubelet.wait_for(self.position, |event| self.is_mine(event) && matches(event));
        self.position = found.unwrap_or_else(|| {
            let events = self.kubelet.since(0);
            let states: Vec<_> = events.iter().filter(|event| self.is_mine(event)).map(describe).collect();
            panic!("the kubelet does not show {} as `{what}`, but {states:#?}", self.name)
        });
    }

    fn is_mine(&self, event: &WatchedEvent) -> bool {
        let name = event.pod.name.split_once('/').map_or("", |(_, name)| name);
        name.strip_prefix(self.name).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
    }

    /// Kills the process with this command line.
    #[track_caller]
    pub(super) fn kill(&self, arguments: [&str; 2]) {
        kill(self.served, arguments);
    }

    /// Writes an empty file, which the containers see in `/test`.
    pub(super) fn write(&self, file: &str) {
        // The kubelet reports a new pod before it creates the directory.
        fs::create_dir_all(self.served.node.path(directory(self.name))).unwrap();
        fs::write(self.file(file), "").unwrap();
    }

    pub(super) fn remove(&self, file: &str) {
        fs::remove_file(self.file(file)).unwrap();
    }

    fn file(&self, file: &str) -> PathBuf {
        self.served.node.path(directory(self.name)).join(file)
    }

    /// Writes the manifest of this static pod.
    pub(super) fn write_manifest(&self, pod: &Value) {
        self.served.write_manifest(&format!("{}.yaml", self.name), &pod.to_string());
    }

    pub(super) fn remove_manifest(&self) {
        self.served.remove_manifest(&format!("{}.yaml", self.name));
    }

    #[track_caller]
    pub(super) fn kubectl(&self, arguments: &[&str]) {
        self.served.kubectl(arguments);
    }

    /// Patches a subresource of the pod.
    #[track_caller]
    pub(super) fn patch(&self, subresource: &str, patch: &Value) {
        let (pod, subresource) = (format!("pod/{}", self.name), format!("--subresource={subresource}"));
        self.kubectl(&["patch", &pod, &subresource, "--patch", &patch.to_string()]);
    }
}

/// A pod in a few words: phase, ready containers, first reason, and restarts, such as
/// `Running 0/1 Error, 2 restarts`.
fn describe(event: &WatchedEvent) -> String {
    if event.kind == EventType::Deleted {
        return "deleted".to_owned();
    }
    let status = event.pod.content.status.clone().unwrap_or_default();
    let regular = &status.container_statuses;
    let all =
        status.init_container_statuses.iter().chain(regular).chain(&status.ephemeral_container_statuses);
    let reasons = all.clone().filter_map(|container| {
        let state = container.state.as_ref()?;
        let waiting = state.waiting.as_ref().map(|waiting| waiting.reason());
        waiting.or_else(|| Some(state.terminated.as_ref()?.reason()))
    });
    let conditions = status.conditions.iter().filter(|condition| condition.r#type() == "Ready");
    let gates = conditions.map(|ready| ready.reason()).filter(|reason| reason.contains("Gates"));
    let reason = [status.reason()].into_iter().chain(gates).chain(reasons).find(|reason| !reason.is_empty());
    let restarts: i32 = all.map(|container| container.restart_count()).sum();
    let ready = regular.iter().filter(|container| container.ready()).count();
    let mut text = format!("{} {ready}/{}", status.phase(), regular.len());
    if let Some(reason) = reason {
        text.push_str(&format!(" {reason}"));
    }
    if restarts > 0 {
        text.push_str(&format!(", {restarts} restarts"));
    }
    text
}
