//! Answers in pages, which the drivers send without a copy.

use std::net::Shutdown;

use super::*;
use crate::transport::page_send::PageSender;
use crate::transport::send_buffers::{MAX_HUGE, MAX_LARGE, MEDIUM_BYTES};
use crate::transport::testing::{Helper, helper_directory, refuse};

const LENGTH: usize = 4 << 20;

/// Asks for pages, and waits for the first ones.
fn start_answer(server: &Server) -> UnixStream {
    let mut client = server.connect();
    command(&mut client, SEND_PAGES, LENGTH as u32);
    command(&mut client, QUIT, 0);
    wait_for_data(&client);
    client
}

over_both_drivers! {
    fn pages_are_sent_without_a_copy_also_after_the_socket_was_full(transport) {
        let server = Server::start(transport);
        let client = start_answer(&server);
        assert_answers(&mut server.connect());
        assert_pattern_and_end(client, LENGTH);
        let as_pages = server.total(|counters| counters.bytes_sent_as_pages);
        assert_eq!(as_pages > LENGTH as u64 * 9 / 10, PageSender::new(Default::default()).is_enabled());
    }

    fn client_can_close_one_side_or_both_while_pages_wait(transport) {
        let server = Server::start(transport);
        let client = start_answer(&server);
        client.shutdown(Shutdown::Write).unwrap();
        drop(start_answer(&server));
        eventually("the end of a connection", || server.closed_for(CloseReason::PeerGone) == 1);
        assert_pattern_and_end(client, LENGTH);
    }

    fn unread_buffers_of_closed_connections_count_until_they_are_read(transport) {
        const ANSWER: usize = 256 << 10;
        let server = Server::with(ReactorConfig { transport, workers: 1, ..ReactorConfig::default() });
        let ask = || {
            let mut client = server.connect();
            command(&mut client, SEND_PAGES, ANSWER as u32);
            client.shutdown(Shutdown::Write).unwrap();
            wait_for_data(&client);
            // The only worker has finished its send when it answers another client.
            assert_answers(&mut server.connect());
            client
        };
        let has_large_buffer = |client: &UnixStream| rustix::io::ioctl_fionread(client).unwrap() > 3 * MEDIUM_BYTES as u64;
        let clients: Vec<_> = (0..MAX_HUGE + MAX_LARGE + 4).map(|_| ask()).collect();
        assert_eq!(clients.iter().filter(|client| has_large_buffer(client)).count(), MAX_HUGE + MAX_LARGE);
        clients.into_iter().for_each(|client| assert_pattern_and_end(client, ANSWER));
        eventually("a free buffer", || has_large_buffer(&ask()));
    }

    fn client_that_reads_no_pages_is_closed(transport) {
        let send_stall = Duration::from_millis(50);
        let server = Server::with(ReactorConfig { transport, send_stall, ..ReactorConfig::default() });
        let _client = start_answer(&server);
        eventually("the end of the connection", || server.closed_for(CloseReason::Stalled) == 1);
    }
}

#[test]
fn pages_are_copied_if_a_system_call_is_refused() {
    let directory = TempDir::new().unwrap();
    Helper::start("transport::tests::pages::helper_is_refused_each_call", directory.path()).passes();
}

#[test]
#[ignore = "runs in a process of its own, started by other tests"]
fn helper_is_refused_each_call() {
    // The last call of a send comes first, because a refusal stays.
    for call in [libc::SYS_splice, libc::SYS_vmsplice, libc::SYS_pipe2] {
        refuse(call);
        for transport in [TransportMode::Auto, TransportMode::Epoll] {
            let server =
                Server::at(&helper_directory(), ReactorConfig { transport, ..ReactorConfig::default() });
            assert_pattern_and_end(start_answer(&server), LENGTH);
            assert_eq!(server.total(|counters| counters.bytes_sent_as_pages), 0);
        }
    }
}

/// The end of a ring interrupts the thread that has created it, as the check for io_uring does.
fn wait_for_data(client: &UnixStream) {
    rustix::io::retry_on_intr(|| rustix::net::recv(client, &mut [0], rustix::net::RecvFlags::PEEK)).unwrap();
}
