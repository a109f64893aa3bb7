//! `get watches`: lists the open watches with their callers, and how far each is behind.

use std::time::Duration;

use pods_api_core::columns::{HIDDEN, Shown};
use pods_api_process::durations::format_duration;
use pods_api_proto::podsapi::v1::node_client::NodeClient;
use pods_api_proto::podsapi::v1::{Watcher, WatchersRequest};
use serde_json::{Value, json};
use tonic::transport::Channel;

use super::connect::quick_call;
use super::error::ClientError;
use super::output::Printable;

/// Asks the server for the open watches. A caller that is restricted by its access rule gets only its own.
pub(super) async fn watches(channel: Channel) -> Result<Vec<Watcher>, ClientError> {
    let mut client = NodeClient::new(channel);
    Ok(quick_call(async || client.watchers(WatchersRequest {}).await).await?.watchers)
}

fn age_seconds(watch: &Watcher) -> Option<i64> {
    Some(Duration::try_from(watch.age?).ok()?.as_secs().cast_signed())
}

fn process(watch: &Watcher) -> Option<i32> {
    (watch.pid != 0).then_some(watch.pid)
}

/// The user is unknown if the caller is a pod that has identified itself over TCP, by a token.
fn user(watch: &Watcher) -> Option<u32> {
    (watch.uid != u32::MAX).then_some(watch.uid)
}

impl Printable for Watcher {
    fn columns() -> Vec<(&'static str, Shown)> {
        vec![
            ("ID", Shown::Always),
            ("POD", Shown::Always),
            ("CLIENT", Shown::Always),
            ("PID", Shown::Always),
            ("USER", Shown::Always),
            ("AGE", Shown::Always),
            ("EVENTS", Shown::Always),
            ("BYTES", Shown::Always),
            ("BEHIND", Shown::Always),
            ("API", Shown::Wide),
            ("NAMESPACE", Shown::Wide),
            ("SELECTOR", Shown::Wide),
            ("FIELDS", Shown::Wide),
        ]
    }

    fn cells(&self) -> Vec<String> {
        let or = |text: &str, otherwise: &str| if text.is_empty() { otherwise } else { text }.to_owned();
        let pod = match (&*self.pod_name, &*self.pod_uid) {
            ("", uid) => or(uid, HIDDEN),
            (name, _) => format!("{}/{name}", self.pod_namespace),
        };
        let behind = if self.synced { self.pending.to_string() } else { "first sync".to_owned() };
        vec![
            self.id.to_string(),
            pod,
            or(&self.executable, &or(&self.address, HIDDEN)),
            process(self).map_or_else(|| HIDDEN.to_owned(), |pid| pid.to_string()),
            user(self).map_or_else(|| HIDDEN.to_owned(), |uid| uid.to_string()),
            age_seconds(self).map_or_else(|| HIDDEN.to_owned(), format_duration),
            self.sent.to_string(),
            self.sent_bytes.to_string(),
            behind,
            self.server_api_version.clone(),
            or(&self.namespace, &or(&self.visible_namespaces, "all")),
            or(&self.label_selector, "all"),
            or(&self.field_mask, "all").replace('*', "all"),
        ]
    }

    fn json(&self) -> Result<Value, ClientError> {
        Ok(json!({
            "id": self.id, "serverApiVersion": self.server_api_version,
            "podUid": self.pod_uid, "podNamespace": self.pod_namespace, "podName": self.pod_name,
            "pid": process(self), "uid": user(self), "executable": self.executable, "address": self.address,
            "ageSeconds": age_seconds(self),
            "synced": self.synced, "sent": self.sent, "sentBytes": self.sent_bytes, "pending": self.pending,
            "fieldMask": self.field_mask, "namespace": self.namespace, "labelSelector": self.label_selector,
            "visibleNamespaces": self.visible_namespaces, "coalesce": self.coalesce,
        }))
    }

    fn name(&self) -> Option<String> {
        Some(format!("watch/{}", self.id))
    }
}
