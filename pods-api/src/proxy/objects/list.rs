//! Lists one kind at the API server, in pages, so that a list needs little more memory than its objects.

use std::sync::Arc;

use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use tokio::time::timeout;

use super::ObjectCache;
use super::copies::ObjectsByName;
use super::follow::{Interruption, RESPONSE_TIMEOUT, failed, version_in};
use super::object::ClusterObject;
use crate::pod::Revision;
use crate::proxy::link::ApiServerLink;

const PAGE_SIZE: usize = 250;

/// The size of all pages. Enough for 50,000 namespaces.
const MAX_LIST_BYTES: usize = 64 << 20;

#[derive(Deserialize)]
struct PageText<'a> {
    metadata: Value,
    #[serde(borrow)]
    items: Option<Vec<&'a RawValue>>,
}

impl ObjectCache {
    pub(super) async fn list(&self, link: &ApiServerLink) -> Result<(ObjectsByName, Revision), Interruption> {
        let known = self.copies.borrow().objects.clone();
        let (mut objects, mut room) = (ObjectsByName::new(), MAX_LIST_BYTES);
        let mut query = format!("limit={PAGE_SIZE}");
        loop {
            let page = self.page(link, &query, room).await?;
            room -= page.len();
            let (version, next) = read_page(&page, &known, &mut objects)?;
            if next.is_empty() {
                return Ok((objects, version));
            }
            query = format!("limit={PAGE_SIZE}&continue={}", utf8_percent_encode(&next, NON_ALPHANUMERIC));
        }
    }

    /// The version that a list would have now.
    pub(super) async fn newest_version(&self, link: &ApiServerLink) -> Result<Revision, Interruption> {
        let page = self.page(link, "limit=1", MAX_LIST_BYTES).await?;
        Ok(read_page(&page, &ObjectsByName::new(), &mut ObjectsByName::new())?.0)
    }

    async fn page(&self, link: &ApiServerLink, query: &str, room: usize) -> Result<Bytes, Interruption> {
        let page = timeout(RESPONSE_TIMEOUT, axum::body::to_bytes(self.get(link, query).await?, room)).await;
        page.map_err(|_| failed("the list takes too long"))?.map_err(failed)
    }
}

/// Adds the items of a page to `objects`. Shares those that are `known` and unchanged. Returns the version of the list,
/// and the token of the next page, which is empty after the last one.
pub(super) fn read_page(
    text: &[u8],
    known: &ObjectsByName,
    objects: &mut ObjectsByName,
) -> Result<(Revision, String), Interruption> {
    let invalid = || failed("the list is invalid");
    let PageText { metadata, items } = serde_json::from_slice(text).map_err(|_| invalid())?;
    for item in items.into_iter().flatten() {
        let new = serde_json::from_str(item.get()).ok().and_then(ClusterObject::read).ok_or_else(invalid)?;
        let same = known.get(&new.name).filter(|known| ***known == new).cloned();
        objects.insert(new.name.clone(), same.unwrap_or_else(|| Arc::new(new)));
    }
    Ok((
        version_in(&metadata).ok_or_else(invalid)?,
        metadata["continue"].as_str().unwrap_or_default().to_owned(),
    ))
}
