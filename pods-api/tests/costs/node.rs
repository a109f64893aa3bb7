//! Measures single steps: the publication of a change, its delivery to a watch, the projection of a pod, and
//! the decoding of header fields.

use std::hint::black_box;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use pods_api_core::pod::{ArcCell, ByteMeter, Now, SourceId, StoreConfig, StoreWriter, Update};
use pods_api_core::watch::{Contract, Hub, Next, Publisher, View, WatchOptions, Watcher};
use pods_api_net::http2::hpack::{Decoder, FieldSink, huffman};
use pods_api_wire::Mask;
use pods_api_wire::testing::plausible_pod;

use crate::allocations::allocations_of;
use crate::client::{CHANGING, MASK, PODS, pod};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// The store applies a change, publishes the snapshot and appends the event to the log. One watch is
    /// open.
    Publish,
    /// A watch reads an event from the log and encodes its message.
    Take,
    /// Projects a pod to a field mask.
    Project,
    /// Decodes the Huffman-coded header fields of a request.
    HpackDecode,
}

/// The writer of a store, without its thread, and one watch.
pub(crate) struct Node {
    writer: StoreWriter<Publisher>,
    watcher: Watcher,
    mask: Mask,
    projected: Vec<u8>,
    decoder: Decoder<()>,
    block: Vec<u8>,
    version: usize,
    pod: Bytes,
}

struct Discard;

impl FieldSink for Discard {
    type Mark = ();

    fn examine(&self, _name: &[u8], _value: &[u8]) {}

    fn field(&mut self, name: &[u8], value: &[u8], (): ()) {
        black_box((name, value));
    }
}

impl Node {
    pub(crate) fn new() -> Self {
        let (published, meter) = (Arc::new(ArcCell::default()), ByteMeter::default());
        let (hub, publisher) = Hub::new(published.clone(), meter.clone(), usize::MAX);
        let store = StoreConfig { tombstones_kept_for: Duration::ZERO, ..StoreConfig::default() };
        let mut writer = StoreWriter::new(published, meter, &store, publisher);
        let pods = (0..PODS).map(|number| pod(number, 0)).collect();
        writer.apply([Update::Set { source: SourceId::Manifest, pods }], Now::read());
        let view = View::whole(Contract::V1alpha1);
        let mut watcher = hub.subscribe(view, WatchOptions::default()).unwrap();
        while let Next::Message(_) = watcher.next() {}
        let mask = Mask::parse(MASK).unwrap();
        let mut block = vec![0x83, 0x86];
        let fields = [
            (":path", "/v1alpha1.Pods/GetPod"),
            (":authority", "localhost"),
            ("content-type", "application/grpc"),
            ("user-agent", "grpc-go/1.80.0"),
            ("te", "trailers"),
        ];
        for text in fields.iter().flat_map(|(name, value)| [*name, *value]) {
            // A literal with incremental indexing, before its name.
            if fields.iter().any(|(name, _)| *name == text) {
                block.push(0x40);
            }
            block.push(0x80 | u8::try_from(huffman::encoded_len(text.as_bytes())).unwrap());
            huffman::encode(text.as_bytes(), &mut block);
        }
        Self {
            writer,
            watcher,
            mask,
            projected: Vec::with_capacity(8192),
            decoder: Decoder::new(4096),
            block,
            version: 0,
            pod: plausible_pod(7, 6 << 10),
        }
    }

    /// Runs a step. Returns the number of its allocations.
    pub(crate) fn run(&mut self, step: Step) -> u64 {
        match step {
            Step::Publish => {
                let (update, now) = (self.change(), Now::read());
                let ((), allocations) = allocations_of(|| self.publish_counted(update, now));
                self.take_counted();
                allocations
            }
            Step::Take => {
                let update = self.change();
                self.publish_counted(update, Now::read());
                let (frames, allocations) = allocations_of(|| self.take_counted());
                assert_eq!(frames, 1);
                allocations
            }
            Step::Project => {
                let ((), allocations) = allocations_of(|| self.project_counted());
                assert!(self.projected.len() > 50);
                allocations
            }
            Step::HpackDecode => allocations_of(|| self.decode_counted()).1,
        }
    }

    fn change(&mut self) -> Update {
        self.version += 1;
        Update::Changes {
            source: SourceId::Manifest,
            pods: vec![pod(CHANGING, self.version)],
            gone: Vec::new(),
        }
    }

    #[inline(never)]
    fn publish_counted(&mut self, update: Update, now: Now) {
        self.writer.apply([update], now);
    }

    #[inline(never)]
    fn take_counted(&mut self) -> usize {
        self.watcher.fill();
        let mut frames = 0;
        while let Next::Message(message) = self.watcher.next() {
            black_box(message);
            frames += 1;
        }
        frames
    }

    #[inline(never)]
    fn project_counted(&mut self) {
        self.projected.clear();
        self.mask.project(&self.pod, &mut self.projected).unwrap();
    }

    #[inline(never)]
    fn decode_counted(&mut self) {
        assert!(self.decoder.decode(&self.block, &mut Discard).is_ok());
    }
}
