//! Many connections, and notifications from other threads.

use std::thread;

use super::*;

fn read_value(client: &mut UnixStream) -> u64 {
    let mut value = [0; 8];
    client.read_exact(&mut value).unwrap();
    u64::from_be_bytes(value)
}

over_both_drivers! {
    fn thousand_connections_are_distributed_evenly(transport) {
        let server = Server::with(ReactorConfig { transport, workers: 2, ..ReactorConfig::default() });
        let mut clients: Vec<_> = (0..1000).map(|_| server.connect()).collect();
        for client in &mut clients {
            command(client, SEND, 3);
        }
        for client in &mut clients {
            let mut answer = [0; 3];
            client.read_exact(&mut answer).unwrap();
        }
        let spread: Vec<_> = server.status().workers.iter().map(|worker| worker.connections).collect();
        assert_eq!(spread, [500, 500]);
        // The distribution is even again after most connections have closed.
        clients.truncate(100);
        eventually("the other connections are closed", || server.status().connections == 100);
        clients.extend((0..100).map(|_| server.connect()));
        clients.iter_mut().for_each(assert_answers);
        let spread: Vec<_> = server.status().workers.iter().map(|worker| worker.connections).collect();
        assert_eq!(spread, [100, 100]);
        assert_eq!(server.total(|counters| counters.completion_overflows), 0);
    }

    // Each value is published after the one before was received, so a single lost notification stops the
    // test.
    fn no_notification_is_lost(transport) {
        let server = Server::with(ReactorConfig { transport, workers: 1, ..ReactorConfig::default() });
        let mut client = server.connect();
        command(&mut client, WATCH, 0);
        assert_eq!(read_value(&mut client), 0);
        for value in 1..=5_000 {
            server.world.publish(value);
            assert_eq!(read_value(&mut client), value);
        }
    }

    fn change_during_a_request_is_not_missed(transport) {
        let server = Server::with(ReactorConfig { transport, workers: 1, ..ReactorConfig::default() });
        for value in 1..=100 {
            let mut client = server.connect();
            command(&mut client, PUBLISH, value);
            assert_eq!(read_value(&mut client), u64::from(value));
        }
    }

    fn every_watcher_gets_the_last_value(transport) {
        let server = Server::with(ReactorConfig { transport, workers: 2, ..ReactorConfig::default() });
        let watchers: Vec<_> = (0..50).map(|_| {
            let mut client = server.connect();
            command(&mut client, WATCH, 0);
            let first = read_value(&mut client);
            assert_eq!(first, 0);
            thread::spawn(move || {
                let mut last = 0;
                while last < 20_000 {
                    let value = read_value(&mut client);
                    assert!(value > last, "{value} after {last}");
                    last = value;
                }
            })
        }).collect();
        for value in 1..=20_000 {
            server.world.publish(value);
            if value % 64 == 0 {
                thread::yield_now();
            }
        }
        for watcher in watchers {
            watcher.join().unwrap();
        }
    }

    fn connections_open_and_close_while_others_are_served(transport) {
        let server = Arc::new(Server::start(transport));
        let threads: Vec<_> = (0..4).map(|number| {
            let server = Arc::clone(&server);
            thread::spawn(move || for round in 0..200 {
                let mut client = server.connect();
                match (round + number) % 4 {
                    0 => assert_answers(&mut client),
                    1 => command(&mut client, SEND, 1 << 20),
                    2 => command(&mut client, QUIT, 0),
                    _ => {}
                }
            })
        }).collect();
        for thread in threads {
            thread.join().unwrap();
        }
        let closed = || CloseReason::ALL.iter().map(|cause| server.closed_for(*cause)).sum::<u64>();
        eventually("all these connections are closed", || closed() == 800);
        let mut client = server.connect();
        assert_answers(&mut client);
        assert_eq!(server.status().connections, 1);
    }
}

#[test]
fn event_for_many_connections_costs_few_system_calls_with_io_uring() {
    with_each_sleep(|| {
        let server = Server::with(ReactorConfig {
            transport: TransportMode::IoUring,
            workers: 1,
            ..ReactorConfig::default()
        });
        let mut clients: Vec<_> = (0..96).map(|_| server.connect()).collect();
        for client in &mut clients {
            command(client, WATCH, 0);
            read_value(client);
        }
        let before = server.total(|counters| counters.system_calls);
        for value in 1..=100 {
            server.world.publish(value);
            for client in &mut clients {
                assert_eq!(read_value(client), value);
            }
        }
        let calls = server.total(|counters| counters.system_calls) - before;
        // Each event takes six submissions with sixteen sends each, and one or two waits.
        assert!(calls <= 100 * 10, "{calls} system calls for 100 events to 96 connections");
    });
}
