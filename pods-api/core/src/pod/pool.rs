//! Keeps one copy of each pod that waits for the store.
//!
//! The store gets a list only when it is complete. At a start, the saved pods, the API server's list and the
//! kubelet's list all wait at once, and mostly have the same bytes. So each of their pods passes through the
//! pool as soon as it is read, and equal pods get the same buffer. That buffer has the layout of a
//! [`Record`](super::Record), so the store needs no copy either.
//!
//! The pool only saves memory: a pod that it does not find is copied. It keeps no pod in memory itself.
//!
//! A server that runs must also be able to start again within its memory limit. At a start, it has each pod
//! up to four times: saved, from the API server, from the kubelet, and as it is served. The store could apply
//! a list pod by pod, but then it would need a way to undo a list that breaks off, and to hide a list that is
//! half applied. So a list still reaches the store as one update, and only its bytes are shared.
//!
//! The sources and the state directory convert each pod to its served form as soon as they have read it, and
//! free the received bytes. A copy in the store would double the peak even if the original were freed at
//! once, because glibc does not give the free memory of one thread's arena to another thread. The kubelet
//! answers `ListPods` with one message, which tonic would buffer as a whole. So the server splits that answer
//! itself. It does the same with the response of an API server without streaming lists.
//!
//! Two cases still need more memory. A pod whose status differs between the sources has one buffer for each
//! version. And if an API server sends a list in JSON instead of protobuf, that response is in memory beside
//! the pods until it has been read.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use pods_api_process::lock;

use super::id::PodUid;
use super::record::encode_buffer;
use super::snapshot::Snapshot;

/// The buffers that are in use. The sources' threads add to it, and the store's thread reads it. Each locks
/// it for one pod at a time. Workers never do.
#[derive(Debug, Default)]
pub struct PodPool(Mutex<Buffers>);

/// The key is the UID and the length of the pod. Most versions of a pod differ in length, so the key needs no
/// hash of its bytes.
type Buffers = HashMap<(PodUid, usize), Weak<Vec<u8>>>;

/// A buffer of [`encode_buffer`], which ends with the pod.
struct PooledBuffer(Arc<Vec<u8>>);

impl PodPool {
    /// Returns the bytes of `pod` in a buffer that equal pods share.
    pub(crate) fn share(&self, uid: &PodUid, pod: &[u8]) -> Bytes {
        let mut buffers = lock(&self.0);
        let buffer = match find(&buffers, uid, pod) {
            Some(buffer) => buffer,
            None => insert(&mut buffers, uid, pod),
        };
        drop(buffers);

        let buffer = Bytes::from_owner(buffer);
        buffer.slice(buffer.len() - pod.len()..)
    }

    /// Like [`PodPool::share`], but prefers the bytes of the served pod. The pool lacks those that came with
    /// an event.
    pub fn share_with_served(&self, uid: &PodUid, pod: &[u8], served: &Snapshot) -> Bytes {
        match served.get(uid.as_str()) {
            Some(record) if record.pod_bytes() == pod => record.pod(),
            _ => self.share(uid, pod),
        }
    }

    /// Returns the buffer for the record of `pod`. Adds nothing to the pool, which would slow down each
    /// change.
    pub(super) fn record_buffer(&self, uid: &PodUid, pod: &[u8]) -> Bytes {
        let pooled = find(&lock(&self.0), uid, pod);
        match pooled {
            Some(buffer) => Bytes::from_owner(buffer),
            None => encode_buffer(pod).into(),
        }
    }
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

fn find(buffers: &Buffers, uid: &PodUid, pod: &[u8]) -> Option<PooledBuffer> {
    let buffer = buffers.get(&(uid.clone(), pod.len()))?.upgrade()?;
    buffer.ends_with(pod).then_some(PooledBuffer(buffer))
}

fn insert(buffers: &mut Buffers, uid: &PodUid, pod: &[u8]) -> PooledBuffer {
    if buffers.len() == buffers.capacity() {
        remove_freed(buffers);
    }
    let buffer = Arc::new(encode_buffer(pod));
    buffers.insert((uid.clone(), pod.len()), Arc::downgrade(&buffer));
    PooledBuffer(buffer)
}

/// Removes the entries of freed buffers. Leaves room for as many as remain, so that this is rare.
fn remove_freed(buffers: &mut Buffers) {
    buffers.retain(|_, buffer| buffer.strong_count() > 0);
    buffers.shrink_to(2 * buffers.len());
    buffers.reserve(buffers.len());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::testing::{PodSketch, record_of, snapshot_of};
    use crate::pod::{ArcCell, ByteMeter, Now, SourceId, SourcePod, StoreConfig, StoreWriter, Update};

    #[test]
    fn only_equal_pods_share_their_bytes() {
        let pool = PodPool::default();
        let uid = PodUid::from("a");
        let first = pool.share(&uid, b"first");

        assert_eq!(pool.share(&uid, b"longer"), "longer");
        assert_eq!(pool.share(&uid, b"first").as_ptr(), first.as_ptr());
        for other in ["other", "irst", ""] {
            assert_eq!(pool.share(&uid, other.as_bytes()), other);
            assert_eq!(pool.record_buffer(&uid, b"first"), encode_buffer(b"first"));
        }
        assert_eq!(first, "first");
    }

    #[test]
    fn served_pod_is_shared_unless_it_differs() {
        let pool = PodPool::default();
        let served = snapshot_of(&[PodSketch::new("a")]);
        let same = PodSketch::new("a").encode();
        let changed = PodSketch::new("a").generation(7).encode();

        let shared = pool.share_with_served(&"a".into(), &same, &served);
        assert_eq!(shared.as_ptr(), served.get("a").unwrap().pod_bytes().as_ptr());
        assert_eq!(pool.share_with_served(&"a".into(), &changed, &served), changed);
    }

    #[test]
    fn record_uses_the_buffer_of_a_listed_pod() {
        let published = Arc::new(ArcCell::default());
        let meter = ByteMeter::default();
        let mut writer = StoreWriter::new(published.clone(), meter.clone(), &StoreConfig::default(), ());
        let pod = PodSketch::new("a").padding(20_000).source_pod();
        let copied = record_of(&pod, 1);
        let shared = writer.pool.share(&pod.uid, &pod.pod);

        let pods = vec![SourcePod { pod: shared.clone(), ..pod }];
        writer.apply([Update::Set { source: SourceId::ApiServer, pods }], Now::read());

        let record = published.load().get("a").unwrap().clone();
        assert_eq!(record.pod_bytes().as_ptr(), shared.as_ptr());
        assert_eq!(record.get_message(), copied.get_message());
        assert_eq!(record.added_head(), copied.added_head());
        assert_eq!(record.modified_head(), copied.modified_head());
        assert_eq!(meter.bytes(), copied.held_bytes());
    }

    #[test]
    fn pool_does_not_grow_with_pods_that_are_gone() {
        let pool = PodPool::default();
        let kept = pool.share(&"kept".into(), b"pod");
        for number in 0..1_000 {
            pool.share(&number.to_string().as_str().into(), b"pod");
        }

        let entries = lock(&pool.0).len();
        assert!(entries < 10, "{entries}");
        assert_eq!(pool.share(&"kept".into(), b"pod").as_ptr(), kept.as_ptr());
    }
}
