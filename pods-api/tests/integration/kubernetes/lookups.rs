//! `/lookup` answers as gRPC's `Lookup` does.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::thread;

use pods_api_proto::podsapi::v1::LookupRequest;
use pods_api_proto::podsapi::v1::lookup_request::Key;
use pods_api_proto::podsapi::v1::node_client::NodeClient;
use serde_json::{Value, json};
use tonic_types::StatusExt as _;

use super::client::get;
use super::{OTHER, WEB, manifest, setup};
use crate::cgroups::Cgroups;
use crate::harness::{Need, Server, TIMEOUT, can_run, eventually};
use crate::support::lookup::{C1, pid, start_process, start_process_in};
use crate::support::runtime::node::{connect, executor};

const C2: &str = "aaaa2222aaaa2222aaaa2222aaaa2222aaaa2222aaaa2222aaaa2222aaaa2222";

/// Starts a server with the pod `shop/web-node-1`, and a rule with these options for the user of the test.
fn serve(options: &str, arguments: &[&str]) -> Server {
    let rule = format!("--allow=uid={}{options}", rustix::process::geteuid().as_raw());
    setup().argument(&rule).arguments(arguments).manifest("web.json", &manifest(WEB, "web", "a")).start()
}

fn serve_with_cgroups(options: &str, cgroups: &Cgroups) -> Server {
    let server = serve(options, &[&cgroups.argument()]);
    server.wait_for_report("cgroups of pods and containers below");
    server
}

fn look_up(server: &Server, query: &str) -> Value {
    get(&server.kubernetes_socket(), &format!("/lookup?{query}")).json()
}

/// Returns the HTTP status and the reason of a lookup that fails. gRPC must have the same reason and text.
#[track_caller]
fn failure(server: &Server, query: &str, key: Key) -> String {
    let of_grpc = executor().block_on(async {
        let mut client = NodeClient::new(connect(&server.socket()).await.unwrap());
        client.lookup(LookupRequest { key: Some(key), ..Default::default() }).await.unwrap_err()
    });
    let reason = of_grpc.get_details_error_info().unwrap_or_else(|| panic!("{of_grpc:?}")).reason;
    let status = look_up(server, query);
    assert_eq!(status["details"], json!({"causes": [{"reason": reason}]}), "{status}");
    assert_eq!(status["message"], of_grpc.message());
    format!("{} {reason}", status["code"])
}

fn until_waiting(server: &Server, lookups: f64) {
    eventually(&format!("{lookups} waiting lookups"), TIMEOUT, || {
        (server.metric(r#"pods_api_held{resource="waiting_lookups"}"#) == Some(lookups)).then_some(())
    });
}

#[test]
fn answer_has_the_pod_of_the_kubernetes_api_also_after_its_deletion() {
    let server = serve("", &[]);
    let pod = get(&server.kubernetes_socket(), "/api/v1/namespaces/shop/pods/web-node-1").json();
    let expected = json!({"pod": pod, "containerName": "", "containerId": "", "deleted": false, "addressReleased": false});
    for query in [&format!("uid={WEB}"), "name=shop/web-node-1", "name=web-node-1&namespace=shop&wait=5s"] {
        assert_eq!(look_up(&server, query), expected, "{query}");
    }

    // Each mask is parsed once, and must not be mistaken for another one.
    for field in ["uid", "name", "uid"] {
        let masked = look_up(&server, &format!("uid={WEB}&fields=metadata.{field}"));
        let metadata = &pod["metadata"];
        let expected = json!({field: metadata[field], "resourceVersion": metadata["resourceVersion"]});
        assert_eq!(masked["pod"]["metadata"], expected);
    }

    server.remove_manifest("web.json");
    let deleted = eventually("the deletion", TIMEOUT, || {
        Some(look_up(&server, &format!("uid={WEB}"))).filter(|answer| answer["deleted"] == true)
    });
    assert_eq!(deleted["pod"]["metadata"]["name"], "web-node-1");
    assert!(server.metric(r#"pods_api_kubernetes_requests_total{request="lookup",code="200"}"#) >= Some(7.0));
}

#[test]
fn container_is_found_by_its_process_and_its_cgroup() {
    if !can_run(&[Need::Cgroups]) {
        return;
    }
    let cgroups = Cgroups::new();
    let cgroup = cgroups.create(&format!("kubepods/pod{WEB}/{C1}"));
    let process = start_process_in(&cgroup);
    let server = serve_with_cgroups("", &cgroups);
    for query in [
        format!("pid={}", pid(&process)),
        format!("cgroup={}", cgroups.path_of(&cgroup)),
        format!("cgroup-id={}", fs::metadata(&cgroup).unwrap().ino()),
        "container=aaaa1".to_owned(),
    ] {
        let answer = look_up(&server, &query);
        let found = [&answer["pod"]["metadata"]["uid"], &answer["containerId"]];
        assert_eq!(found, [WEB, C1], "{query}: {answer}");
    }
}

#[test]
fn both_apis_say_why_a_lookup_has_failed_unless_that_shows_a_hidden_pod() {
    if !can_run(&[Need::Cgroups]) {
        return;
    }
    let cgroups = Cgroups::new();
    let in_pod = start_process_in(&cgroups.create(&format!("kubepods/pod{WEB}/{C1}")));
    cgroups.create(&format!("kubepods/pod{OTHER}/{C2}"));
    let service = cgroups.create("system.slice");
    let on_host = start_process_in(&service);
    let ended = pid(&start_process());

    let process = |pid: &str| (format!("pid={pid}"), Key::Pid(pid.parse().unwrap()));
    let path = |path: &str| (format!("cgroup={path}"), Key::CgroupPath(path.to_owned()));
    let id = fs::metadata(&service).unwrap().ino();
    let server = serve_with_cgroups("", &cgroups);
    let restricted = serve_with_cgroups(",namespaces=bank", &cgroups);
    for ((query, key), expected) in [
        (process(&pid(&on_host)), "404 HOST"),
        (path(&cgroups.path_of(&service)), "404 HOST"),
        ((format!("cgroup-id={id}"), Key::CgroupId(id)), "404 HOST"),
        (process(&ended), "404 UNKNOWN"),
        // A pod reads the first as its own cgroup. The second can be a pod of another node on this machine.
        (path("0::/"), "404 UNKNOWN"),
        (path(&format!("/kubepods/pod{WEB}")), "404 UNKNOWN"),
        ((format!("uid={OTHER}"), Key::PodUid(OTHER.into())), "404 UNKNOWN"),
        (("container=aaaa".to_owned(), Key::ContainerId("aaaa".into())), "409 SHARED"),
    ] {
        assert_eq!(failure(&server, &query, key.clone()), expected, "{query}");
        assert_eq!(failure(&restricted, &query, key), "404 UNKNOWN", "{query}");
    }
    let (query, key) = process(&pid(&in_pod));
    assert_eq!(failure(&restricted, &query, key), "404 UNKNOWN");
}

#[test]
fn rule_decides_about_the_method_the_key_and_the_fields() {
    let status = look_up(&serve(",methods=list+get+watch", &[]), &format!("uid={WEB}"));
    assert!(status["code"] == 403 && status["message"].to_string().contains("leaves lookup out"), "{status}");

    let server = serve(",methods=lookup,fields=metadata.uid", &[]);
    for fields in ["", "&fields=metadata,spec"] {
        let pod = &look_up(&server, &format!("uid={WEB}{fields}"))["pod"];
        assert_eq!(
            pod["metadata"].as_object().unwrap().keys().collect::<Vec<_>>(),
            ["uid", "resourceVersion"]
        );
        assert_eq!(pod["spec"], json!({"containers": []}));
    }
    assert_eq!(look_up(&server, "name=shop/web-node-1")["code"], 403);
}

#[test]
fn both_apis_have_one_rate_limit() {
    let server = serve("", &["--rate-limit-qps=1"]);
    executor().block_on(async {
        let mut client = NodeClient::new(connect(&server.socket()).await.unwrap());
        let request = LookupRequest { key: Some(Key::PodUid(WEB.into())), ..Default::default() };
        while client.lookup(request.clone()).await.is_ok() {}
    });
    // The bucket had 1,000 tokens, and gets one more each second.
    let mut answers = (0..500).map(|_| look_up(&server, &format!("uid={WEB}")));
    let refusal = answers.find(|answer| answer["code"] == 429).expect("the bucket is empty");
    assert!(refusal["message"].to_string().contains("1 lookups a second"), "{refusal}");
    assert_eq!(get(&server.kubernetes_socket(), "/api/v1/namespaces/shop/pods/web-node-1").code, 200);
}

#[test]
fn odd_query_gets_400_with_its_fault() {
    let server = serve("", &[]);
    for (query, fault) in [
        ("", "no key is given"),
        ("pid=1&uid=a", "both pid and uid"),
        ("pid=1&pid=2", "given twice"),
        ("pid=1&watch=1", "is unknown"),
        ("pid=1&wait=2m", "longer than 60s"),
        ("pid=1&fields=status.podIps", "podIPs"),
    ] {
        let status = look_up(&server, query);
        assert!(status["code"] == 400 && status["message"].to_string().contains(fault), "{query}: {status}");
    }
}

#[test]
fn waiting_lookup_ends_with_its_pod_its_caller_or_the_server() {
    let mut server = serve("", &[]);
    let socket = server.kubernetes_socket();
    let wait_for = |key: &str| {
        let (socket, target) = (socket.clone(), format!("/lookup?{key}&wait=1m"));
        thread::spawn(move || get(&socket, &target).json())
    };

    let waiting = wait_for(&format!("uid={OTHER}"));
    until_waiting(&server, 1.0);
    server.write_manifest("db.json", &manifest(OTHER, "db", "a"));
    assert_eq!(waiting.join().unwrap()["pod"]["metadata"]["name"], "db-node-1");
    until_waiting(&server, 0.0);

    let mut leaving = UnixStream::connect(&socket).unwrap();
    leaving.write_all(b"GET /lookup?uid=never&wait=1m HTTP/1.1\r\nHost: node\r\n\r\n").unwrap();
    until_waiting(&server, 1.0);
    drop(leaving);
    until_waiting(&server, 0.0);

    let waiting = wait_for("uid=never");
    until_waiting(&server, 1.0);
    assert!(server.stop().success());
    let status = waiting.join().unwrap();
    assert_eq!([&status["code"], &status["details"]["retryAfterSeconds"]], [503, 1], "{status}");
}
