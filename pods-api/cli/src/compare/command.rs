//! `doctor --compare`: compares this server's pods with those that the kubelet itself serves.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use pods_api_core::defaults::{DEFAULT_RESCAN, DEFAULT_RETENTION};
use pods_api_proto::podsapi::v1::WhoAmIRequest;
use pods_api_proto::podsapi::v1::node_client::NodeClient;
use pods_api_proto::v1alpha1::ListPodsRequest;
use pods_api_proto::v1alpha1::pods_client::PodsClient;
use pods_api_wire::pod_to_json;
use serde::Serialize;
use serde_json::Value;
use tokio::time::{Instant, sleep};
use tonic::Code;
use tonic::transport::Channel;

use super::{PodDifference, compare_lists};
use crate::ServerAddress;
use crate::connect::{MESSAGE_LIMIT, connect};
use crate::error::ClientError;
use crate::output::print_note;
use crate::status::note_failing_sources;

/// How long a difference must last. The kubelet looks at its containers once a second, and we show each
/// change at once.
const SETTLE: Duration = Duration::from_secs(5);
/// How long a difference must last if the kubelet does not list a static pod. If a manifest becomes invalid,
/// the kubelet can stop its pod at once, and this server lists the pod until the second scan after that.
const SETTLE_STATIC: Duration = DEFAULT_RETENTION.saturating_add(DEFAULT_RESCAN).saturating_add(SETTLE);
/// Characters of a value that are printed for people.
const MAX_VALUE: usize = 200;
const PAUSE: Duration = Duration::from_millis(500);

/// The result, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub(crate) struct ComparisonReport {
    /// How many pods this server lists.
    pods: usize,
    /// The differences that lasted.
    differences: Vec<PodDifference>,
}

/// Lists the pods of both servers until no unexpected difference is left, or those that are left have lasted.
pub(crate) async fn compare(socket: &Path, kubelet_socket: &Path) -> Result<ComparisonReport, ClientError> {
    let of_kubelet = |error: ClientError| ClientError::Kubelet(Box::new(error));
    let kubelet = connect_kubelet(kubelet_socket).await.map_err(of_kubelet)?;
    let ours = connect(&ServerAddress { socket: Some(socket.to_owned()) }).await?;
    note_failing_sources(ours.clone()).await?;
    let start = Instant::now();
    let mut lasting: Option<Vec<PodDifference>> = None;
    let mut is_noted = false;
    loop {
        let (kubelet, ours) = tokio::join!(list(&kubelet), list(&ours));
        let kubelet = kubelet.map_err(of_kubelet)?;
        let ours = ours?;
        let found = compare_lists(&kubelet, &ours);
        let differences = match lasting {
            Some(before) => before.into_iter().filter(|difference| found.contains(difference)).collect(),
            None => found,
        };
        if start.elapsed() >= settle_time(&differences) {
            return Ok(ComparisonReport { pods: ours.len(), differences });
        }
        if start.elapsed() >= SETTLE && !is_noted {
            is_noted = true;
            print_note(&format!(
                "the kubelet does not list some static pods, perhaps because their manifests are invalid; waiting up to \
                 {} s for pods-api to remove them",
                SETTLE_STATIC.as_secs()
            ))?;
        }
        lasting = Some(differences);
        sleep(PAUSE).await;
    }
}

/// How long these differences must last before they are reported.
fn settle_time(differences: &[PodDifference]) -> Duration {
    let mut unexpected = differences.iter().filter(|difference| difference.rule.is_none()).peekable();
    if unexpected.peek().is_none() {
        Duration::ZERO
    } else if unexpected.all(|unexpected| unexpected.difference.is_extra_static_pod()) {
        SETTLE_STATIC
    } else {
        SETTLE
    }
}

/// Connects to the kubelet. pods-api may serve that path, too, and must not be compared with itself.
async fn connect_kubelet(socket: &Path) -> Result<Channel, ClientError> {
    let channel = match connect(&ServerAddress { socket: Some(socket.to_owned()) }).await {
        Err(ClientError::NoSocket(_) | ClientError::NoListener(_)) => {
            return Err(ClientError::NoKubelet(socket.to_owned()));
        }
        Err(ClientError::Permission(socket)) => return Err(ClientError::KubeletPermission(socket)),
        channel => channel?,
    };
    match NodeClient::new(channel.clone()).who_am_i(WhoAmIRequest {}).await {
        Err(status) if status.code() == Code::Unimplemented => Ok(channel),
        Err(status) => Err(status.into()),
        Ok(_) => Err(ClientError::NoKubelet(socket.to_owned())),
    }
}

async fn list(channel: &Channel) -> Result<Vec<Value>, ClientError> {
    let mut client = PodsClient::new(channel.clone()).max_decoding_message_size(MESSAGE_LIMIT);
    let pods = client.list_pods(ListPodsRequest {}).await?.into_inner().pods;
    Ok(pods.iter().map(|pod| pod_to_json(pod)).collect::<Result<_, _>>()?)
}

impl ComparisonReport {
    /// How many differences no rule explains.
    pub(crate) fn unexpected(&self) -> usize {
        self.differences.iter().filter(|difference| difference.rule.is_none()).count()
    }

    /// Formats the unexpected differences by pod, and the number of differences that each rule explains.
    pub(crate) fn describe(&self) -> String {
        let mut text = String::new();
        let mut last = "";
        let mut expected = BTreeMap::<_, (usize, &str)>::new();
        // Writing to a string cannot fail.
        for PodDifference { pod, uid, difference, rule } in &self.differences {
            if let Some(rule) = rule {
                expected.entry(rule.name).or_insert((0, rule.reason)).0 += 1;
                continue;
            }
            if uid != last {
                let _ = writeln!(text, "{pod}, UID {uid}");
                last = uid;
            }
            let field = if difference.is_whole_pod() { "listed" } else { &difference.field };
            let [kubelet, ours] = [&difference.kubelet, &difference.ours].map(short);
            let _ = writeln!(text, "  {field}\n    kubelet   {kubelet}\n    pods-api  {ours}");
        }
        let separator = if text.is_empty() { "" } else { "\n" };
        let pods = self.pods;
        let unexpected = self.unexpected();
        let _ = writeln!(text, "{separator}pods compared: {pods}, unexpected differences: {unexpected}");
        if !expected.is_empty() {
            text.push_str("\nExpected differences:\n");
        }
        for (name, (count, reason)) in expected {
            let _ = writeln!(text, "  {name} ({count}): {reason}");
        }
        text
    }
}

/// Formats a value as JSON, and cuts it after [`MAX_VALUE`] characters.
fn short(value: &Option<Value>) -> String {
    match value.as_ref().map(Value::to_string) {
        Some(text) if text.chars().count() > MAX_VALUE => text.chars().take(MAX_VALUE).chain(['…']).collect(),
        Some(text) => text,
        None => "nothing".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;
    use std::os::unix::net::UnixListener;

    use serde_json::json;

    use super::*;

    fn pod(phase: &str, seen: &str) -> Value {
        let annotations = json!({"kubernetes.io/config.seen": seen});
        json!({"metadata": {"namespace": "shop", "name": "web", "uid": "u", "annotations": annotations},
            "status": {"phase": phase}})
    }

    #[test]
    fn unexpected_differences_are_printed_and_others_counted() {
        let differences = compare_lists(&[pod("Running", "1")], &[pod("Pending", "2")]);
        let comparison = ComparisonReport { pods: 1, differences };
        assert_eq!(comparison.unexpected(), 1);
        let text = comparison.describe();
        assert!(text.starts_with("shop/web, UID u\n  status.phase\n    kubelet   \"Running\"\n"), "{text}");
        assert!(text.contains("\n\npods compared: 1, unexpected differences: 1\n"), "{text}");
        assert!(text.contains("\n  first-sight (1): The kubelet notes"), "{text}");
        let json = serde_json::to_value(&comparison).unwrap();
        let expected = json!({
            "pod": "shop/web", "uid": "u", "field": "status.phase", "kubelet": "Running", "ours": "Pending",
        });
        assert_eq!(json["differences"][1], expected);
        assert_eq!(json["differences"][0]["rule"], "first-sight");
    }

    #[test]
    fn static_pod_that_only_we_list_has_time_to_be_removed() {
        let mut ours = pod("Running", "1");
        let settle_time = |kubelet: &[Value], ours: &Value| {
            settle_time(&compare_lists(kubelet, std::slice::from_ref(ours)))
        };
        assert_eq!(settle_time(&[], &ours), SETTLE, "a pod of the API server");
        ours["metadata"]["annotations"]["kubernetes.io/config.source"] = "file".into();
        assert_eq!(settle_time(&[], &ours), SETTLE_STATIC);
        assert_eq!(settle_time(&[pod("Pending", "1")], &ours), SETTLE, "both list it");
        ours["metadata"]["deletionTimestamp"] = "2026-12-17T13:36:59Z".into();
        assert_eq!(settle_time(&[], &ours), Duration::ZERO, "the difference is expected");
    }

    #[test]
    fn other_user_than_root_is_not_advised_to_open_the_kubelets_socket() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("kubelet.sock");
        let _kubelet = UnixListener::bind(&socket).unwrap();
        fs::set_permissions(&socket, fs::Permissions::from_mode(0o000)).unwrap();
        let connect = || {
            // Changes only this thread. It fails for other users, who cannot connect either.
            let _ = rustix::thread::set_thread_uid(rustix::process::Uid::from_raw(65534));
            crate::in_runtime(connect_kubelet(&socket)).unwrap_err().to_string()
        };
        let error = std::thread::scope(|scope| scope.spawn(connect).join().unwrap());
        assert!(error.ends_with("the kubelet allows only root; run this as root"), "{error}");
    }

    #[test]
    fn long_values_are_cut() {
        let text = short(&Some("ä".repeat(300).into()));
        assert_eq!(text.chars().count(), MAX_VALUE + 1);
        assert_eq!(short(&None), "nothing");
    }
}
