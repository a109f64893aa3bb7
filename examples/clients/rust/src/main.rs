//! Prints each change of the node's pods, for as long as it runs.

use std::collections::HashMap;
use std::time::Duration;

use pods_api_client::{Cache, Change, Options, PodExt as _};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let pods = Cache::start(Options::default());
    // After a refusal, the changes begin once the agent is admitted.
    if let Err(problem) = pods.wait_for_sync(Duration::from_secs(30)).await
        && !problem.is_refusal()
    {
        return Err(problem.into());
    }
    let mut changes = pods.changes();
    let mut names = HashMap::new();
    loop {
        match changes.recv_initial().await {
            Ok(Some(change)) => println!("{}", apply(&mut names, &change)),
            Ok(None) => break,
            Err(refusal) => eprintln!("{refusal}"),
        }
    }
    println!("initial pods: {}", names.len());
    loop {
        match changes.recv().await {
            Ok(change) => println!("{}", apply(&mut names, &change)),
            Err(refusal) => eprintln!("{refusal}"),
        }
    }
}

/// The key is the UID, because an old pod and its successor can have the same name at the same time.
fn apply(names: &mut HashMap<String, String>, change: &Change) -> String {
    let uid = change.pod().uid();
    match change {
        Change::Added(pod) => {
            names.insert(uid.to_owned(), format!("{}/{}", pod.namespace(), pod.name()));
            format!("added {}", names[uid])
        }
        Change::Modified { .. } => format!("modified {}", names[uid]),
        Change::Deleted(_) => format!("deleted {}", names.remove(uid).unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use pods_api_client::fake::{self, PodBuilder};

    use super::*;

    #[tokio::test]
    async fn pod_outlives_the_deletion_of_an_older_one_of_its_name() {
        let web = |uid| PodBuilder::new("shop", "web").uid(uid);
        let (pods, writer) = fake::cache([web("old").build()]);
        let (mut changes, mut names) = (pods.changes(), HashMap::new());
        let mut next = async || apply(&mut names, &changes.recv().await.unwrap());
        assert_eq!(next().await, "added shop/web");
        writer.put(web("new").build());
        assert_eq!(next().await, "added shop/web");
        writer.delete("old");
        assert_eq!(next().await, "deleted shop/web");
        writer.put(web("new").label("version", "2").build());
        assert_eq!(next().await, "modified shop/web");
    }
}
