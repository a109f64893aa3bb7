use pods_api_proto::k8s::io::api::core::v1::{
    ContainerStateRunning, ContainerStateWaiting, PodSpec, PodStatus,
};
use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::*;

#[test]
fn started_and_planned_containers_are_listed() {
    let status = |name: &str, id: Option<&str>, state: Option<ContainerState>| ContainerStatus {
        name: Some(name.into()),
        container_id: id.map(Into::into),
        image: Some("other:name".into()),
        state,
        ..Default::default()
    };
    let planned = |name: &str| Container {
        name: Some(name.into()),
        image: Some(format!("{name}:1")),
        ..Default::default()
    };
    let running = ContainerState { running: Some(ContainerStateRunning::default()), ..Default::default() };
    let mut pod = Pod {
        metadata: Some(ObjectMeta { name: Some("web".into()), generation: Some(1), ..Default::default() }),
        status: Some(PodStatus {
            phase: Some("Pending".into()),
            init_container_statuses: ["setup", "proxy"]
                .map(|name| status(name, None, Some(ContainerState::default())))
                .to_vec(),
            container_statuses: vec![status("main", Some("containerd://0123456789abcdef"), Some(running))],
            ephemeral_container_statuses: vec![status("debug", None, None)],
            ..Default::default()
        }),
        spec: Some(PodSpec {
            init_containers: vec![Container { restart_policy: Some("Always".into()), ..planned("proxy") }],
            containers: ["main", "later"].map(planned).to_vec(),
            ..Default::default()
        }),
    };
    let containers = pod_containers(&pod, true);
    let cells: Vec<_> = containers.iter().map(|container| container.cells()[2..13].join(" ")).collect();
    assert_eq!(
        cells,
        [
            "setup - other:name Waiting - - - - init - -",
            "proxy - proxy:1 Waiting - - - - sidecar - -",
            "main 0123456789abc main:1 Running - - - - app - -",
            "debug - other:name - - - - - ephemeral - -",
            "later - later:1 Waiting - - - - app - -"
        ]
    );
    let hidden = &pod_containers(&pod, false)[4];
    assert_eq!((&*hidden.name, hidden.state), ("later", HIDDEN), "it may have started");
    let names: Vec<_> = containers.iter().filter_map(Printable::name).collect();
    assert_eq!(names, ["container/0123456789abcdef"], "only containers that exist have a name");
    pod.metadata.as_mut().unwrap().generation = Some(2);
    let changed = pod_containers(&pod, true);
    assert_eq!([&changed[1].image, &changed[2].image], ["proxy:1", "other:name"], "after kubectl set image");
    pod.metadata.as_mut().unwrap().deletion_timestamp = Some(Time::default());
    let reasons: Vec<_> = pod_containers(&pod, true).into_iter().map(|it| it.reason).collect();
    assert_eq!(reasons, ["", "", "Terminating", "", ""]);
    pod.status.as_mut().unwrap().phase = Some("Failed".into());
    let states: Vec<_> = pod_containers(&pod, true).into_iter().map(|it| it.state).collect();
    assert_eq!(states, [NEVER_STARTED, NEVER_STARTED, RUNNING, HIDDEN, NEVER_STARTED]);
}

#[test]
fn long_message_keeps_its_start_and_its_end() {
    let message = short_message(&format!("panic:\n{}\nout of memory", "ä".repeat(1_000)));
    assert!(message.starts_with("panic: ä") && message.ends_with("ä out of memory"), "{message}");
    assert!(message.len() < 2 * SHORT_MESSAGE, "{message}");
}

#[test]
fn containers_of_a_refused_pod_say_why() {
    let status = PodStatus {
        phase: Some("Failed".into()),
        reason: Some("OutOfcpu".into()),
        message: Some("Node didn't have enough resource: cpu".into()),
        ..Default::default()
    };
    let main = Container { name: Some("main".into()), ..Default::default() };
    let pod = Pod {
        metadata: Some(ObjectMeta::default()),
        spec: Some(PodSpec { containers: vec![main], ..Default::default() }),
        status: Some(status),
    };
    let cells = pod_containers(&pod, true)[0].cells();
    assert_eq!((&*cells[5], &*cells[7]), ("NeverStarted", "OutOfcpu"));
    assert_eq!(cells[12], "Node didn't have enough resource: cpu");
}

#[test]
fn containers_of_a_pod_that_the_kubelet_has_ended_say_why() {
    let status = PodStatus {
        phase: Some("Failed".into()),
        message: Some("Pod was active on the node longer than the specified deadline".into()),
        container_statuses: vec![ContainerStatus::default()],
        ..Default::default()
    };
    let pod = Pod { metadata: Some(ObjectMeta::default()), spec: None, status: Some(status) };
    assert!(pod_containers(&pod, true)[0].cells()[12].ends_with("deadline"));
}

#[test]
fn failing_container_shows_its_reason_and_last_exit_code() {
    let waiting = ContainerStateWaiting {
        reason: Some("CrashLoopBackOff".into()),
        message: Some("back-off 40s\nrestarting".into()),
    };
    let exit = ContainerStateTerminated {
        exit_code: Some(7),
        reason: Some("Error".into()),
        message: Some("config.yaml:\nno such file".into()),
        finished_at: Some(Time::default()),
        ..Default::default()
    };
    let status = ContainerStatus {
        name: Some("main".into()),
        restart_count: Some(3),
        state: Some(ContainerState { waiting: Some(waiting), ..Default::default() }),
        last_state: Some(ContainerState { terminated: Some(exit), ..Default::default() }),
        ..Default::default()
    };
    let pod = Pod {
        metadata: Some(ObjectMeta::default()),
        status: Some(PodStatus { container_statuses: vec![status], ..Default::default() }),
        ..Default::default()
    };
    let cells = pod_containers(&pod, true)[0].cells();
    assert_eq!(
        cells[5..13],
        ["Waiting", "-", "CrashLoopBackOff", "3", "-", "app", "7 Error", "config.yaml: no such file"]
    );
}
