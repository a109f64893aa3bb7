//! Prints the pod of an address.

use std::net::IpAddr;
use std::time::Duration;

use pods_api_client::{Cache, Index, Options, PodExt as _};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let ip = std::env::args().nth(1).unwrap_or_default().parse()?;
    let pods = Cache::start(Options::default());
    pods.wait_for_sync(Duration::from_secs(30)).await?;
    pods.check_index(Index::Ip)?;
    println!("{}", owner(&pods, ip).as_deref().unwrap_or("no pod"));
    Ok(())
}

fn owner(pods: &Cache, ip: IpAddr) -> Option<String> {
    let found = pods.by_ip(ip).filter(|found| !found.is_address_released)?;
    Some(format!("{}/{}", found.pod.namespace(), found.pod.name()))
}

#[cfg(test)]
mod tests {
    use pods_api_client::fake::{self, PodBuilder};

    use super::*;

    #[test]
    fn deleted_pod_no_longer_owns_its_ip() {
        let ip = IpAddr::from([10, 0, 0, 7]);
        let (pods, writer) = fake::cache([PodBuilder::new("shop", "web").uid("1").ip(ip).build()]);
        assert_eq!(owner(&pods, ip).as_deref(), Some("shop/web"));
        writer.delete("1");
        assert_eq!(owner(&pods, ip), None);
    }
}
