//! Transfers, timers and limits.

use std::collections::VecDeque;
use std::net::Shutdown;
use std::thread;

use super::*;
use crate::transport::send_buffers::{MAX_HUGE, MAX_LARGE, MAX_MEDIUM};

over_both_drivers! {
    fn pieces_of_any_size_are_transferred_in_order(transport) {
        let server = Server::start(transport);
        let clients: Vec<_> = (0..8).map(|seed| {
            let mut client = server.connect();
            command(&mut client, ECHO, 0);
            let sizes: Vec<usize> = (0..200).map(|step| 1 + (step * 7919 + seed * 104_729) % 20_011).collect();
            let total: usize = sizes.iter().sum();
            let mut reader = client.try_clone().unwrap();
            let reading = thread::spawn(move || {
                let mut received = vec![0; total];
                reader.read_exact(&mut received).unwrap();
                assert_pattern(&received, 0);
            });
            let writing = thread::spawn(move || {
                let mut from = 0;
                for size in sizes {
                    client.write_all(&pattern(from, size)).unwrap();
                    from += size;
                }
            });
            [reading, writing]
        }).collect();
        for client in clients.into_iter().flatten() {
            client.join().unwrap();
        }
        eventually("everything is counted", || {
            let sent = server.total(|counters| counters.bytes_sent);
            server.total(|counters| counters.bytes_received) == sent + (8 * COMMAND_BYTES) as u64
        });
    }

    fn large_response_arrives_in_few_or_many_pieces(transport) {
        let server = Server::start(transport);
        for piece in [12 << 20, 64 << 10, 777] {
            let mut client = server.connect();
            command(&mut client, SET_PIECE, piece);
            command(&mut client, SEND, 12 << 20);
            command(&mut client, QUIT, 0);
            assert_pattern_and_end(client, 12 << 20);
        }
    }

    fn connection_with_nothing_more_to_send_is_not_served_after_a_send(transport) {
        let server = Server::start(transport);
        let mut client = server.connect();
        let mut value = [0; 8];
        command(&mut client, WATCH, 0);
        client.read_exact(&mut value).unwrap();
        // After this answer, the worker has done everything that the first command has caused.
        assert_answers(&mut client);
        let turns = || server.world.work.lock().unwrap().turns;
        let before = turns();
        for number in 1..=100_u64 {
            server.world.publish(number);
            client.read_exact(&mut value).unwrap();
            assert_eq!(value, number.to_be_bytes());
        }
        assert_eq!(turns() - before, 100);
    }

    fn slow_reader_gets_everything(transport) {
        let server = Server::start(transport);
        let mut client = server.connect();
        command(&mut client, SEND, 1 << 20);
        let mut received = Vec::new();
        let mut piece = [0; 1000];
        while received.len() < 1 << 20 {
            let length = rustix::io::retry_on_intr(|| rustix::io::read(&client, &mut piece[..])).unwrap();
            received.extend_from_slice(&piece[..length]);
            thread::yield_now();
        }
        assert_pattern(&received, 0);
        assert_answers(&mut client);
    }

    fn half_closed_connection_gets_the_whole_response(transport) {
        let server = Server::start(transport);
        let mut client = server.connect();
        command(&mut client, SEND, 3 << 20);
        client.shutdown(Shutdown::Write).unwrap();
        assert_pattern_and_end(client, 3 << 20);
        eventually("the connection is finished", || server.closed_for(CloseReason::Finished) == 1);
    }

    fn peer_can_close_during_a_response(transport) {
        let server = Server::start(transport);
        let mut witness = server.connect();
        for round in 0..20 {
            let mut client = server.connect();
            command(&mut client, SEND, 12 << 20);
            let mut some = vec![0; round * 4096];
            client.read_exact(&mut some).unwrap();
            drop(client);
            assert_answers(&mut witness);
        }
        eventually("all these connections are closed", || server.closed_for(CloseReason::PeerGone) == 20);
        eventually("only the witness is left", || server.status().connections == 1);
    }

    fn close_after_a_half_close_is_noticed(transport) {
        let server = Server::start(transport);
        let mut client = server.connect();
        // After a half-close, the test protocol only sends what it has queued.
        command(&mut client, SEND, 8 << 20);
        client.shutdown(Shutdown::Write).unwrap();
        let mut some = [0; 1000];
        client.read_exact(&mut some).unwrap();
        drop(client);
        eventually("the connection is closed", || server.closed_for(CloseReason::PeerGone) == 1);
    }

    fn connection_closes_if_its_peer_reads_nothing_but_not_if_it_reads_slowly(transport) {
        let send_stall = Duration::from_secs(1);
        let server = Server::with(ReactorConfig { transport, send_stall, ..ReactorConfig::default() });
        let mut slow = server.connect();
        // The times of the last reads, which take 512 KiB together. The server notices progress every 400
        // KiB.
        let mut reads = VecDeque::from([Instant::now(); 16]);
        command(&mut slow, SEND, 8 << 20);
        let mut stopped = server.connect();
        command(&mut stopped, SEND, 8 << 20);
        let mut has_fallen_behind = false;
        let mut piece = vec![0; 32 << 10];
        let is_complete = (0..256).all(|_| {
            let result = slow.read_exact(&mut piece);
            has_fallen_behind |= reads.pop_front().unwrap().elapsed() >= send_stall;
            reads.push_back(Instant::now());
            if server.closed_for(CloseReason::Stalled) == 0 {
                thread::sleep(send_stall / 40);
            }
            result.is_ok()
        });
        if is_complete {
            assert_answers(&mut slow);
        } else {
            // A busy machine can hold this thread up for so long that the server is right.
            assert!(has_fallen_behind, "the server has closed a connection whose peer reads");
        }
        let stalls = if is_complete { 1 } else { 2 };
        eventually("the stalled connections are closed", || server.closed_for(CloseReason::Stalled) == stalls);
        assert_eq!(server.world.stalls.load(Ordering::Relaxed) as u64, stalls);
        let mut left = Vec::new();
        stopped.read_to_end(&mut left).unwrap();
        assert!(left.len() < 8 << 20);
    }

    fn deadline_expires_while_nothing_else_happens(transport) {
        let server = Server::start(transport);
        let mut client = server.connect();
        let mut answer = [0];
        for milliseconds in [30, 1, 0, 10] {
            let started = Instant::now();
            command(&mut client, SET_TIMER, milliseconds);
            client.read_exact(&mut answer).unwrap();
            assert_eq!(answer, *b"t");
            assert!(started.elapsed() >= Duration::from_millis(milliseconds.into()));
        }
    }

    fn deadline_can_move_to_an_earlier_time(transport) {
        let server = Server::start(transport);
        let mut client = server.connect();
        command(&mut client, SET_TIMER, 3_600_000);
        assert_answers(&mut client);
        command(&mut client, SET_TIMER, 5);
        let mut answer = [0];
        client.read_exact(&mut answer).unwrap();
        assert_eq!(answer, *b"t");
    }

    fn connections_over_the_limit_are_closed_and_counted(transport) {
        let server = Server::with(ReactorConfig { transport, max_connections: 3, ..ReactorConfig::default() });
        let mut clients: Vec<_> = (0..3).map(|_| server.connect()).collect();
        clients.iter_mut().for_each(assert_answers);
        let mut refused = server.connect();
        assert_eq!(refused.read_to_end(&mut Vec::new()).unwrap(), 0);
        assert_eq!(server.total(|counters| counters.refused), 1);
        assert!(server.status().accepting);
        drop(clients.pop());
        eventually("the connection is closed", || server.status().connections == 2);
        let mut next = server.connect();
        assert_answers(&mut next);
        clients.iter_mut().for_each(assert_answers);
    }

    fn only_a_few_stalled_connections_use_much_memory(transport) {
        let server = Server::with(ReactorConfig { transport, workers: 1, ..ReactorConfig::default() });
        let sent = || server.total(|counters| counters.bytes_sent);
        let mut clients = Vec::new();
        let mut stall = |count: usize, at_least: u64| {
            let start = sent();
            for _ in 0..count {
                let before = sent();
                let mut client = server.connect();
                command(&mut client, SEND, 4 << 20);
                clients.push(client);
                eventually("the send buffer is full", || sent() - before >= at_least);
            }
            sent() - start
        };
        // The bytes that stalled connections have taken. The first ones have a large buffer, the last ones a
        // small one. The kernel can limit the size.
        let (probe, _) = UnixStream::pair().unwrap();
        rustix::net::sockopt::set_socket_send_buffer_size(&probe, 1 << 20).unwrap();
        let huge_bytes = rustix::net::sockopt::socket_send_buffer_size(&probe).unwrap() as u64;
        let huge = stall(MAX_HUGE, huge_bytes * 9 / 10);
        let large = stall(MAX_LARGE, 384 << 10);
        assert!(huge + large <= 1024 * (2100 * MAX_HUGE + 450 * MAX_LARGE) as u64, "{huge} and {large} bytes");
        let medium = stall(MAX_MEDIUM, 48 << 10);
        let small = stall(MAX_LARGE, 24 << 10);
        assert!(medium <= 65 * 1024 * MAX_MEDIUM as u64, "{medium} bytes in the medium ones");
        // A small buffer has 16 KiB, which the kernel doubles. The limit includes a tolerance of 1 KiB.
        assert!(small <= 33 * 1024 * MAX_LARGE as u64, "{small} bytes in the small ones");
        assert!(large > 8 * small, "{large} bytes in the large buffers, {small} in the small ones");
    }

    fn large_buffer_moves_to_a_connection_that_needs_it(transport) {
        let server = Server::with(ReactorConfig { transport, workers: 1, ..ReactorConfig::default() });
        let mut clients: Vec<_> = (0..2 * MAX_LARGE).map(|_| server.connect()).collect();
        for client in &mut clients {
            command(client, SEND, 1 << 20);
            let mut received = vec![0; 1 << 20];
            client.read_exact(&mut received).unwrap();
            assert_pattern(&received, 0);
        }
        let before = server.total(|counters| counters.bytes_sent);
        let mut next = server.connect();
        command(&mut next, SEND, 4 << 20);
        eventually("the server sends more than a medium buffer holds", || {
            server.total(|counters| counters.bytes_sent) - before > 128 * 1024
        });
    }
}

#[test]
fn response_costs_two_system_calls_with_io_uring() {
    with_each_sleep(|| {
        let server = Server::with(ReactorConfig {
            transport: TransportMode::IoUring,
            workers: 1,
            ..ReactorConfig::default()
        });
        let mut client = server.connect();
        assert_answers(&mut client);
        let before = server.total(|counters| counters.system_calls);
        for _ in 0..1000 {
            assert_answers(&mut client);
        }
        let calls = server.total(|counters| counters.system_calls) - before;
        // One call sends the response. The other one waits for the next request.
        assert!(calls <= 2010, "{calls} system calls for 1000 answers");
    });
}
