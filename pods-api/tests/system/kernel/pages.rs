//! Answers that the server sends without a copy. The kernel reads their pages only when the client reads, so
//! these tests also run with other kernels.

use std::collections::HashMap;

use pods_api_proto::v1alpha1::{ListPodsResponse, WatchPodsEvent};
use prost::Message as _;
use serde_json::json;

use crate::harness::{Server, Setup, TIMEOUT, eventually, pod_manifest};
use crate::raw::{Answer, DATA, INITIAL_WINDOW_SIZE, LIST, RawClient, WATCH};

/// Together, the pods are larger than a socket's buffer and the queue before it.
const PODS: usize = 24;
const PADDING_BYTES: usize = 40_000;
const WINDOW: u32 = 1 << 30;
const MASK: &[(&str, &str)] = &[("x-kubernetes-fieldmask", "metadata.annotations")];

/// A call whose client has stopped reading after the first DATA frame.
struct StalledCall {
    client: RawClient,
    stream: u32,
    answers: HashMap<u32, Answer>,
}

impl StalledCall {
    fn start(server: &Server, method: &str, metadata: &[(&str, &str)]) -> Self {
        let mut client = RawClient::with_settings(&server.socket(), &[(INITIAL_WINDOW_SIZE, WINDOW)]);
        client.opens_windows = false;
        client.widen(0, WINDOW);
        let (stream, mut answers) = (client.call(method, &[], metadata), HashMap::new());
        loop {
            let frame = client.read().unwrap();
            client.take(&frame, &mut answers);
            if frame.kind == DATA {
                return Self { client, stream, answers };
            }
        }
    }

    fn finish_list(mut self) -> Vec<Vec<u8>> {
        self.client.read_until(&[self.stream], 1, &mut self.answers);
        let list = ListPodsResponse::decode(&self.answers[&self.stream].body[5..]).unwrap();
        list.pods.iter().map(|pod| pod.to_vec()).collect()
    }

    fn finish_sync(mut self) -> Vec<Vec<u8>> {
        self.client.read_until(&[self.stream], PODS, &mut self.answers);
        let events = self.answers[&self.stream].split().0.into_iter().take(PODS);
        events.map(|event| WatchPodsEvent::decode(event).unwrap().pod.to_vec()).collect()
    }
}

/// Whether the kernel is new enough for sends without a copy.
pub(crate) fn kernel_takes_pages() -> bool {
    procfs::KernelVersion::current().unwrap() >= procfs::KernelVersion::new(6, 5, 0)
}

/// Fills every `step`th pod with this letter. Returns all pods.
fn change_pods(server: &Server, letter: &str, step: usize) -> Vec<Vec<u8>> {
    let padding = letter.repeat(PADDING_BYTES);
    for name in (0..PODS).step_by(step).map(|number| format!("pod-{number:02}")) {
        let metadata = json!({"name": name, "uid": name, "annotations": {"padding": padding}});
        server.write_manifest(&format!("{name}.json"), &pod_manifest(&metadata));
    }
    eventually("the new pods", TIMEOUT, || {
        let pods = StalledCall::start(server, LIST, &[]).finish_list();
        let changed = pods.iter().filter(|pod| pod[pod.len() / 2] == letter.as_bytes()[0]);
        (changed.count() == PODS.div_ceil(step)).then_some(pods)
    })
}

#[test]
fn stalled_clients_read_their_own_revision_and_fields() {
    let server = Setup::new().without_rate_limit().start();
    let sent_as_pages = || server.metric("pods_api_sent_without_copy_bytes_total").unwrap();
    let mut stalled = Vec::new();
    for (letter, step) in [("a", 1), ("b", 5)] {
        let (whole, masked) =
            (change_pods(&server, letter, step), StalledCall::start(&server, LIST, MASK).finish_list());
        assert!(whole != masked);
        // Only repeated lists get pages.
        assert!(StalledCall::start(&server, LIST, &[]).finish_list() == whole);
        assert_eq!(sent_as_pages() > (PODS * PADDING_BYTES) as f64, kernel_takes_pages());
        let lists = [&[], MASK].map(|metadata| StalledCall::start(&server, LIST, metadata));
        let watches = [(); 3].map(|()| StalledCall::start(&server, WATCH, &[]));
        stalled.push((lists, watches, [whole, masked]));
    }
    let newest = change_pods(&server, "c", 2);
    // Only repeated syncs get pages.
    for _ in 0..2 {
        assert!(StalledCall::start(&server, WATCH, &[]).finish_sync() == newest);
    }
    let before = sent_as_pages();
    assert!(StalledCall::start(&server, WATCH, &[]).finish_sync() == newest);
    assert_eq!(sent_as_pages() - before > (PODS * PADDING_BYTES / 2) as f64, kernel_takes_pages());
    assert_eq!(sent_as_pages() > 0.0, kernel_takes_pages());
    for (lists, watches, expected) in stalled {
        assert!(lists.map(StalledCall::finish_list) == expected);
        assert!(watches.into_iter().all(|watch| watch.finish_sync() == expected[0]));
    }
}
