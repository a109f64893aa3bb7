//! Sends the requests that Vector's source `kubernetes_logs` sends by default, with the same library. Prints
//! what it gets, in the format that `agents/README.md` describes.
//!
//! usage: VECTOR_SELF_NODE_NAME=NODE vector

use std::error::Error;
use std::fmt::Debug;
use std::pin::pin;

use futures_util::StreamExt as _;
use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use k8s_openapi::serde::Serialize;
use k8s_openapi::serde::de::DeserializeOwned;
use k8s_openapi::serde_json::json;
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{Config, Event, watcher};
use kube::{Api, Client, Resource};
use tokio::signal::unix::{SignalKind, signal};

const NOT_EXCLUDED: &str = "vector.dev/exclude!=true";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let node = std::env::var("VECTOR_SELF_NODE_NAME")?;
    let client = Client::try_default().await?;
    let pods = Config::default().fields(&format!("spec.nodeName={node}")).labels(NOT_EXCLUDED);
    tokio::spawn(follow::<Pod>(client.clone(), pods));
    tokio::spawn(follow::<Namespace>(client.clone(), Config::default().labels(NOT_EXCLUDED)));
    tokio::spawn(follow::<Node>(client, Config::default().fields(&format!("metadata.name={node}"))));
    terminate.recv().await;
    Ok(())
}

async fn follow<K>(client: Client, options: Config)
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Serialize + Send + 'static,
{
    let resource = K::plural(&());
    let mut events = pin!(watcher(Api::<K>::all(client), options).default_backoff());
    let mut listed = Vec::new();
    while let Some(event) = events.next().await {
        match event {
            Ok(Event::Init) => listed.clear(),
            Ok(Event::InitApply(object)) => listed.push(object),
            Ok(Event::InitDone) => println!("list {resource} {}", json!(listed)),
            Ok(Event::Apply(object)) => println!("apply {resource} {}", json!([object])),
            Ok(Event::Delete(object)) => println!("delete {resource} {}", json!([object])),
            // The watcher tries again after a while.
            Err(error) => eprintln!("{resource}: {error}"),
        }
    }
}
