//! Tests of the methods, pods and fields that a rule allows, with the responses of all services. The rules
//! match the user who runs the tests.

use std::process::Stdio;

use pods_api_proto::k8s::io::api::core::v1::Pod;
use pods_api_proto::podsapi::v1::NamespacedName;
use pods_api_proto::podsapi::v1::lookup_request::Key;
use pods_api_proto::v1alpha1::EventType;
use prost::Message as _;
use tonic::Code;

use super::manifest;
use crate::harness::{ChildGuard, Need, Server, Setup, TIMEOUT, can_run, eventually};
use crate::support::access::calls::{CONTRACTS, CallClient};

const UID: &str = "7c0f6a52-0000-4000-8000-0000000000a1";
const OTHER: &str = "7c0f6a52-0000-4000-8000-0000000000b2";
const MISSING: &str = "7c0f6a52-0000-4000-8000-0000000000c3";
const SECRET: &str = "s3cr3t";

const KEYS_OF_IDENTITY: &str = "metadata.name+metadata.namespace+metadata.uid";

/// Prepares a server with one rule, which matches this user.
fn setup(options: &str) -> Setup {
    let uid = rustix::process::geteuid().as_raw();
    Setup::new().argument("--rate-limit-burst=1000").argument(&format!("--allow=uid={uid}{options}"))
}

/// Starts a server with one pod in the namespace `shop`.
fn serve_web(options: &str) -> Server {
    setup(options).manifest("web.json", &manifest(UID, "shop", SECRET, "1")).start()
}

fn shows(pod: &Pod, text: &str) -> bool {
    let bytes = pod.encode_to_vec();
    bytes.windows(text.len()).any(|part| part == text.as_bytes())
}

fn note(pod: &Pod) -> Option<&str> {
    pod.metadata.as_ref()?.annotations.get("note").map(String::as_str)
}

/// The number of messages with which a watch of one pod begins. In v1alpha1, the second is
/// INITIAL_SYNC_COMPLETE.
fn initial_messages(contract: &str) -> usize {
    if contract == "Pods" { 1 } else { 2 }
}

#[track_caller]
fn wait_for_metric(server: &Server, name: &str, value: f64) {
    eventually(&format!("{name} {value}"), TIMEOUT, || (server.metric(name)? == value).then_some(()));
}

/// Checks that a pod has only the fields that the rule with `fields=…` allows.
fn check_fields(pod: &Pod) {
    let metadata = pod.metadata.as_ref().unwrap();
    assert!(metadata.labels.is_empty() && metadata.creation_timestamp.is_none(), "{metadata:?}");
    assert!(metadata.annotations.keys().all(|key| key == "note"), "{metadata:?}");
    assert_eq!((pod.spec.is_none(), pod.status.is_none()), (true, true));
    assert!(!shows(pod, SECRET) && !shows(pod, "registry.example"));
}

#[test]
fn responses_contain_only_allowed_fields() {
    for contract in CONTRACTS {
        let mut server = serve_web(&format!(",fields={KEYS_OF_IDENTITY}+metadata.annotations.`note`"));
        let mut calls = CallClient::connect(&server.socket());
        // The request cannot select more fields than the rule allows.
        for fields in [
            &[][..],
            &[("x-kubernetes-fieldmask", "spec,metadata,status")],
            &[("x-kubernetes-fieldmask", "*")],
            &[("x-kubernetes-fieldmask", "metadata.uid,spec.containers.env")],
        ] {
            let pods = calls.list(contract, fields).unwrap();
            assert_eq!(pods.len(), 1);
            check_fields(&pods[0]);
            check_fields(&calls.get(contract, UID, fields).unwrap());
        }
        for key in [Key::PodUid(UID.into()), Key::Name(named("shop", "web-node-1"))] {
            let found = calls.lookup(key).unwrap();
            check_fields(&Pod::decode(found.pod).unwrap());
            assert!(!found.deleted);
        }

        let is_typed = contract == "v1alpha1.Pods";
        let first = initial_messages(contract);
        let stream = calls.watch(contract, &[("x-kubernetes-fieldmask", "spec,metadata")]);
        check_fields(&calls.events(contract, stream, first)[0].pod);
        // A change of a hidden field causes no event. The next event is the change of the annotation.
        server.write_manifest("web.json", &manifest(UID, "shop", "an0ther", "1"));
        wait_for_metric(&server, "pods_api_events_total{type=\"MODIFIED\"}", 1.0);
        server.write_manifest("web.json", &manifest(UID, "shop", "an0ther", "2"));
        let events = calls.events(contract, stream, first + 1);
        check_fields(&events[first].pod);
        assert_eq!(note(&events[first].pod), Some("2"));
        assert_eq!(events[first].kind, is_typed.then_some(EventType::Modified));

        server.remove_manifest("web.json");
        let last = calls.events(contract, stream, first + 2).pop().unwrap();
        assert_eq!(last.kind, is_typed.then_some(EventType::Deleted));
        check_fields(&last.pod);
        assert_eq!(last.pod.metadata.as_ref().unwrap().uid.as_deref(), Some(UID));
        // The rule also hides the annotation that marks a deleted pod in the documented service.
        assert!(!shows(&last.pod, "pods-api/deleted"));
        let gone = calls.lookup(Key::PodUid(UID.into())).unwrap();
        assert!(gone.deleted);
        check_fields(&Pod::decode(gone.pod).unwrap());
        assert!(server.stop().success());
    }
}

#[test]
fn profile_no_env_hides_the_environment_in_every_answer() {
    for contract in CONTRACTS {
        let server = serve_web(",profile=no-env");
        let mut calls = CallClient::connect(&server.socket());
        let check = |pod: &Pod, is_whole: bool| {
            assert!(!shows(pod, SECRET) && !shows(pod, "TOKEN") && !shows(pod, "an0ther"), "{pod:?}");
            assert_eq!(shows(pod, "registry.example/main"), is_whole);
        };
        check(&calls.list(contract, &[]).unwrap()[0], true);
        check(&calls.get(contract, UID, &[]).unwrap(), true);
        let env = [(
            "x-kubernetes-fieldmask",
            "spec.containers.env,spec.initContainers.env,spec.containers.envFrom",
        )];
        check(&calls.get(contract, UID, &env).unwrap(), false);
        check(&calls.list(contract, &env).unwrap()[0], false);
        check(&Pod::decode(calls.lookup(Key::PodUid(UID.into())).unwrap().pod).unwrap(), true);

        let first = initial_messages(contract);
        let stream = calls.watch(contract, &[]);
        check(&calls.events(contract, stream, first)[0].pod, true);
        server.write_manifest("web.json", &manifest(UID, "shop", "an0ther", "2"));
        check(&calls.events(contract, stream, first + 1)[first].pod, true);
        server.remove_manifest("web.json");
        let last = calls.events(contract, stream, first + 2).pop().unwrap();
        // In v1alpha1, DELETED has only name, namespace and UID. The documented service sends the whole last
        // state.
        check(&last.pod, contract == "Pods");
        check(&Pod::decode(calls.lookup(Key::PodUid(UID.into())).unwrap().pod).unwrap(), true);
    }
}

fn named(namespace: &str, name: &str) -> NamespacedName {
    NamespacedName { namespace: namespace.into(), name: name.into() }
}

#[test]
fn pods_in_other_namespaces_are_not_found() {
    for contract in CONTRACTS {
        let server = setup(",namespaces=shop+web")
            .manifest("web.json", &manifest(UID, "shop", SECRET, "1"))
            .manifest("other.json", &manifest(OTHER, "bank", SECRET, "1"))
            .start();
        let mut calls = CallClient::connect(&server.socket());
        let uids = |pods: Vec<Pod>| -> Vec<String> {
            pods.into_iter().map(|pod| pod.metadata.unwrap().uid.unwrap()).collect()
        };
        assert_eq!(uids(calls.list(contract, &[]).unwrap()), [UID]);
        assert_eq!(uids(calls.list(contract, &[("x-pods-api-labels", "app=web")]).unwrap()), [UID]);
        assert!(calls.list(contract, &[("x-pods-api-namespace", "bank")]).unwrap().is_empty());
        // The error is the same as for a pod that does not exist.
        for uid in [OTHER, MISSING] {
            let refused = (Code::NotFound, format!("pod with UID {uid} not found"));
            assert_eq!(calls.get(contract, uid, &[]).unwrap_err(), refused);
            assert_eq!(calls.lookup(Key::PodUid(uid.into())).unwrap_err(), refused);
        }
        let refused = (Code::NotFound, "pod bank/web-node-1 not found".to_owned());
        assert_eq!(calls.lookup(Key::Name(named("bank", "web-node-1"))).unwrap_err(), refused);
        assert!(calls.lookup(Key::Name(named("shop", "web-node-1"))).is_ok());

        let first = initial_messages(contract);
        let stream = calls.watch(contract, &[]);
        assert_eq!(uids(vec![calls.events(contract, stream, first).swap_remove(0).pod]), [UID]);
        // Changes of the hidden pod cause no events. The next events belong to the other pod.
        server.write_manifest("other.json", &manifest(OTHER, "bank", SECRET, "2"));
        wait_for_metric(&server, "pods_api_events_total{type=\"MODIFIED\"}", 1.0);
        server.remove_manifest("other.json");
        wait_for_metric(&server, "pods_api_events_total{type=\"DELETED\"}", 1.0);
        assert_eq!(
            calls.lookup(Key::PodUid(OTHER.into())).unwrap_err().0,
            Code::NotFound,
            "its tombstone too"
        );
        server.write_manifest("web.json", &manifest(UID, "shop", SECRET, "2"));
        assert_eq!(note(&calls.events(contract, stream, first + 1)[first].pod), Some("2"));
        server.remove_manifest("web.json");
        assert_eq!(uids(vec![calls.events(contract, stream, first + 2).pop().unwrap().pod]), [UID]);
    }
}

#[test]
fn doctor_and_version_cause_no_refusal_if_no_rule_admits_their_user() {
    let server = Setup::new().argument("--allow=uid=61234").start();
    let admin = server.admin().unwrap().to_string();
    for command in ["doctor", "version"] {
        let output = server.client(&[command, "--admin", &admin]);
        assert!(output.status.success(), "{output:?}");
        assert_eq!(
            server.metric("pods_api_requests_rejected_total{reason=\"policy\"}"),
            Some(0.0),
            "{command}"
        );
    }
}

#[test]
fn selectors_and_lookups_by_hidden_fields_are_rejected() {
    let mut server = serve_web(",fields=metadata.uid+metadata.labels.`app`");
    let mut calls = CallClient::connect(&server.socket());
    for contract in CONTRACTS {
        assert_eq!(calls.list(contract, &[("x-pods-api-labels", "app=web")]).unwrap().len(), 1);
        for (fields, hidden) in [
            ([("x-pods-api-labels", "tier=front")], "metadata.labels.`tier`"),
            ([("x-pods-api-labels", "app,!tier")], "metadata.labels.`tier`"),
            ([("x-pods-api-namespace", "shop")], "metadata.namespace"),
        ] {
            let (code, message) = calls.list(contract, &fields).unwrap_err();
            assert!(code == Code::PermissionDenied && message.contains(hidden), "{code} {message}");
            let (code, message) = calls.unary(&format!("/{contract}/WatchPods"), &[], &fields).unwrap_err();
            assert!(code == Code::PermissionDenied && message.contains(hidden), "{code} {message}");
        }
    }
    for (key, hidden) in [
        (Key::Name(named("shop", "web-node-1")), "metadata.namespace"),
        (Key::PodIp("10.0.0.1".into()), "status.podIPs"),
    ] {
        let (code, message) = calls.lookup(key).unwrap_err();
        assert!(code == Code::PermissionDenied && message.contains(hidden), "{code} {message}");
    }
    assert!(calls.lookup(Key::PodUid(UID.into())).is_ok());
    // The kubelet's metrics do not include calls that the policy rejects.
    assert_eq!(server.metric("pods_api_requests_rejected_total{reason=\"policy\"}"), Some(14.0));
    let (_, metrics) = server.http("/metrics");
    assert!(!metrics.contains("status_code=\"PermissionDenied\""), "{metrics}");
    // The server warns that callers cannot distinguish pods by the remaining fields.
    assert!(server.stop().success());
    let log = server.log();
    assert!(log.contains("cannot distinguish them") && log.contains("metadata.namespace"), "{log}");
}

#[test]
fn other_methods_than_those_of_the_rule_are_rejected() {
    let server = serve_web(",methods=get+lookup");
    let mut calls = CallClient::connect(&server.socket());
    for contract in CONTRACTS {
        assert!(calls.get(contract, UID, &[]).is_ok());
        for (method, missing) in [("ListPods", "list"), ("WatchPods", "watch")] {
            let (code, message) = calls.unary(&format!("/{contract}/{method}"), &[], &[]).unwrap_err();
            assert_eq!(code, Code::PermissionDenied);
            assert!(
                message.contains(",methods=get+lookup\", leaves") && message.contains(missing),
                "{message}"
            );
        }
    }
    assert!(calls.lookup(Key::PodUid(UID.into())).is_ok());
    assert_eq!(calls.watchers().unwrap_err().0, Code::PermissionDenied);
}

#[test]
fn caller_without_a_matching_rule_is_rejected() {
    if !can_run(&[Need::Executables]) {
        return;
    }
    let server =
        Setup::new().manifest("web.json", &manifest(UID, "shop", SECRET, "1")).argument("--allow=uid=4242");
    let mut server = server.start();
    let uid = rustix::process::geteuid().as_raw();
    let mut calls = CallClient::connect(&server.socket());
    for _ in 0..200 {
        let (code, message) = calls.list("v1alpha1.Pods", &[]).unwrap_err();
        assert_eq!(code, Code::PermissionDenied, "and not the rate limit");
        let subject = if uid == 0 { "node-root".to_owned() } else { format!("uid={uid}") };
        let expected = format!(
            "no --allow rule matches this caller; add the rule {subject},profile=redacted to allow it"
        );
        assert!(message.starts_with(&expected), "{message}");
        assert!(message.contains(&format!("(seen as: uid {uid}, ")), "{message}");
        assert!(message.contains(&format!("pid {}", std::process::id())), "{message}");
    }
    for path in [
        "/Pods/GetPod",
        "/Pods/WatchPods",
        "/podsapi.v1.Node/Lookup",
        "/podsapi.v1.Node/Watchers",
        "/podsapi.v1.Node/Status",
    ] {
        assert_eq!(calls.unary(path, &[], &[]).unwrap_err().0, Code::PermissionDenied, "{path}");
    }
    // Services that show no pods accept every caller.
    assert!(calls.unary("/grpc.health.v1.Health/Check", &[], &[]).is_ok());
    let me = calls.who_am_i();
    assert_eq!((me.uid, me.pid, &*me.rule), (uid, std::process::id().cast_signed(), ""));
    assert_eq!(server.metric("pods_api_requests_rejected_total{reason=\"policy\"}"), Some(205.0));
    let (_, metrics) = server.http("/metrics");
    assert!(!metrics.contains("kubelet_pod_requests_total{"), "{metrics}");
    assert!(server.stop().success());
    let log = server.log();
    assert_eq!(log.matches("call refused by the access policy").count(), 1, "{log}");
    assert!(log.contains(&format!("executable=\"{}\"", std::env::current_exe().unwrap().display())), "{log}");
}

#[test]
fn restricted_caller_sees_only_its_own_watches() {
    for (options, expected) in
        [("", 2), (",namespaces=shop", 1), (",methods=watch", 1), (",profile=no-env", 1)]
    {
        let server = serve_web(options);
        let mut calls = CallClient::connect(&server.socket());
        let stream = calls.watch("Pods", &[]);
        calls.events("Pods", stream, 1);
        // Another program of the same user.
        let other =
            server.client_command(&["get", "pods", "-A", "-w"]).stdout(Stdio::null()).spawn().unwrap();
        let _other = ChildGuard(other);
        wait_for_metric(&server, "pods_api_watchers", 2.0);
        let mut calls = CallClient::connect(&server.socket());
        let watchers = calls.watchers().unwrap().watchers;
        assert_eq!(watchers.len(), expected, "{options}: {watchers:?}");
        let own = watchers.iter().find(|watch| watch.pid == std::process::id().cast_signed()).unwrap();
        assert_eq!(own.visible_namespaces, options.strip_prefix(",namespaces=").unwrap_or_default());
    }
}
