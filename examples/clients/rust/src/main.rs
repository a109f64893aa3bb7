//! Prints each change of the node's pods, for as long as it runs.

use std::time::Duration;

use pods_api_client::{Cache, Change, Options, PodExt as _};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let pods = Cache::start(Options::default());
    pods.wait_for_sync(Duration::from_secs(30)).await?;
    let mut changes = pods.changes();
    loop {
        let (verb, pod) = match changes.recv().await? {
            Change::Added(pod) => ("added", pod),
            Change::Modified { new, .. } => ("modified", new),
            Change::Deleted(pod) => ("deleted", pod),
        };
        println!("{verb} {}/{}", pod.namespace(), pod.name());
    }
}
