//! Prints the pod and the container of a process.

use std::time::Duration;

use anyhow::Context as _;
use pods_api_client::{Client, Key, Match, Options, PodExt as _};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let pid = std::env::args().nth(1).context("the argument must be a process ID")?.parse()?;
    let client = Client::new(Options::default());
    let found = client.lookup(Key::Pid(pid), Duration::ZERO).await?.context("the process is in no pod")?;
    println!("{}", describe(&found));
    Ok(())
}

fn describe(found: &Match) -> String {
    // The processes of a pod's sandbox are in no container.
    let container = found.container_name.as_deref().or(found.container_id.as_deref()).unwrap_or("none");
    format!("pod {}/{}, container {container}", found.pod.namespace(), found.pod.name())
}

#[cfg(test)]
mod tests {
    use pods_api_client::fake::PodBuilder;

    use super::*;

    #[test]
    fn process_is_in_a_container_or_in_the_sandbox() {
        let mut found = Match::new(PodBuilder::new("shop", "web").build());
        assert_eq!(describe(&found), "pod shop/web, container none");
        found.container_name = Some("main".into());
        assert_eq!(describe(&found), "pod shop/web, container main");
    }
}
