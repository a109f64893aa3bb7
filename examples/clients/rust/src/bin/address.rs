//! Prints the pod of an address.

use pods_api_client::{Cache, Options, PodExt as _};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let pods = Cache::start(Options::default());
    pods.wait_for_sync(std::time::Duration::from_secs(30)).await?;
    if let Some(found) = pods.by_ip(std::env::args().nth(1).unwrap_or_default().parse()?) {
        println!("{}/{}", found.pod.namespace(), found.pod.name());
    }
    Ok(())
}
