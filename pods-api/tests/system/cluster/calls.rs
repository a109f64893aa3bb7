//! The three calls of the Pods API give the kubelet's answers.

use std::path::Path;

use pods_api_cli::compare::compare_lists;
use pods_api_proto::v1alpha1::pods_client::PodsClient;
use pods_api_proto::v1alpha1::{EventType, GetPodRequest};
use pods_api_testnode::{NODE_NAME, Options, TEST_IMAGE};
use tonic::Code;

use super::events::{EventLog, NamedPod, list_pods};
use super::moved::agents::retry;
use super::served::{KUBELET_SOCKET, SOCKET, ServedNode};
use crate::support::runtime::node::{connect, executor};

#[test]
fn list_get_and_watch_agree_with_the_kubelet() {
    let Some(served) = ServedNode::start(Options::default()) else { return };
    let kubelet = served.node.path(KUBELET_SOCKET);
    let ours = served.node.path(SOCKET);
    served.write_manifest("proxy.yaml", super::PROXY);
    served.kubectl(&["run", "web", "--image", TEST_IMAGE]);
    served.both_show("manifest added", &format!("proxy-{NODE_NAME}"), &["1/1 Running"]);
    served.both_show("pod created", "web", &["1/1 Running"]);

    expect_same_pods("ListPods", &kubelet, &ours, |socket| list_pods(socket).map_err(|it| it.to_string()));

    let uids: Vec<_> = served.pods().into_iter().map(|pod| pod.uid).collect();
    expect_same_pods("GetPod", &kubelet, &ours, |socket| {
        uids.iter().map(|uid| get_pod(socket, uid).map_err(|code| code.to_string())).collect()
    });
    for socket in [&kubelet, &ours] {
        assert_eq!(get_pod(socket, "missing").unwrap_err(), Code::NotFound, "{}", socket.display());
    }

    expect_same_pods("the initial sync of WatchPods", &kubelet, &ours, |socket| {
        let events = EventLog::watch(socket).since(0);
        let added = events.into_iter().filter(|event| event.kind == EventType::Added);
        Ok(added.map(|event| event.pod).collect())
    });

    let watches = [&EventLog::watch(&kubelet), &served.events];
    served.kubectl(&["delete", "pod/web", "--grace-period=1"]);
    for watch in watches {
        let deletion = watch.wait_for(0, |it| it.kind == EventType::Deleted && it.pod.name == "default/web");
        assert!(deletion.is_some(), "no DELETED in {:#?}", watch.since(0));
    }
}

/// Waits until `read` gets the two pods from both servers, with only the differences that the manual lists.
#[track_caller]
fn expect_same_pods(
    call: &str,
    kubelet: &Path,
    ours: &Path,
    read: impl Fn(&Path) -> Result<Vec<NamedPod>, String>,
) {
    retry(&format!("the same pods from {call}"), || {
        let of_kubelet: Vec<_> = read(kubelet)?.iter().map(NamedPod::to_json).collect();
        let of_ours: Vec<_> = read(ours)?.iter().map(NamedPod::to_json).collect();
        if of_kubelet.len() != 2 {
            return Err(format!("the kubelet has {} pods", of_kubelet.len()));
        }
        let differences = compare_lists(&of_kubelet, &of_ours);
        match differences.iter().find(|it| it.rule.is_none()) {
            Some(unexpected) => Err(unexpected.difference.to_string()),
            None => Ok(()),
        }
    });
}

fn get_pod(socket: &Path, uid: &str) -> Result<NamedPod, Code> {
    executor().block_on(async {
        let mut client = PodsClient::new(connect(socket).await.unwrap());
        let answer = client.get_pod(GetPodRequest { pod_uid: uid.to_owned() }).await;
        answer.map(|answer| NamedPod::decode(&answer.into_inner().pod)).map_err(|status| status.code())
    })
}
