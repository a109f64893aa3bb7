//! Sends pages through pairs of sockets.

use std::collections::HashSet;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;

use bytes::Bytes;
use proptest::prelude::*;
use rustix::net::sockopt::set_socket_send_buffer_size;

use super::*;
use crate::pages::concat_in_pages;

const FRAME: usize = 16 * 1024;

/// A sender that uses its pipe on every kernel. No client of these tests reads during a send.
fn sender() -> PageSender {
    PageSender { pipe: Some(open_pipe().unwrap()), ..PageSender::default() }
}

/// The server's socket and the client's.
fn sockets(buffer: usize) -> (UnixStream, UnixStream) {
    let (server, client) = UnixStream::pair().unwrap();
    server.set_nonblocking(true).unwrap();
    set_socket_send_buffer_size(&server, buffer).unwrap();
    (server, client)
}

/// Frames whose bytes all have one value: payloads in pages, and headers of the allocator.
fn frames(value: u8) -> Outgoing {
    let (mut outgoing, mut pages) = (Outgoing::default(), concat_in_pages(&[vec![value; 16 * FRAME]]));
    while !pages.is_empty() {
        outgoing.push(vec![value; 1000].into());
        outgoing.push(pages.split_to(FRAME));
    }
    outgoing
}

/// Sends to a client that does not read. Returns its socket.
fn stall(sender: &mut PageSender, value: u8) -> UnixStream {
    let (server, client) = sockets(MEDIUM_BYTES);
    for _ in 0..2 {
        let unsent = sender.send(server.as_fd(), &mut frames(value), &TransportCounters::default());
        assert_eq!(unsent, UnsentBytes::Wait);
    }
    client
}

#[track_caller]
fn assert_has_only(mut client: UnixStream, value: u8) {
    let mut received = Vec::new();
    client.read_to_end(&mut received).unwrap();
    assert!((MIN_BYTES..=2 * MEDIUM_BYTES).contains(&received.len()), "{}", received.len());
    assert!(received == vec![value; received.len()]);
}

#[test]
fn stalled_clients_read_their_own_bytes_after_the_memory_was_freed() {
    let mut sender = sender();
    // Their headers fill several mappings.
    let clients: Vec<_> = (1..100).map(|value| (stall(&mut sender, value), value)).collect();
    drop(sender);
    clients.into_iter().for_each(|(client, value)| assert_has_only(client, value));
}

#[test]
fn bytes_that_a_socket_has_not_taken_reach_no_other_client() {
    let mut sender = sender();
    for is_closed in [false, true] {
        let (server, client) = sockets(MIN_BYTES);
        let _open = (!is_closed).then_some(client);
        let offered = sender.fill_pipe(&frames(1), PIPE_BYTES).unwrap();
        let sent = sender.empty_pipe(server.as_fd(), offered);
        assert_eq!(sent.map(|sent| sent < offered), if is_closed { Err(Errno::PIPE) } else { Ok(true) });
        assert_has_only(stall(&mut sender, 2), 2);
    }
}

#[test]
fn small_buffers_and_memory_of_the_allocator_get_copies() {
    let mut allocated = Outgoing::default();
    allocated.push(Bytes::from(vec![1; 16 * FRAME]));
    for (buffer, mut outgoing) in [(MEDIUM_BYTES / 2, frames(1)), (MEDIUM_BYTES, allocated)] {
        let ((server, _client), length) = (sockets(buffer), outgoing.len());
        let unsent = sender().send(server.as_fd(), &mut outgoing, &TransportCounters::default());
        assert_eq!((unsent, outgoing.len()), (UnsentBytes::Copy, length));
    }
}

#[test]
fn kernels_in_which_splice_can_wait_get_copies() {
    for release in ["5.10.0-32-amd64", "5.15.167", "6.1.0-28-cloud-amd64", "6.4.16", "6", "unknown", ""] {
        let ((server, _client), mut outgoing) = (sockets(MEDIUM_BYTES), frames(1));
        let length = outgoing.len();
        let unsent = PageSender::on_kernel(release, Arc::default()).send(
            server.as_fd(),
            &mut outgoing,
            &TransportCounters::default(),
        );
        assert_eq!((unsent, outgoing.len()), (UnsentBytes::Copy, length), "{release}");
    }
    for release in ["6.5-rc1", "6.5.0", "6.12.9+bpo-amd64", "7.0.1"] {
        assert!(!matches!(open_checked_pipe(release), Err(PagesUnavailable::OldKernel)), "{release}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn scattered_pieces_keep_few_pages(slices in prop::collection::vec((0..1_000_000usize, 1..4000usize), 64)) {
        let (pages, page) = (concat_in_pages(&[vec![0; 1 << 20]]), rustix::param::page_size());
        let mut outgoing = Outgoing::default();
        slices.iter().for_each(|&(start, length)| outgoing.push(pages.slice(start..start + length)));
        let (mut kept, mut bytes) = (HashSet::new(), 0);
        for (piece, _) in pieces(&outgoing, PIPE_BYTES) {
            kept.extend([&piece[0], &piece[piece.len() - 1]].map(|byte| std::ptr::from_ref(byte).addr() / page));
            bytes += piece.len();
        }
        prop_assert!(kept.len() * page <= 2 * bytes + MIN_BYTES / 2);
    }
}
