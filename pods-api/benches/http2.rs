//! Measures the HTTP/2 state machine without sockets and gRPC.
#![allow(missing_docs)] // criterion's macros

use std::hint::black_box;
use std::time::Instant;

use bytes::Bytes;
use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use pods_api::net::http2::frame::{self, FrameKind, flag};
use pods_api::net::http2::hpack::{Decoder, Encoder, FieldSink, huffman};
use pods_api::net::http2::{Connection, ConnectionEvent, FieldBlock, Http2Config, StreamId};
use pods_api::net::transport::Outgoing;

/// The header fields of a gRPC client in Go. The first request has them as literals, the later ones as table indexes.
const FIELDS: [(&str, &str); 7] = [
    (":method", "POST"),
    (":scheme", "http"),
    (":path", "/v1alpha1.Pods/GetPod"),
    (":authority", "localhost"),
    ("content-type", "application/grpc"),
    ("user-agent", "grpc-go/1.80.0"),
    ("te", "trailers"),
];

fn literal(out: &mut Vec<u8>, name: &str, value: &str) {
    out.push(0x40);
    for text in [name, value] {
        out.push(0x80 | huffman::encoded_len(text.as_bytes()) as u8);
        huffman::encode(text.as_bytes(), out);
    }
}

fn first_block() -> Vec<u8> {
    let mut block = vec![0x83, 0x86];
    for (name, value) in &FIELDS[2..] {
        literal(&mut block, name, value);
    }
    block
}

/// The same header fields as table indexes.
const INDEXED_BLOCK: [u8; 7] = [0x83, 0x86, 0xc2, 0xc1, 0xc0, 0xbf, 0xbe];

struct Server {
    connection: Connection,
    out: Outgoing,
    now: Instant,
    next: u32,
    input: Vec<u8>,
    ok: FieldBlock,
    trailers: FieldBlock,
    pod: Bytes,
    unread: usize,
}

impl Server {
    fn new() -> Self {
        let now = Instant::now();
        let mut server = Self {
            connection: Connection::server(Http2Config::default(), now),
            out: Outgoing::default(),
            now,
            next: 1,
            input: frame::PREFACE.to_vec(),
            ok: FieldBlock::forever(&[(":status", "200"), ("content-type", "application/grpc")]),
            trailers: FieldBlock::forever(&[("grpc-status", "0")]),
            pod: Bytes::from(vec![7; 900]),
            unread: 0,
        };
        frame::append(&mut server.input, FrameKind::SETTINGS, 0, 0, &[0, 4, 0x7f, 0xff, 0xff, 0xff]);
        frame::append(&mut server.input, FrameKind::SETTINGS, flag::ACK, 0, &[]);
        frame::append_window_update(&mut server.input, 0, 0x3f00_0000);
        server.request(&first_block());
        server.exchange();
        server
    }

    /// Writes a request of GetPod.
    fn request(&mut self, block: &[u8]) {
        frame::append(&mut self.input, FrameKind::HEADERS, flag::END_HEADERS, self.next, block);
        frame::append(&mut self.input, FrameKind::DATA, flag::END_STREAM, self.next, &[7; 43]);
        self.next += 2;
    }

    /// The server receives the requests and responds to them.
    fn exchange(&mut self) {
        self.connection.receive(&self.input, self.now);
        self.input.clear();
        while let Some(event) = self.connection.next_event() {
            if let ConnectionEvent::Data { stream, data, .. } = event {
                self.connection.consume(stream, data.len());
                self.respond(stream);
            }
        }
        self.flush();
    }

    fn respond(&mut self, stream: StreamId) {
        let sent = self
            .connection
            .send_headers(stream, self.ok.clone(), false)
            .and_then(|()| self.connection.send_data(stream, self.pod.clone(), false))
            .and_then(|()| self.connection.send_headers(stream, self.trailers.clone(), true));
        assert!(sent.is_ok());
    }

    /// Sends everything. The client updates the connection window after each megabyte.
    fn flush(&mut self) {
        self.connection.gather(&mut self.out, usize::MAX, self.now);
        black_box(self.out.chunks().count());
        self.unread += self.out.len();
        self.out.advance(self.out.len());
        if self.unread > 1 << 20 {
            frame::append_window_update(&mut self.input, 0, self.unread as u32);
            self.unread = 0;
        }
    }

    /// Opens streams that stay open, like watches.
    fn watches(&mut self, count: usize) -> Vec<StreamId> {
        for _ in 0..count {
            self.request(&INDEXED_BLOCK);
        }
        self.connection.receive(&self.input, self.now);
        self.input.clear();
        let mut streams = Vec::new();
        while let Some(event) = self.connection.next_event() {
            if let ConnectionEvent::Request { stream, .. } = event {
                assert!(self.connection.send_headers(stream, self.ok.clone(), false).is_ok());
                streams.push(stream);
            }
        }
        self.flush();
        streams
    }
}

fn exchanges(c: &mut Criterion) {
    let mut group = c.benchmark_group("http2");
    for requests in [1, 8, 32] {
        group.throughput(Throughput::Elements(requests));
        let mut server = Server::new();
        group.bench_function(format!("get_pod_x{requests}"), |b| {
            b.iter(|| {
                // A connection has 2^30 stream numbers. Open a new one before they run out.
                if server.next > 1 << 30 {
                    server = Server::new();
                }
                for _ in 0..requests {
                    server.request(&INDEXED_BLOCK);
                }
                server.exchange();
                assert_eq!(server.connection.open_streams(), 0);
            });
        });
    }
    group.finish();
}

fn events(c: &mut Criterion) {
    let mut group = c.benchmark_group("http2");
    group.throughput(Throughput::Elements(100));
    group.bench_function("event_to_100_streams", |b| {
        b.iter_batched_ref(
            || {
                let mut server = Server::new();
                let streams = server.watches(100);
                (server, streams)
            },
            |(server, streams)| {
                for _ in 0..10 {
                    for stream in streams.iter() {
                        assert!(server.connection.send_data(*stream, server.pod.clone(), false).is_ok());
                    }
                    server.flush();
                }
            },
            BatchSize::SmallInput,
        );
    });
    let chunk = Bytes::from(vec![1; 64 << 10]);
    group.throughput(Throughput::Bytes(3 << 20));
    group.bench_function("list_of_3_mb", |b| {
        b.iter_batched_ref(
            || {
                let mut server = Server::new();
                let stream = server.watches(1)[0];
                (server, stream)
            },
            |(server, stream)| {
                for _ in 0..48 {
                    assert!(server.connection.send_data(*stream, chunk.clone(), false).is_ok());
                }
                server.flush();
            },
            BatchSize::SmallInput,
        );
    });
    group.finish();
}

struct Discard;

impl FieldSink for Discard {
    type Mark = ();

    fn examine(&self, _name: &[u8], _value: &[u8]) {}

    fn field(&mut self, name: &[u8], value: &[u8], (): ()) {
        black_box((name, value));
    }
}

fn hpack(c: &mut Criterion) {
    let mut group = c.benchmark_group("hpack");
    let mut decoder = Decoder::new(4096);
    assert!(decoder.decode(&first_block(), &mut Discard).is_ok());
    group.bench_function("decode_indexed_request", |b| {
        b.iter(|| decoder.decode(black_box(&INDEXED_BLOCK), &mut Discard));
    });
    group.bench_function("decode_huffman_request", |b| {
        let block = first_block();
        b.iter(|| decoder.decode(black_box(&block), &mut Discard));
    });
    let text = b"rejected by rate limit: 100 requests per second, burst 10";
    for (name, is_huffman) in [("plain", false), ("huffman", true)] {
        group.bench_function(format!("encode_message_{name}"), |b| {
            b.iter(|| {
                if is_huffman {
                    let mut out = Vec::new();
                    huffman::encode(black_box(text), &mut out);
                    out
                } else {
                    let mut encoder = Encoder::default();
                    encoder.field(b"grpc-message", black_box(text));
                    encoder.finish()
                }
            });
        });
    }
    group.finish();
}

criterion_group!(benches, exchanges, events, hpack);
criterion_main!(benches);
