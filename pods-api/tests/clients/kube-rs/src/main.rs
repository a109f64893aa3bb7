//! An informer of kube-rs. Prints one line for each event: its kind, and the pod's name and UID.
//!
//! usage: KUBECONFIG=FILE kube-rs-informer NODE

use std::collections::BTreeMap;
use std::error::Error;
use std::pin::pin;

use futures_util::StreamExt as _;
use k8s_openapi::api::core::v1::Pod;
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client, ResourceExt as _};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let node = std::env::args().nth(1).ok_or("usage: kube-rs-informer NODE")?;
    let pods = Api::<Pod>::all(Client::try_default().await?);
    let options = watcher::Config::default().fields(&format!("spec.nodeName={node}"));
    let mut events = pin!(watcher(pods, options).default_backoff());
    // After an interruption, kube-rs lists all pods and leaves it to the program to find those that have
    // left.
    let (mut known, mut listed) = (BTreeMap::new(), BTreeMap::new());
    while let Some(event) = events.next().await {
        match event {
            Ok(Event::Init) => listed.clear(),
            Ok(Event::InitApply(pod)) => {
                listed.insert(pod.uid().unwrap_or_default(), pod.name_any());
            }
            Ok(Event::InitDone) => {
                known.retain(|uid, name| {
                    let is_listed = listed.contains_key(uid);
                    if !is_listed {
                        println!("delete {name} {uid}");
                    }
                    is_listed
                });
                listed.iter().for_each(|(uid, name)| println!("add {name} {uid}"));
                known.append(&mut listed);
                println!("synced");
            }
            Ok(Event::Apply(pod)) => {
                println!("update {} {}", pod.name_any(), pod.uid().unwrap_or_default());
                known.insert(pod.uid().unwrap_or_default(), pod.name_any());
            }
            Ok(Event::Delete(pod)) => {
                println!("delete {} {}", pod.name_any(), pod.uid().unwrap_or_default());
                known.remove(&pod.uid().unwrap_or_default());
            }
            // The watcher tries again after a while.
            Err(error) => eprintln!("{error}"),
        }
    }
    Ok(())
}
