//! kube-rs, unchanged.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use kube_client::core::params::{DeleteParams, ListParams, WatchParams};
use kube_client::core::{ResourceExt as _, WatchEvent};
use kube_client::{Api, Client, Config};
use tokio_stream::StreamExt as _;

use super::client::forward;
use super::{OTHER, WEB, manifest, setup};
use crate::support::runtime::node::executor;

#[test]
fn kube_rs_lists_and_watches() {
    let server = setup().manifest("web.json", &manifest(WEB, "web", "a")).start();
    let config = Config::new(format!("http://{}", forward(server.kubernetes_socket())).parse().unwrap());
    executor().block_on(async {
        let client = Client::try_from(config).unwrap();
        assert_eq!(client.apiserver_version().await.unwrap().major, "1");
        let pods: Api<Pod> = Api::all(client.clone());
        let list = pods.list(&ListParams::default().limit(500)).await.unwrap();
        assert_eq!(list.items[0].labels(), &BTreeMap::from([("note".to_owned(), "a".to_owned())]));
        let version = list.metadata.resource_version.unwrap();
        let mut events = Box::pin(pods.watch(&WatchParams::default(), &version).await.unwrap());
        let mut metadata = Box::pin(pods.watch_metadata(&WatchParams::default(), "0").await.unwrap());
        server.write_manifest("db.json", &manifest(OTHER, "db", "a"));
        match events.next().await.unwrap().unwrap() {
            WatchEvent::Added(pod) => assert_eq!(pod.uid().as_deref(), Some(OTHER)),
            event => panic!("{event:?}"),
        }
        match metadata.next().await.unwrap().unwrap() {
            WatchEvent::Added(pod) => assert_eq!(pod.name_any(), "web-node-1"),
            event => panic!("{event:?}"),
        }
        let error =
            Api::<Pod>::namespaced(client, "shop").delete("web-node-1", &DeleteParams::default()).await;
        assert!(matches!(error.unwrap_err(), kube_client::Error::Api(status) if status.code == 405));
    });
}
