//! Lists that a client reads slowly while pods change.

use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use pods_api_core::access::{PeerKey, RateConfig, Resource, ResourceLimits, Shares};
use pods_api_core::service::Selection;
use serde_json::Value;
use tokio::time::sleep;

use super::*;
use crate::connection::STALL_TIMEOUT;
use crate::form::Form;
use crate::format::PodFormat;
use crate::list::PodList;
use crate::unsent::{BrokenList, ListClient};

const POD_BYTES: usize = 100 << 10;
const PODS: usize = 10;
const A_WHILE: Duration = Duration::from_secs(5);

/// A list of which the client has read the first pod.
struct SlowList {
    store: Store,
    pods: Vec<Arc<Record>>,
    shares: Shares,
    list: PodList,
    text: Vec<u8>,
    reports: Receiver<BrokenList>,
}

impl SlowList {
    fn with_limit(bytes: usize) -> Self {
        let mut store = Store::new();
        let sketch = |index| pod(&format!("u-{index}"), &format!("p-{index}")).padding(POD_BYTES);
        let pods = (0..PODS).map(|index| store.add(&sketch(index))).collect();
        let limits = ResourceLimits { bytes, ..ResourceLimits::default() };
        let shares = Shares::new(limits, RateConfig::default());
        let lists = OpenLists::new(store.meter.clone(), &shares);
        store.lists = Some(lists.clone());
        let (sender, reports) = channel();
        let client = ListClient {
            lists,
            share: shares.of(&PeerKey::User(0)),
            report: Arc::new(move |reason| sender.send(reason).unwrap()),
        };
        let format = PodFormat::new(Form::Pod);
        let mut list =
            PodList::new(&store.timeline, None, &Selection::everything(), format, None, client).unwrap();
        let text = list.next().unwrap().unwrap().to_vec();
        Self { store, pods, shares, list, text, reports }
    }

    /// Lets other pods come and go, until the timeline no longer has the list's revision.
    fn outlast_history(&mut self) {
        let revision = Revision(self.store.revision);
        while self.store.timeline.load().at(revision).is_ok() {
            let job = self.store.add(&pod("u-job", "job").padding(MAX_REPLACED_BYTES / 2));
            self.store.delete(&job);
        }
    }

    fn read_rest(&mut self) -> Result<Vec<String>, BrokenList> {
        for part in &mut self.list {
            self.text.extend_from_slice(&part?);
        }
        let list: Value = serde_json::from_slice(&self.text).unwrap();
        let items = list["items"].as_array().unwrap().iter();
        Ok(items.map(|pod| pod["metadata"]["uid"].as_str().unwrap().to_owned()).collect())
    }
}

#[test]
fn pods_that_stay_cost_nothing_even_if_they_exceed_the_limit() {
    let mut slow = SlowList::with_limit(POD_BYTES);
    let uids = slow.store.uids();
    slow.outlast_history();
    assert_eq!(slow.store.meter.bytes_of_lists(), 0);
    assert_eq!(slow.read_rest(), Ok(uids));
}

#[test]
fn deleted_pods_are_sent_and_count_until_then_also_beyond_the_share() {
    let mut slow = SlowList::with_limit(PODS * POD_BYTES);
    let uids = slow.store.uids();
    for pod in &slow.pods {
        slow.store.delete(pod);
    }
    slow.outlast_history();
    let unsent_bytes: usize = slow.pods[1..].iter().map(|pod| pod.held_bytes()).sum();
    assert_eq!(slow.store.meter.bytes_of_lists(), unsent_bytes);
    assert_eq!(slow.shares.of(&PeerKey::User(0)).check(Resource::Bytes), Ok(()));

    assert_eq!(slow.read_rest(), Ok(uids));
    assert_eq!(slow.store.meter.bytes_of_lists(), 0);
    drop(slow.list);
    assert_eq!(slow.shares.held(Resource::Bytes), 0);
    assert_eq!(slow.reports.try_iter().count(), 0);
}

#[tokio::test(start_paused = true)]
async fn list_beyond_the_limit_frees_its_pods_although_the_client_does_not_read() {
    let mut slow = SlowList::with_limit(2 * POD_BYTES);
    for pod in &slow.pods {
        slow.store.delete(pod);
    }
    slow.outlast_history();
    assert_eq!(slow.store.meter.bytes_of_lists(), 0);
    assert_eq!(Arc::strong_count(&slow.pods[PODS - 1]), 1);

    let broken = slow.read_rest().unwrap_err();
    assert!(broken.to_string().contains("200 KiB (--max-pinned-bytes)"), "{broken}");
    sleep(STALL_TIMEOUT).await;
    drop(slow.list);
    assert_eq!(slow.reports.try_iter().collect::<Vec<_>>(), [broken]);
}

#[tokio::test(start_paused = true)]
async fn timeout_of_the_connection_is_reported_but_no_client_that_leaves() {
    for (pause, expected) in [(A_WHILE, None), (STALL_TIMEOUT, Some(BrokenList::Stalled))] {
        let slow = SlowList::with_limit(POD_BYTES);
        sleep(pause).await;
        drop(slow.list);
        assert_eq!(slow.reports.try_recv().ok(), expected, "after {pause:?}");
    }
}
