//! One pod in an outage, with the real store. The seeded model in `sources/cri` has the orders of events.

use std::time::Duration;

use pods_api_proto::k8s::io::api::core::v1;
use pods_api_wire::{encode_pod, parse_json};
use prost::Message as _;
use serde_json::{Value, json};

use super::NodeReadiness::{Reported, Unknown, Unread};
use super::ProbeOutcome::{Discarded, Failure, Inconclusive, Success};
use super::*;
use crate::pod::SourceId::{self, ApiServer, Upstream};
use crate::pod::status::testing::{RuntimeView, StatusBuilder, condition, status, view};
use crate::pod::{ArcCell, ByteMeter, Now, Snapshot, SourcePod, StoreConfig, StoreWriter, Update};

struct OutageNode {
    store: StoreWriter<()>,
    published: Arc<ArcCell<Snapshot>>,
    pod: Value,
    now: Now,
}

fn tcp(port: u16) -> Value {
    json!({"tcpSocket": {"port": port}})
}

fn running() -> RuntimeView {
    view().ready("s").ips(&["10.0.0.1", "fd00::1"]).sandbox(|it| it.network = None).running("a", "a0")
}

fn restarted() -> RuntimeView {
    view().ready("s").exited("a", "a0", 1).running("a", "a1")
}

/// A report of a ready container. With `False`, it has the node controller's mark.
fn report(ready: &str) -> StatusBuilder {
    let report = status("Running").running("a", "a0").ready().pod_ips(&["10.0.0.1", "fd00::1"]);
    let report = report.change(|it| it.start_time = Some(Default::default()));
    report.condition("Ready", ready, 1).condition("ContainersReady", "True", 1)
}

/// The kubelet's report of a container that fails its readiness probe.
fn unready_report() -> StatusBuilder {
    let report = status("Running").running("a", "a0").started().pod_ips(&["10.0.0.1", "fd00::1"]);
    let report = report.change(|it| it.start_time = Some(Default::default()));
    report.condition("Ready", "False", 1).condition("ContainersReady", "False", 1)
}

impl OutageNode {
    fn new(container: Value) -> Self {
        Self::with_prober(container, true)
    }

    fn with_prober(mut container: Value, has_prober: bool) -> Self {
        (container["name"], container["ports"]) = ("a".into(), json!([{"name": "web", "containerPort": 81}]));
        let published = Arc::<ArcCell<Snapshot>>::default();
        let config = StoreConfig { required: vec![ApiServer], has_prober, ..StoreConfig::default() };
        let store = StoreWriter::new(published.clone(), ByteMeter::default(), &config, ());
        let pod = json!({"metadata": {"uid": "p"}, "spec": {"containers": [container]}});
        let mut node = Self { store, published, pod, now: Now::read() };
        node.connect(report("True"));
        node.run(running());
        node
    }

    fn encoded(&self, report: StatusBuilder) -> Vec<SourcePod> {
        let pod = encode_pod(&parse_json(self.pod.to_string().as_bytes()).unwrap()).unwrap();
        vec![
            SourcePod::new("p".into(), "p".into(), "p".into(), &pod)
                .with_status(&report.build().encode_to_vec()),
        ]
    }

    fn connect(&mut self, report: StatusBuilder) {
        let list = Update::Set { source: ApiServer, pods: self.encoded(report) };
        self.store.apply([list, Update::Connected(ApiServer)], self.now);
    }

    fn run(&mut self, runtime: RuntimeView) {
        self.store.apply([Update::Live { pods: vec![("p".into(), runtime.live())] }], self.now);
    }

    fn read_node(&mut self, readiness: NodeReadiness) {
        self.store.apply_node_readiness(readiness, self.now);
    }

    /// Makes the pod a static one without a mirror.
    fn delete_mirror(&mut self) {
        self.pod["metadata"]["annotations"] = json!({"kubernetes.io/config.source": "file"});
        let manifests = Update::Set { source: SourceId::Manifest, pods: self.encoded(status("Pending")) };
        self.store.apply([manifests, Update::Set { source: ApiServer, pods: Vec::new() }], self.now);
    }

    fn cause(&self) -> Option<MissingReport> {
        self.store.outage_reports().borrow().unreported.first().map(|(_, cause)| *cause)
    }

    fn needs_node(&self) -> bool {
        self.store.outage_reports().borrow().needs_node
    }

    fn disconnect_for(&mut self, seconds: u64) {
        self.store.apply([Update::Disconnected(ApiServer)], self.now);
        self.wait(seconds);
    }

    fn wait(&mut self, seconds: u64) {
        self.now.instant += Duration::from_secs(seconds);
        while let Some(instant) = self.store.next_due().filter(|due| *due <= self.now.instant) {
            self.store.apply([], Now { instant, ..self.now });
        }
    }

    fn target(&self) -> Option<Arc<ProbeTarget>> {
        self.store.outage_reports().borrow().targets.first().cloned()
    }

    fn address(&self) -> String {
        self.target().map(|target| target.probe.address.to_string()).unwrap_or_default()
    }

    /// Returns whether the pod is ready after these outcomes.
    fn probe(&mut self, outcomes: &[ProbeOutcome]) -> bool {
        for outcome in outcomes {
            self.store.apply_probes([(self.target().expect("the pod is probed"), *outcome)], self.now);
        }
        self.is_ready()
    }

    fn is_ready(&self) -> bool {
        let pod = v1::Pod::decode(self.published.load().get("p").unwrap().pod()).unwrap();
        condition(&pod.status.unwrap(), "Ready") == "True"
    }
}

#[test]
fn probe_goes_only_to_the_pods_own_address() {
    let get = |host: &str| json!({"httpGet": {"host": host, "port": "web"}});
    for (probe, is_host_network, expected) in [
        (get(""), false, "10.0.0.1:81"),
        (get("fd00::1"), false, "[fd00::1]:81"),
        (get("127.0.0.1"), true, "127.0.0.1:81"),
        (json!({"grpc": {"port": 82}}), true, "10.0.0.1:82"),
        (get("127.0.0.1"), false, ""),
        (get("10.0.0.2"), true, ""),
        (get("localhost"), true, "127.0.0.1:81"),
        (get("localhost"), false, ""),
        (json!({"tcpSocket": {"host": "10.0.0.2", "port": 80}}), false, ""),
        (json!({"tcpSocket": {"port": "unknown"}}), false, ""),
        (json!({"httpGet": {"port": 80, "protocol": "HTTP3"}}), false, ""),
        (json!({"exec": {"command": ["true"]}}), false, ""),
    ] {
        let mut node = OutageNode::new(json!({"readinessProbe": probe, "livenessProbe": tcp(1)}));
        node.pod["spec"]["hostNetwork"] = is_host_network.into();
        node.connect(report("True"));
        node.disconnect_for(5);
        assert_eq!(node.address(), expected, "{probe}");
        assert_eq!(node.store.outage_reports().borrow().frozen, 1, "there is no result yet");
    }
}

#[test]
fn pod_ip_that_only_a_report_has_is_not_probed() {
    let mut node = OutageNode::new(json!({"readinessProbe": tcp(80)}));
    node.disconnect_for(5);
    for runtime in
        [running().ips(&[]), view().stopped("s").running("a", "a0"), running().event_exit(1), view()]
    {
        node.run(runtime);
        assert_eq!(node.address(), "");
    }
}

#[test]
fn probes_begin_after_five_seconds_without_the_kubelets_reports() {
    let mut node = OutageNode::new(json!({"readinessProbe": tcp(80)}));
    let list = |pods| [Update::Set { source: Upstream, pods }, Update::Connected(Upstream)];
    node.store.apply(list(node.encoded(report("True"))), node.now);
    node.disconnect_for(60);
    // A kubelet of 1.36 restarts, and answers without the pod.
    node.store.apply([Update::Disconnected(Upstream)].into_iter().chain(list(Vec::new())), node.now);
    node.disconnect_for(4);
    assert_eq!(node.address(), "");
    node.disconnect_for(1);
    assert_eq!(node.address(), "10.0.0.1:80");
}

#[test]
fn result_changes_at_the_thresholds_and_not_for_our_own_trouble() {
    let mut node =
        OutageNode::new(json!({"readinessProbe": {"tcpSocket": {"port": 80}, "successThreshold": 2}}));
    node.disconnect_for(5);
    assert!(node.probe(&[Inconclusive; 9]));
    assert!(node.probe(&[Failure, Failure, Success, Failure, Discarded, Discarded, Inconclusive]));
    assert!(!node.probe(&[Inconclusive]));
    assert!(!node.probe(&[Success, Failure, Success]));
    assert!(node.probe(&[Success]));
}

#[test]
fn new_container_passes_its_startup_probe_first_and_inherits_nothing() {
    let mut node = OutageNode::new(json!({"startupProbe": tcp(1), "readinessProbe": tcp(2)}));
    node.disconnect_for(5);
    let old = node.target().unwrap();
    node.run(restarted());
    node.store.apply_probes([(old, Success)], node.now);
    assert_eq!((node.probe(&[Failure; 9]), &*node.address()), (false, "10.0.0.1:1"));
    assert_eq!((node.probe(&[Success]), &*node.address()), (false, "10.0.0.1:2"));
    assert!(node.probe(&[Success]));
}

#[test]
fn startup_probe_does_not_run_behind_a_hook_or_in_a_terminating_pod() {
    for (hook, deletion) in [(json!({}), Value::Null), (Value::Null, json!("2026-01-02T03:04:05Z"))] {
        let container =
            json!({"startupProbe": tcp(1), "readinessProbe": tcp(2), "lifecycle": {"postStart": hook}});
        let mut node = OutageNode::new(container);
        node.pod["metadata"]["deletionTimestamp"] = deletion;
        node.connect(report("True"));
        node.disconnect_for(5);
        assert_eq!(node.address(), "10.0.0.1:2");
        node.run(restarted());
        assert_eq!(node.address(), "");
    }
}

#[test]
fn kubelet_that_disagrees_wins_two_minutes_after_the_outage() {
    let mut node = OutageNode::new(json!({"readinessProbe": tcp(80)}));
    node.disconnect_for(5);
    node.probe(&[Failure; 3]);
    node.connect(report("True"));
    node.wait(119);
    assert!(!node.probe(&[Failure]));
    node.wait(1);
    assert!(node.is_ready() && node.target().is_none());
}

#[test]
fn replayed_reports_cause_no_flap() {
    let mut node = OutageNode::new(json!({"readinessProbe": tcp(80)}));
    node.disconnect_for(5);
    node.probe(&[Success]);
    let failed = status("Running").running("a", "a0").started().condition("Ready", "False", 2);
    for replayed in [report("True"), failed, report("True")] {
        node.connect(replayed);
        assert!(node.is_ready());
    }
    node.wait(3);
    assert_eq!(node.address(), "");
}

#[test]
fn marked_pod_is_probed_for_as_long_as_it_has_the_mark_if_the_node_cannot_be_read() {
    let mut node = OutageNode::new(json!({"readinessProbe": tcp(80)}));
    node.connect(report("False"));
    node.wait(3_600);
    assert!(node.is_ready() && !node.probe(&[Failure; 3]) && node.probe(&[Success]));
    assert_eq!(node.store.outage_reports().borrow().unreported, [("p".into(), MissingReport::Marked)]);
    node.disconnect_for(1);
    assert!(!node.probe(&[Failure; 3]), "a short interruption changes nothing");
    node.connect(report("False"));
    node.wait(120);
    node.connect(report("True"));
    assert!(node.is_ready() && node.target().is_none());

    let mut without_probes = OutageNode::new(json!({}));
    without_probes.connect(report("False"));
    assert!(without_probes.is_ready());
}

#[test]
fn static_pod_is_probed_after_thirty_seconds_without_a_mirror() {
    let mut node = OutageNode::new(json!({"readinessProbe": tcp(80)}));
    node.delete_mirror();
    node.wait(29);
    assert_eq!((node.address(), node.cause()), (String::new(), None));
    node.wait(1);
    assert!(node.probe(&[Success]) && !node.probe(&[Failure; 3]));
    assert_eq!(node.cause(), Some(MissingReport::NoMirror { has_sandbox: true }));
    node.run(view());
    assert_eq!(node.cause(), Some(MissingReport::NoMirror { has_sandbox: false }));
    node.store.apply([Update::Connected(Upstream)], node.now);
    assert_eq!(node.cause(), None);
}

#[test]
fn without_a_prober_the_mark_is_ignored_only_for_two_minutes_after_an_interruption() {
    let mut node = OutageNode::with_prober(json!({}), false);
    node.connect(report("False"));
    assert!(!node.is_ready());
    node.connect(report("True"));
    node.disconnect_for(1);
    let revision = node.published.load().revision();
    node.connect(report("False"));
    node.wait(119);
    assert_eq!((node.is_ready(), node.published.load().revision()), (true, revision));
    node.wait(1);
    assert!(!node.is_ready());
}

#[test]
fn mark_stays_if_a_readiness_gate_is_not_true() {
    let mut node = OutageNode::new(json!({}));
    node.pod["spec"]["readinessGates"] = json!([{"conditionType": "gate"}]);
    node.disconnect_for(5);
    for gate in ["True", "False"] {
        node.connect(report("False").condition("gate", gate, 1));
        assert_eq!(node.is_ready(), gate == "True");
    }
}

#[test]
fn container_is_frozen_again_if_its_probes_stop_giving_a_verdict() {
    let mut node = OutageNode::new(json!({"readinessProbe": tcp(80)}));
    node.disconnect_for(5);
    for (outcomes, frozen) in [(&[Success, Discarded, Discarded][..], 0), (&[Discarded], 1), (&[Failure], 0)]
    {
        assert!(node.probe(outcomes));
        assert_eq!(node.store.outage_reports().borrow().frozen, frozen, "after {outcomes:?}");
    }
}

#[test]
fn pod_without_the_mark_is_probed_while_the_kubelet_is_cut_off() {
    let mut node = OutageNode::new(json!({"readinessProbe": tcp(80)}));
    node.read_node(Reported);
    node.connect(unready_report());
    assert_eq!(node.address(), "");

    node.read_node(Unknown);
    node.wait(3_600);
    assert!(!node.is_ready() && node.probe(&[Success]));
    assert_eq!(node.cause(), Some(MissingReport::CutOff));
    node.disconnect_for(1);
    node.connect(unready_report());
    assert!(node.probe(&[Success]), "a short interruption changes nothing");

    // The kubelet reports its Node before its pods.
    node.read_node(Reported);
    node.wait(60);
    assert!(node.probe(&[Success]) && node.cause().is_none());
    node.connect(report("True"));
    assert!(node.is_ready() && node.target().is_none());
}

#[test]
fn old_mark_on_a_healthy_node_starts_no_probe_and_does_not_count() {
    let mut node = OutageNode::new(json!({"readinessProbe": tcp(80)}));
    node.read_node(Reported);
    node.connect(unready_report());
    node.connect(report("False"));
    for seconds in [0, 3_600] {
        node.wait(seconds);
        assert_eq!((node.is_ready(), &*node.address(), node.cause()), (true, "", None));
    }

    node.disconnect_for(5);
    assert!(!node.probe(&[Failure; 3]));
    node.connect(report("False"));
    node.wait(120);
    assert_eq!((node.is_ready(), &*node.address()), (true, ""), "the kubelet has the last word");

    node.read_node(Unread);
    assert_eq!((&*node.address(), node.cause()), ("10.0.0.1:80", Some(MissingReport::Marked)));
}

#[test]
fn kubelet_that_is_cut_off_needs_no_probes_if_its_pods_api_answers() {
    let mut node = OutageNode::new(json!({"readinessProbe": tcp(80)}));
    let list = Update::Set { source: Upstream, pods: node.encoded(unready_report()) };
    node.store.apply([list, Update::Connected(Upstream)], node.now);
    node.connect(unready_report());
    assert!(!node.needs_node());
    node.read_node(Unknown);
    node.wait(60);
    assert_eq!((&*node.address(), node.cause()), ("", None));
}

#[test]
fn node_is_polled_only_while_no_pod_is_ready_or_the_kubelet_is_cut_off() {
    let mut node = OutageNode::new(json!({}));
    let succeeded = status("Succeeded").terminated("a", "a0", 0, "Completed").condition("Ready", "False", 2);
    for (report, is_polled) in
        [(unready_report(), true), (report("True"), false), (report("False"), true), (succeeded, false)]
    {
        node.connect(report);
        assert_eq!(node.needs_node(), is_polled);
    }
    node.read_node(Unknown);
    assert!(node.needs_node());
    node.read_node(Reported);
    assert!(!node.needs_node());
}

#[test]
fn finished_static_pod_needs_no_mirror() {
    for is_end_reported in [true, false] {
        let mut node = OutageNode::new(json!({}));
        node.pod["spec"]["restartPolicy"] = "Never".into();
        node.pod["metadata"]["annotations"] = json!({"kubernetes.io/config.source": "file"});
        node.connect(report("True"));
        if !is_end_reported {
            node.delete_mirror();
            node.wait(30);
            assert_eq!(node.cause(), Some(MissingReport::NoMirror { has_sandbox: true }));
        }
        node.run(view().stopped("s").exited("a", "a0", 0));
        if is_end_reported {
            node.connect(status("Succeeded").terminated("a", "a0", 0, "Completed"));
            node.delete_mirror();
            // The kubelet's garbage collection can remove all of it.
            node.run(view());
        }
        for seconds in [0, 3_600] {
            node.wait(seconds);
            assert_eq!(node.cause(), None, "the end is reported: {is_end_reported}");
        }
    }
}
