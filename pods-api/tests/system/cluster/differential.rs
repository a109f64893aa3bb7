//! Sends the same generated requests to the API server and to pods-api, and compares the answers.
//!
//! Every difference fails the test, unless [`allowances`] has it. *Ours* is what pods-api answers, and
//! *theirs* what the API server answers. Between two steps, the test waits until both have the same objects,
//! so no answer depends on timing.

mod allowances;
mod client;
mod decode;
mod findings;
mod generate;
mod objects;
mod query;
mod reads;
mod rules;
mod socket;
mod watches;
mod world;
mod writes;

use std::time::{Duration, Instant};

use findings::Findings;
use generate::{Generator, odd_paths, odd_queries};
use world::World;

const SEED: &str = "DIFFERENTIAL_SEED";
const SECONDS: &str = "DIFFERENTIAL_SECONDS";

/// A slow machine runs this many rounds, however long they take.
const MIN_ROUNDS: usize = 3;
const READS_PER_ROUND: usize = 60;

/// The state of one run.
struct Run {
    world: World,
    generator: Generator,
    /// Chooses the requests for the socket, so that they do not change those of a seed for the agents.
    socket_generator: Generator,
    findings: Findings,
}

fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name)
        .map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name} must be a number")))
}

#[test]
fn agents_get_the_answers_of_the_api_server() {
    let (seed, seconds) = (variable(SEED, 1), variable(SECONDS, 60));
    eprintln!("to repeat this run: {SEED}={seed} {SECONDS}={seconds} cargo xtask test -- differential");
    let Some(world) = World::start(Duration::from_secs(seconds)) else { return };
    let mut run = Run {
        world,
        generator: Generator::new(seed),
        socket_generator: Generator::new(!seed),
        findings: Findings::default(),
    };
    let (start, mut rounds) = (Instant::now(), 0);
    for query in ["get", "list"].into_iter().flat_map(odd_queries) {
        run.compare_answers(&query);
    }
    run.compare_first_events(odd_queries("watch"));
    for account in ["all", objects::ACTING] {
        ["get", "list"]
            .into_iter()
            .flat_map(|verb| odd_paths(account, verb))
            .for_each(|query| run.compare_answers(&query));
        run.compare_first_events(odd_paths(account, "watch"));
    }
    run.check_rule_with_odd_paths();
    run.compare_odd_queries_at_socket();
    while rounds < MIN_ROUNDS || start.elapsed().as_secs() < seconds {
        for _ in 0..READS_PER_ROUND {
            run.compare_read();
        }
        run.compare_reads_at_socket();
        run.compare_watches();
        run.patch_and_read();
        run.check_rule();
        run.get_and_update();
        run.watch_and_update();
        run.create_or_delete_and_read();
        rounds += 1;
    }
    eprintln!("{rounds} rounds");
    run.findings.assert_none();
}
