//! The caches of the client libraries have the pods of the API server, whatever happens to their server.

mod agents;
mod conversion;
mod handover;
mod rules;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use agents::LibraryAgent;
use pods_api_proto::v1alpha1::WatchPodsRequest;
use pods_api_proto::v1alpha1::pods_client::PodsClient;
use pods_api_testnode::{Clients, Component, TEST_IMAGE};
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use tokio::net::{UnixListener, UnixStream};
use tokio::runtime::{Handle, Runtime};
use tokio::task::JoinSet;
use tonic::{Code, Request};

use super::served::{KUBELET_SOCKET, SOCKET, ServedNode, TIMEOUT};
use crate::harness::{ChildGuard, eventually, succeed};
use crate::support::runtime::node::connect;

/// Runs on a node that has the running pod `web`, and leaves that pod and a server there.
pub(super) fn check_libraries(served: &mut ServedNode) {
    let Some(program) = agents::go_agent() else { return };
    let (runtime, directory) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    let _context = runtime.enter();
    let (socket, relayed) = (served.node.path(SOCKET), directory.path().join("relay.sock"));
    let relay = start_relay(&relayed, socket.clone());
    let mask = "metadata.labels";
    let mut agents = [(&socket, "*"), (&relayed, mask), (&served.node.path(KUBELET_SOCKET), mask)]
        .map(|(socket, mask)| LibraryAgent::both(&program, socket, mask, ["", ""]));
    let run = |served: &ServedNode, name: &str| {
        let overrides = r#"--overrides={"spec": {"terminationGracePeriodSeconds": 1}}"#;
        served.kubectl(&["run", name, "--image", TEST_IMAGE, overrides]);
    };

    served.apply(&include_str!("libraries/converted.yaml").replace("IMAGE", TEST_IMAGE));
    for name in ["first", "second"] {
        run(served, name);
    }
    served.kubectl(&["run", "done", "--image", TEST_IMAGE, "--restart=Never", "--command", "--", "true"]);
    served.kubectl(&["wait", "pod/done", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=120s"]);
    expect_same_pods("new and finished pods", served, &mut agents);
    check_reads(served, &mut agents);
    check_selectors(served, &program);
    conversion::check_converted_pods(served);
    conversion::check_update_is_rejected(served);
    served.kubectl(&["delete", "pod/converted", "--wait=false"]);

    // From here to the last step, the kubelet is left out, because its caches can be half a minute late.
    cut(relay, &mut agents[1]);
    let id = field(served, "first", "containerStatuses[0].containerID");
    served.kubectl(&["label", "pod/web", "step=resumed"]);
    served.kubectl(&["delete", "pod/first"]);
    let relay = start_relay(&relayed, socket.clone());
    for agent in agents[..2].as_flattened_mut() {
        let is_marked = |answer: Value| (answer == json!(["first", "first", true])).then_some(());
        eventually("the deleted pod to be marked", TIMEOUT, || is_marked(agent.ask("container", &id)));
    }
    expect_same_pods("after a lost connection", served, &mut agents[..2]);

    cut(relay, &mut agents[1]);
    expire_revisions(served, "done");
    served.kubectl(&["delete", "pod/done"]);
    let _relay = start_relay(&relayed, socket);
    expect_same_pods("after an expired revision", served, &mut agents[..2]);

    let old = served.node.pid(Component::PodsApi).unwrap();
    let new = ChildGuard(served.command("pods-api").arg("serve").stdin(Stdio::null()).spawn().unwrap());
    run(served, "third");
    eventually("the handover", TIMEOUT, || {
        served.node.log(Component::PodsApi).contains("idle until a stop signal").then_some(())
    });
    kill_process(old, Signal::TERM).unwrap();
    served.kubectl(&["label", "--overwrite", "pod/web", "step=handed-over"]);
    expect_same_pods("after a handover", served, &mut agents[..2]);

    drop(new);
    served.kubectl(&["label", "--overwrite", "pod/web", "step=killed"]);
    served.kubectl(&["delete", "pod/second", "--force", "--grace-period=0"]);
    served.kubectl(&["delete", "pod/third", "--wait=false"]);
    served.node.restart_component(Component::PodsApi).unwrap();
    expect_same_pods("after a kill", served, &mut agents);
}

fn field(served: &ServedNode, pod: &str, path: &str) -> String {
    served.kubectl(&["get", "pod", pod, &format!("--output=jsonpath={{.status.{path}}}")])
}

fn check_reads(served: &ServedNode, agents: &mut [[LibraryAgent; 2]; 3]) {
    let [ip, id] = ["podIP", "containerStatuses[0].containerID"].map(|path| field(served, "web", path));
    let pid =
        succeed(served.command("pods-api").args(["get", "containers", "web", "-o", "jsonpath={..pid}"]));
    for agent in agents.as_flattened_mut() {
        assert_eq!(agent.ask("ip", &ip), json!(["web", "", false]));
        assert_eq!(agent.ask("owner", &ip), json!(["web", "", false]));
        assert_eq!(agent.ask("container", &id), json!(["web", "web", false]));
    }
    for agent in agents[..2].as_flattened_mut() {
        assert_eq!(agent.ask("pid", pid.trim()), json!(["web", "web", false]));
        assert_eq!(agent.ask("rule", ""), "node-root");
    }
    for agent in &mut agents[2] {
        let error = agent.ask("pid", pid.trim()).to_string();
        assert!(error.contains("install pods-api on the node"), "{error}");
    }
    // On the node, the program of the documentation needs no setting.
    let example = Clients::GoLibrary.directory().join("address");
    assert_eq!(succeed(served.node.command(example).unwrap().arg(ip)), "default/web\n");
}

fn check_selectors(served: &ServedNode, program: &Path) {
    for socket in [SOCKET, KUBELET_SOCKET] {
        for (selection, expected) in
            [(["default", "run in (web, first),run!=first"], &["web"][..]), (["other", ""], &[])]
        {
            for mut agent in LibraryAgent::both(program, &served.node.path(socket), "status.phase", selection)
            {
                let pods =
                    eventually("the first sync", TIMEOUT, || agent.ask("list", "").as_array().cloned());
                let names: Vec<_> = pods.iter().map(|pod| pod["metadata"]["name"].clone()).collect();
                assert_eq!(names, expected, "{selection:?} at {socket}");
            }
        }
    }
}

/// Waits until the pods are at rest, and all agents have those of the API server.
#[track_caller]
fn expect_same_pods(stage: &str, served: &ServedNode, agents: &mut [[LibraryAgent; 2]]) {
    let essence = |pods: &Value| -> Option<BTreeMap<String, Value>> {
        let pods = pods.as_array()?.iter().map(|pod| {
            let (metadata, status) = (&pod["metadata"], &pod["status"]);
            let addresses = (status["phase"] == "Running").then_some(&status["podIPs"]);
            let container = &status["containerStatuses"][0]["containerID"];
            let fields = json!([metadata["name"], metadata["labels"], status["phase"], addresses, container]);
            let is_at_rest = status["phase"] != "Pending" && metadata["deletionTimestamp"].is_null();
            is_at_rest.then(|| (metadata["uid"].to_string(), fields))
        });
        pods.collect()
    };
    eventually(&format!("{stage}: all caches to have the pods of the API server"), TIMEOUT, || {
        let listed: Value = serde_json::from_str(&served.kubectl(&["get", "pods", "-A", "-o=json"])).unwrap();
        let expected = essence(&listed["items"])?;
        let mut caches = agents.as_flattened_mut().iter_mut().map(|agent| essence(&agent.ask("list", "")));
        caches.all(|pods| pods.as_ref() == Some(&expected)).then_some(())
    });
}

/// Passes connections on to the server, until the result is dropped.
fn start_relay(path: &Path, server: PathBuf) -> JoinSet<()> {
    // The first relay finds no file.
    let _ = fs::remove_file(path);
    let (listener, mut relay) = (UnixListener::bind(path).unwrap(), JoinSet::new());
    relay.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((mut client, _)) = listener.accept().await {
            if let Ok(mut server) = UnixStream::connect(&server).await {
                connections
                    .spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
            }
        }
    });
    relay
}

fn cut(relay: JoinSet<()>, agents: &mut [LibraryAgent]) {
    drop(relay);
    for agent in agents {
        eventually("the cache to be stale", TIMEOUT, || agent.ask("list", "").is_string().then_some(()));
        let owner = agent.ask("owner", "10.0.0.7").to_string();
        assert!(owner.contains("the cache of pods is stale"), "{owner}");
    }
}

/// Makes large changes to a pod, until no watch can resume at the current revision.
fn expire_revisions(served: &ServedNode, pod: &str) {
    let watch = |revision| {
        Handle::current().block_on(async {
            let mut request = Request::new(WatchPodsRequest::default());
            request.metadata_mut().insert("x-pods-api-resume", revision);
            let mut client = PodsClient::new(connect(&served.node.path(SOCKET)).await.unwrap());
            client.watch_pods(request).await.map(|response| response.into_parts().0)
        })
    };
    let revision = watch(0.into()).unwrap().get("x-pods-api-revision").unwrap().clone();
    let filler = "x".repeat(120_000);
    served.kubectl(&["annotate", "pod", pod, &format!("a={filler}"), &format!("b={filler}")]);
    let has_expired = (0..200).any(|number| {
        served.kubectl(&["label", "--overwrite", "pod", pod, &format!("change={number}")]);
        watch(revision.clone()).is_err_and(|status| status.code() == Code::OutOfRange)
    });
    assert!(has_expired, "the server keeps too many changes");
}
