//! How much a worker does for a greedy caller before it answers another one.

use std::thread;

use super::*;
use crate::transport::driver::RECEIVE_BYTES;

/// A server with one worker, and the connection of another caller than [`GREEDY`].
struct Contest {
    server: Server,
    other: UnixStream,
}

impl Contest {
    fn new(transport: TransportMode) -> Self {
        let server = Server::with(ReactorConfig { transport, workers: 1, ..ReactorConfig::default() });
        let mut other = server.connect();
        assert_answers(&mut other);
        server.world.caller.store(GREEDY.0, Ordering::Relaxed);
        Self { server, other }
    }

    /// The next connections of the greedy caller.
    fn connect_greedy(&self, connections: usize) -> Vec<UnixStream> {
        let mut clients: Vec<_> = (0..connections).map(|_| self.server.connect()).collect();
        clients.iter_mut().for_each(assert_answers);
        clients
    }

    /// Runs `prepare` while the worker cannot send the other caller's request, and so waits as soon as it
    /// serves the greedy caller. Everything that `prepare` does is then there at once.
    fn prepare<T>(&self, prepare: impl FnOnce() -> T) -> T {
        let mut asker = self.server.world.asker.lock().unwrap();
        asker.get_or_insert_with(|| Asker { client: self.other.try_clone().unwrap(), asked_at: None });
        prepare()
    }

    /// The work of the server between a request of the other caller and its answer.
    fn work_before_answer(&mut self) -> Work {
        let mut answer = [0; Work::BYTES];
        self.other.read_exact(&mut answer).unwrap();
        Work::decode(answer)
    }
}

over_both_drivers! {
    fn long_response_does_not_delay_another_caller(transport) {
        let mut contest = Contest::new(transport);
        let mut greedy = contest.connect_greedy(1).remove(0);
        contest.prepare(|| {
            command(&mut greedy, BE_GREEDY, 0);
            command(&mut greedy, SEND, 64 << 20);
        });
        let reading = thread::spawn(move || {
            let mut received = vec![0; 64 << 20];
            greedy.read_exact(&mut received).unwrap();
        });
        for _ in 0..10 {
            let work = contest.work_before_answer();
            // At most two rounds are between request and answer, and each can exceed its budget by one piece.
            assert!(work.sent_bytes <= 3 * WorkBudget::ROUND as u64, "{work:?}");
        }
        reading.join().unwrap();
    }

    fn many_connections_of_a_caller_do_not_delay_another_one(transport) {
        let mut contest = Contest::new(transport);
        let mut greedy = contest.connect_greedy(500);
        for client in &mut greedy {
            command(client, WATCH, 0);
            client.read_exact(&mut [0; 8]).unwrap();
            command(client, BE_GREEDY, 0);
            assert_answers(client);
        }
        for value in 1..=5 {
            contest.prepare(|| contest.server.world.publish(value));
            let work = contest.work_before_answer();
            // The budget of a round is enough for 32 turns.
            assert!(work.turns <= 100, "{work:?}");
            for client in &mut greedy {
                client.read_exact(&mut [0; 8]).unwrap();
            }
        }
    }

    fn large_requests_do_not_delay_another_caller(transport) {
        let mut contest = Contest::new(transport);
        let mut greedy = contest.connect_greedy(50);
        let commands = [BE_GREEDY, 0, 0, 0, 0].repeat(10_000);
        contest.prepare(|| {
            for client in &mut greedy {
                client.write_all(&commands).unwrap();
            }
        });
        let work = contest.work_before_answer();
        // The budget of a round is enough for four of the largest receives.
        assert!(work.received_bytes <= 16 * RECEIVE_BYTES as u64, "{work:?}");
    }

    fn many_new_connections_do_not_delay_a_connected_client(transport) {
        let mut contest = Contest::new(transport);
        let mut new: Vec<_> = contest.prepare(|| (0..500).map(|_| contest.server.connect()).collect());
        for _ in 0..10 {
            let work = contest.work_before_answer();
            assert!(work.opened <= 3, "{work:?}");
        }
        new.iter_mut().for_each(assert_answers);
    }

    fn closed_connections_do_not_delay_another_caller(transport) {
        let mut contest = Contest::new(transport);
        let mut greedy = contest.connect_greedy(500);
        contest.prepare(|| {
            command(&mut greedy[0], BE_GREEDY, 0);
            drop(greedy);
        });
        let work = contest.work_before_answer();
        assert!(work.closed <= 100, "{work:?}");
        eventually("the greedy caller has no connections", || contest.server.status().connections == 1);
    }
}
