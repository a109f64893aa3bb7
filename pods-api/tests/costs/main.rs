//! Tests of the number of allocations and instructions that an operation needs. Unlike times, these numbers
//! do not depend on the load of the machine.
//!
//! Callgrind counts the instructions, in a build with the test profile. Their number is no measure of speed,
//! but shows when an operation does more work than before. The operations do not use sockets. The integration
//! tests count system calls.
#![allow(clippy::unwrap_used, reason = "clippy does not recognize helper functions as tests")]

mod allocations;
mod callgrind;
mod client;
mod entries;
mod node;
mod yaml;

use client::{Client, Exchange};
use node::{Node, Step};
use pods_api_testnode::{Need, can_run};

/// The maximum number of allocations of each operation.
const ALLOCATIONS: [(MeasuredOperation, u64); 9] = [
    (MeasuredOperation::Call(Exchange::Get), 1),
    (MeasuredOperation::Call(Exchange::MaskedGet), 6),
    (MeasuredOperation::Call(Exchange::List), 2),
    (MeasuredOperation::Call(Exchange::MaskedList), 3),
    (MeasuredOperation::Call(Exchange::Event), 0),
    (MeasuredOperation::Step(Step::Publish), 24),
    (MeasuredOperation::Step(Step::Take), 0),
    (MeasuredOperation::Step(Step::Project), 0),
    (MeasuredOperation::Step(Step::HpackDecode), 0),
];

/// The expected instructions of one call of these functions, in thousands.
const INSTRUCTIONS: [(&str, f64); 11] = [
    ("::get_counted", 52.6),
    ("::masked_get_counted", 93.6),
    ("::list_counted", 218.0),
    ("::masked_list_counted", 130.7),
    ("::event_counted", 13.9),
    ("::publish_counted", 139.0),
    // Parts of a publication.
    ("::View::event", 1.11),
    ("::Log<T>::append", 1.71),
    ("::take_counted", 4.29),
    ("::project_counted", 43.1),
    ("::decode_counted", 31.9),
];

/// The relative deviation that is allowed. New versions of the compiler and of libraries change the numbers
/// by a few percent.
const TOLERANCE: f64 = 0.15;

/// An environment variable that is set during the run under callgrind.
const COUNTED: &str = "PODS_API_COSTS_COUNTED";
const REPETITIONS: u64 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MeasuredOperation {
    Call(Exchange),
    Step(Step),
}

struct Fixture {
    client: Client,
    node: Node,
}

impl Fixture {
    fn new() -> Self {
        Self { client: Client::new(), node: Node::new() }
    }

    /// Runs an operation. Returns the number of its allocations.
    fn run(&mut self, operation: MeasuredOperation) -> u64 {
        match operation {
            MeasuredOperation::Call(exchange) => self.client.run(exchange),
            MeasuredOperation::Step(step) => self.node.run(step),
        }
    }
}

#[test]
fn operations_do_not_allocate_more_than_expected() {
    let mut fixture = Fixture::new();
    let mut misses = Vec::new();
    for (operation, budget) in ALLOCATIONS {
        // The first runs also allocate buffers that later runs use again.
        for _ in 0..50 {
            fixture.run(operation);
        }
        // Use the median, because a buffer grows now and then.
        let mut costs: Vec<u64> = (0..51).map(|_| fixture.run(operation)).collect();
        costs.sort_unstable();
        eprintln!("{operation:?}: {} allocations, budget {budget}", costs[25]);
        if costs[25] > budget {
            misses.push(format!("{operation:?}: {}, budget {budget}", costs[25]));
        }
    }
    assert!(misses.is_empty(), "allocations: {misses:#?}");
}

#[test]
fn operations_need_as_many_instructions_as_expected() {
    if std::env::var_os(COUNTED).is_some() {
        let mut fixture = Fixture::new();
        for (operation, _) in ALLOCATIONS {
            for _ in 0..REPETITIONS {
                fixture.run(operation);
            }
        }
        return;
    }
    if !can_run(&[Need::Program("valgrind")]) {
        return;
    }
    let profile = callgrind::profile("operations_need_as_many_instructions_as_expected", COUNTED);
    let mut misses = Vec::new();
    for (function, budget) in INSTRUCTIONS {
        let thousands = profile.instructions_per_call(function) / 1000.0;
        eprintln!("{function}: {thousands:.2} thousand instructions, expected {budget}");
        // If an operation needs fewer instructions, the expected number must be lowered.
        if (thousands / budget - 1.0).abs() > TOLERANCE {
            misses.push(format!("{function}: {thousands:.2}, expected {budget}"));
        }
    }
    assert!(misses.is_empty(), "thousands of instructions per call: {misses:#?}");
}
