//! Prints what a log shipper would add to the lines of a log.

use std::time::Duration;

use anyhow::Context as _;
use pods_api_client::{Cache, Options, PodExt as _};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let path = std::env::args().nth(1).context("give the path of a log")?;
    let pods = Cache::start(Options::default().with_namespaces().with_node());
    pods.wait_for_sync(Duration::from_secs(30)).await?;
    println!("{}", describe(&pods, &path).context("the log belongs to no pod")?);
    Ok(())
}

fn describe(pods: &Cache, path: &str) -> Option<String> {
    let found = pods.by_log_path(path)?;
    let container = found.container_name.as_deref()?;
    let (kind, workload) = found.pod.workload();
    let tenant = match pods.namespace_of(&found.pod) {
        Ok(namespace) => namespace.labels.get("tenant").map_or("none", String::as_str).to_owned(),
        Err(not_known) => not_known.to_string(),
    };
    Some(format!("{kind}/{workload}, container {container}, tenant {tenant}"))
}

#[cfg(test)]
mod tests {
    use pods_api_client::ObjectMetadata;
    use pods_api_client::fake::{self, PodBuilder};

    use super::*;

    #[test]
    fn tenant_is_not_known_without_the_namespace() {
        let (pods, writer) = fake::cache([PodBuilder::new("shop", "web").uid("1").build()]);
        let describe = || describe(&pods, "/var/log/pods/shop_web_1/main/0.log").unwrap();
        assert!(describe().contains("tenant not known"));

        let labels = [("tenant".into(), "a".into())].into();
        writer.put_namespace(ObjectMetadata { name: "shop".into(), labels, ..Default::default() });
        assert!(describe().ends_with("tenant a"));
    }
}
