//! Prints the pod that has an address now.

use std::net::IpAddr;
use std::time::Duration;

use pods_api_client::{Cache, Error, Options, PodExt as _};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let ip = std::env::args().nth(1).unwrap_or_default().parse()?;
    let pods = Cache::start(Options::default());
    pods.wait_for_sync(Duration::from_secs(30)).await?;
    println!("{}", owner(&pods, ip)?);
    Ok(())
}

fn owner(pods: &Cache, ip: IpAddr) -> Result<String, Error> {
    let pod = pods.owner_of_ip(ip)?;
    Ok(format!("{}/{}", pod.namespace(), pod.name()))
}

#[cfg(test)]
mod tests {
    use pods_api_client::fake::{self, PodBuilder};

    use super::*;

    #[test]
    fn deleted_pod_no_longer_owns_its_ip() {
        let ip = IpAddr::from([10, 0, 0, 7]);
        let (pods, writer) = fake::cache([PodBuilder::new("shop", "web").uid("1").ip(ip).build()]);
        assert_eq!(owner(&pods, ip).unwrap(), "shop/web");
        writer.delete("1");
        assert!(matches!(owner(&pods, ip), Err(Error::AddressReleased)));
    }
}
