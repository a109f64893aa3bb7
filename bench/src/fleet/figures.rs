//! Computes the tables of `fleet` from the measured loads.

use std::ops::{Add, Mul, Sub};

use pods_bench::units::Unit;

use crate::report::Figures;

/// The shortest time after which pods-api repeats an access review.
const REVIEW_INTERVAL_SECONDS: f64 = 240.0;

/// How often pods-api checks the connection of an agent in pass-through.
const HEALTH_INTERVAL_SECONDS: f64 = 90.0;
const AGENTS_PER_NODE: f64 = 3.0;

const CPU: &str = "CPU";
const SENT: &str = "sent a second";

/// What the API server spends in a second, or for one request.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct ApiServerLoad {
    pub(super) cpu_seconds: f64,
    pub(super) sent_bytes: f64,
}

/// The measurements of one round. Each load includes that of the changes themselves.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FleetRound {
    pub(super) without_watches: ApiServerLoad,
    /// The agents that watch the pods of their own node, at the API server.
    pub(super) without_fluentd: ApiServerLoad,
    pub(super) not_moved: ApiServerLoad,
    pub(super) moved: ApiServerLoad,
    /// The moved agents, if they may also read logs.
    pub(super) pass_through: ApiServerLoad,
    /// The cost of one health check.
    pub(super) health_check: ApiServerLoad,
    /// The cost of one access review.
    pub(super) review: ApiServerLoad,
    /// The number of access reviews that the agents of one node repeat.
    pub(super) reviews_per_node: f64,
}

/// Returns the tables of the measured loads, and of the access reviews.
pub(super) fn tables(rounds: &[FleetRound], nodes: u16) -> Vec<Figures> {
    let [mut measured, mut reviews] = ["Load of the API server", "Access reviews"].map(Figures::new);
    let nodes = f64::from(nodes);
    for round in rounds {
        let without_fluentd = round.without_fluentd - round.without_watches;
        let not_moved = round.not_moved - round.without_watches;
        // A run is too short to contain a repeated review.
        let repeated_reviews = round.review * (round.reviews_per_node * nodes / REVIEW_INTERVAL_SECONDS);
        let moved = round.moved - round.without_watches + repeated_reviews;
        // In pass-through, the watch of pods needs a health check instead of a review.
        let checks = round.health_check * (1.0 / HEALTH_INTERVAL_SECONDS)
            - round.review * (1.0 / REVIEW_INTERVAL_SECONDS);
        let pass_through = round.pass_through - round.without_watches
            + repeated_reviews
            + checks * (AGENTS_PER_NODE * nodes);
        for (row, load) in [
            ("changes without watches", round.without_watches),
            ("agents, not moved", not_moved),
            ("agents, not moved, without Fluentd", without_fluentd),
            ("agents, moved", moved),
            ("agents, in pass-through", pass_through),
        ] {
            measured.add(row, CPU, Unit::Percent, load.cpu_seconds * 1e2);
            measured.add(row, SENT, Unit::Bytes, load.sent_bytes);
        }
        for (row, other) in
            [("moved over not moved", not_moved), ("moved over not moved without Fluentd", without_fluentd)]
        {
            measured.add(row, CPU, Unit::Factor, moved.cpu_seconds / other.cpu_seconds);
            measured.add(row, SENT, Unit::Factor, moved.sent_bytes / other.sent_bytes);
        }

        let row = "access review";
        reviews.add(row, "CPU for one", Unit::Micros, round.review.cpu_seconds * 1e6);
        reviews.add(row, "sent for one", Unit::Bytes, round.review.sent_bytes);
        reviews.add(row, "number for each node", Unit::Count, round.reviews_per_node);
    }
    vec![measured, reviews]
}

impl Add for ApiServerLoad {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            cpu_seconds: self.cpu_seconds + other.cpu_seconds,
            sent_bytes: self.sent_bytes + other.sent_bytes,
        }
    }
}

impl Sub for ApiServerLoad {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self {
            cpu_seconds: self.cpu_seconds - other.cpu_seconds,
            sent_bytes: self.sent_bytes - other.sent_bytes,
        }
    }
}

impl Mul<f64> for ApiServerLoad {
    type Output = Self;

    fn mul(self, factor: f64) -> Self {
        Self { cpu_seconds: self.cpu_seconds * factor, sent_bytes: self.sent_bytes * factor }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_of_moved_agents_includes_their_reviews() {
        let load = |sent_bytes| ApiServerLoad { cpu_seconds: 0.0, sent_bytes };
        let round = FleetRound {
            without_watches: load(1_000.0),
            without_fluentd: load(1_020.0),
            not_moved: load(1_520.0),
            moved: load(1_010.0),
            // Three bytes a second for all nodes.
            review: load(REVIEW_INTERVAL_SECONDS / 100.0),
            reviews_per_node: 6.0,
            ..FleetRound::default()
        };
        let tables = tables(&[round], 50);
        let sent = |table: usize, row: &str| {
            let cell = tables[table].cells.iter().find(|cell| cell.row == row && cell.column == SENT);
            (cell.unwrap().values[0] * 1e3).round() / 1e3
        };
        assert_eq!(sent(0, "moved over not moved"), 13.0 / 520.0);
        assert_eq!(sent(0, "moved over not moved without Fluentd"), 13.0 / 20.0);
    }
}
