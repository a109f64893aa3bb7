//! Changes pods in etcd, as another API server of the cluster would.
//!
//! A write costs the API server that makes it ten times more than the watches that get it, and that cost
//! varies by more than theirs. So the measured API server only sends the changes.

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use memchr::memmem;
use serde_json::json;

use super::agents::CHANGE_MARK;
use crate::load::ApiConnection;

const ETCD: &str = "127.0.0.1:2379";

/// The message in the status of a pod. All have the same length, so one replaces another in the stored bytes.
pub(super) fn message(sequence: usize) -> String {
    format!("{CHANGE_MARK}: {sequence:09}")
}

pub(super) struct PodChanges(ApiConnection);

impl PodChanges {
    pub(super) async fn connect() -> anyhow::Result<Self> {
        ApiConnection::without_tls(tokio::net::TcpStream::connect(ETCD).await?).await.map(Self)
    }

    /// Replaces the [`message`] of the pod `NAMESPACE/NAME`.
    pub(super) async fn change(&mut self, pod: &str, sequence: usize) -> anyhow::Result<()> {
        let key = STANDARD.encode(format!("/registry/pods/{pod}"));
        let message = message(sequence);
        let found = self.0.create("/v3/kv/range", &json!({"key": key})).await?;
        let mut stored = STANDARD.decode(found["kvs"][0]["value"].as_str().context("etcd lacks a pod")?)?;
        let start = memmem::find(&stored, CHANGE_MARK.as_bytes()).context("a pod lacks its message")?;
        stored[start..start + message.len()].copy_from_slice(message.as_bytes());
        self.0.create("/v3/kv/put", &json!({"key": key, "value": STANDARD.encode(stored)})).await?;
        Ok(())
    }
}
