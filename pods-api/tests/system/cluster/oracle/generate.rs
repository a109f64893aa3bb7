//! Makes a pod, and what happens to it, from a seed. No I/O.
//!
//! Each container follows a script in its first run, and in every later run does what lets its pod come to
//! rest.

use fastrand::Rng;
use pods_api_testnode::{NODE_NAME, TEST_IMAGE};
use serde_json::{Value, json};

/// The actions come within this many milliseconds after the start of a container.
const ACTION_MILLIS: u64 = 6_000;
/// Runs until the container is stopped.
const LASTS: &str = "sleep infinity & wait $!";
/// The exit code that restart rules are about.
pub(super) const RULE_CODE: u8 = 42;

#[derive(Debug)]
pub(super) struct GeneratedPod {
    pub(super) name: String,
    pub(super) manifest: Value,
    /// Whether the actions wait for a regular container, and not only for the first one.
    pub(super) is_initialized_first: bool,
    /// Each with its delay in milliseconds.
    pub(super) actions: Vec<(u64, PodAction)>,
    pub(super) scripts: Vec<Script>,
}

/// What a container does unless the test acts on its pod.
#[derive(Debug)]
pub(super) struct Script {
    pub(super) name: &'static str,
    /// Whether the run neither exits nor fails its liveness probe or its `postStart` hook.
    pub(super) first_run_lasts: bool,
    pub(super) later_runs_last: bool,
    /// The policy that applies to this container.
    pub(super) restart_policy: &'static str,
    pub(super) has_restart_rule: bool,
}

impl GeneratedPod {
    pub(super) fn kills_sandbox(&self) -> bool {
        self.actions.iter().any(|(_, action)| *action == PodAction::KillSandbox)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PodAction {
    EditImage,
    Resize,
    /// Lowers the memory of a container whose resize policy asks for a restart.
    ResizeWithRestart,
    AddEphemeralContainer,
    KillSandbox,
    Delete,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ContainerKind {
    Init,
    Sidecar,
    Regular,
}

/// Uses only the features that Kubernetes 1.`minor` has by default.
pub(super) fn pod(seed: u64, minor: u32) -> GeneratedPod {
    use ContainerKind::{Init, Regular, Sidecar};
    use PodAction::*;
    let random = &mut Rng::with_seed(seed);
    let policy = pick(random, &["Always", "OnFailure", "Never"]);
    let (mut init, mut regular) = (Vec::new(), Vec::new());
    let mut scripts = Vec::new();
    // With the same odds for all pods, those without init containers and those with all of them would both be
    // rare.
    let odds = pick(random, &[0, 50, 100]);
    let kinds =
        [("i", Init, odds), ("s", Sidecar, odds), ("j", Init, odds), ("a", Regular, 100), ("b", Regular, 25)];
    for (port, (name, kind, percent)) in (8000..).zip(kinds) {
        if random.u8(..100) < percent {
            let (container, script) = container(random, name, kind, port, policy, minor);
            scripts.push(script);
            if kind == Regular { &mut regular } else { &mut init }.push(container);
        }
    }
    // The API server accepts this resize policy only for a container that may restart.
    let may_restart = policy != "Never" && regular[0]["restartPolicy"].is_null();
    let restarts_for_resize = random.bool() && may_restart && minor >= 33;
    if restarts_for_resize {
        regular[0]["resizePolicy"] = json!([{"resourceName": "memory", "restartPolicy": "RestartContainer"}]);
        regular[0]["resources"]["requests"]["memory"] = "8Mi".into();
        regular[0]["resources"]["limits"]["memory"] = "128Mi".into();
    }
    let name = format!("seed-{seed}");
    let spec = json!({
        "nodeName": NODE_NAME,
        "restartPolicy": policy,
        "terminationGracePeriodSeconds": 2,
        "initContainers": init,
        "containers": regular,
        "volumes": [{"name": "runs", "emptyDir": {}}],
    });
    let mut manifest = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
    let mut actions = Vec::new();
    for (action, one_in) in
        [(EditImage, 2), (Resize, 5), (AddEphemeralContainer, 6), (KillSandbox, 2), (Delete, 5)]
    {
        let (delay, is_chosen) = (random.u64(..ACTION_MILLIS), random.u8(..one_in) == 0);
        actions.extend((is_chosen && (action != Resize || minor >= 33)).then_some((delay, action)));
    }
    if restarts_for_resize {
        actions.push((random.u64(..ACTION_MILLIS), ResizeWithRestart));
    }
    let is_initialized_first = random.u8(..4) > 0;

    let is_resized = actions.iter().any(|(_, action)| [Resize, ResizeWithRestart].contains(action));
    add_odd_amounts(random, &mut manifest["spec"], minor >= 34 && !is_resized);
    GeneratedPod { name, manifest, is_initialized_first, actions, scripts }
}

/// Gives most pods amounts that are no whole number of bytes or millicores, which Kubernetes rounds.
fn add_odd_amounts(random: &mut Rng, spec: &mut Value, may_limit_pod: bool) {
    let resources = &mut spec["containers"][0]["resources"];
    if random.u8(..4) == 0 {
        return;
    }
    resources["requests"]["cpu"] = pick(random, &["0.0005", "0.0055", "5m"]).into();
    resources["limits"]["cpu"] = pick(random, &["0.5005", "1.0001"]).into();

    let memory = pick(random, &["0.1Gi", "1.2Gi", "100.3Mi"]);
    if may_limit_pod && random.bool() {
        // The containers inherit this limit.
        spec["resources"] = json!({"requests": {"memory": "8Mi"}, "limits": {"memory": memory}});
    } else {
        resources["requests"]["memory"] = "8.1Mi".into();
        resources["limits"]["memory"] = memory.into();
    }
}

fn container(
    random: &mut Rng,
    name: &'static str,
    kind: ContainerKind,
    port: u16,
    policy: &'static str,
    minor: u32,
) -> (Value, Script) {
    let (seconds, code) = (pick(random, &["0", "0.3", "2", "3", "5"]), pick(random, &[0, 0, 1, RULE_CODE]));
    let ends = format!("sleep {seconds} & wait $!; exit");
    let later = match kind {
        ContainerKind::Init => format!("{ends} 0"),
        ContainerKind::Regular if policy != "Always" && random.bool() => format!("{ends} 0"),
        _ => LASTS.to_owned(),
    };
    let first = match random.u8(..if kind == ContainerKind::Regular { 3 } else { 4 }) {
        0 => format!("{ends} {code}"),
        1 if kind != ContainerKind::Init => LASTS.to_owned(),
        _ => later.clone(),
    };
    let mut script = Script {
        name,
        first_run_lasts: first == LASTS,
        later_runs_last: later == LASTS,
        // The kubelet repeats an init container only until it succeeds.
        restart_policy: if kind == ContainerKind::Init && policy == "Always" { "OnFailure" } else { policy },
        has_restart_rule: false,
    };
    let mut container = json!({
        "name": name,
        "image": TEST_IMAGE,
        "resources": {"requests": {"cpu": "5m"}},
        "volumeMounts": [{"name": "runs", "mountPath": "/runs"}],
    });
    let (mut first_server, mut server) = (String::new(), String::new());
    if kind != ContainerKind::Init {
        if let Some(probe) = pick(random, &[None, None, Some("readiness"), Some("startup"), Some("liveness")])
        {
            let failures = if probe == "startup" { 1_000 } else { 3 };
            container[format!("{probe}Probe")] = json!({
                "tcpSocket": {"port": port}, "periodSeconds": 1, "timeoutSeconds": 60, "failureThreshold": failures,
            });
            server = format!("(sleep {}; httpd -p {port}) & ", random.u8(..2));
            let stops_serving = random.bool() && probe != "startup";
            if stops_serving && probe == "liveness" {
                script.first_run_lasts = false;
            }
            first_server =
                if stops_serving { format!("timeout 4 httpd -f -p {port} & ") } else { server.clone() };
        }
        if let Some(hook) = pick(random, &[None, None, None, Some("postStart"), Some("preStop")]) {
            container["lifecycle"][hook] = json!({"exec": {"command": ["sleep", "1"]}});
            if random.bool() {
                let fails_once = format!("mkdir /runs/{name}-hook || exit 0; sleep 1; exit 1");
                container["lifecycle"][hook]["exec"]["command"] = json!(["sh", "-c", fails_once]);
                if hook == "postStart" {
                    script.first_run_lasts = false;
                }
            }
        }
    }
    let rule = pick(random, &[None, None, None, Some("Restart"), Some("RestartAllContainers")]);
    if kind == ContainerKind::Sidecar {
        container["restartPolicy"] = "Always".into();
        script.restart_policy = "Always";
    } else if let Some(action) = rule.filter(|_| minor >= 36) {
        container["restartPolicy"] = "Never".into();
        script.restart_policy = "Never";
        script.has_restart_rule = true;
        container["restartPolicyRules"] =
            json!([{"action": action, "exitCodes": {"operator": "In", "values": [RULE_CODE]}}]);
    }
    let on_stop = pick(random, &["exit 0", "exit 143", ""]);
    let command = format!(
        "trap '{on_stop}' TERM; if mkdir /runs/{name}; then {first_server}{first}; else {server}{later}; fi"
    );
    container["command"] = json!(["sh", "-c", command]);
    (container, script)
}

fn pick<T: Copy>(random: &mut Rng, choices: &[T]) -> T {
    choices[random.usize(..choices.len())]
}

#[test]
fn first_seeds_have_a_resize_with_a_restart_and_a_start_hook_that_fails() {
    let pods: Vec<_> = (0..15).map(|seed| pod(seed, 37)).collect();
    let mut actions = pods.iter().flat_map(|pod| &pod.actions);
    assert!(actions.any(|(_, action)| *action == PodAction::ResizeWithRestart));

    let mut containers = pods.iter().flat_map(|pod| pod.manifest["spec"]["containers"].as_array().unwrap());
    assert!(containers.any(|container| container["lifecycle"]["postStart"].to_string().contains("exit 1")));
}

#[test]
fn first_seeds_have_odd_limits_of_a_container_and_of_a_pod() {
    let specs: Vec<_> = (0..15).map(|seed| pod(seed, 37).manifest["spec"].take()).collect();
    let is_odd =
        |owner: &Value| owner["resources"]["limits"]["memory"].as_str().is_some_and(|it| it.contains('.'));
    assert!(specs.iter().any(is_odd));
    assert!(specs.iter().any(|spec| is_odd(&spec["containers"][0])));
}
