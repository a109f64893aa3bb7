//! A client of the stream of namespaces and the Node.

use std::path::Path;

use pods_api_proto::podsapi::v1::metadata_client::MetadataClient;
use pods_api_proto::podsapi::v1::{MetadataEvent, ObjectKind, WatchMetadataRequest};
use tonic::Streaming;
use tonic::transport::Endpoint;

/// Opens a watch of both kinds, on a connection of its own.
pub(crate) async fn watch_metadata(socket: &Path) -> anyhow::Result<Streaming<MetadataEvent>> {
    watch_kinds(socket, &[]).await
}

/// The same for these kinds.
pub(crate) async fn watch_kinds(
    socket: &Path,
    kinds: &[ObjectKind],
) -> anyhow::Result<Streaming<MetadataEvent>> {
    let request =
        WatchMetadataRequest { kinds: kinds.iter().copied().map(i32::from).collect(), ..Default::default() };
    let channel = Endpoint::new(format!("unix://{}", socket.display()))?.connect().await?;
    Ok(MetadataClient::new(channel).watch(request).await?.into_inner())
}
