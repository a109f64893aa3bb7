//! Limits the work that a worker does for one caller before it serves other callers.
//!
//! A caller can have hundreds of connections, and a thousand calls on each. In each round, the worker serves
//! a caller until the caller's budget is spent, and continues in the next round. So a connection waits until
//! each other caller has spent at most one budget.
//!
//! The unit is one byte of a response. Copying a whole budget into a socket takes about 60 µs. Other work
//! costs as many units as the worker could send bytes in the same time.

/// Identifies the caller of a connection: a pod, a program of root on the host, or another user. All
/// connections of a caller share a budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallerId(pub usize);

/// What a worker can still do for a caller in this round.
#[derive(Debug)]
pub struct WorkBudget {
    left: usize,
}

impl WorkBudget {
    /// The budget of a caller for one round.
    pub const ROUND: usize = 256 * 1024;

    /// Uses a part of the budget. The last piece of work can cost more than what is left.
    pub fn spend(&mut self, cost: usize) {
        self.left = self.left.saturating_sub(cost);
    }

    /// The rest of the budget, in bytes.
    #[must_use]
    pub fn left(&self) -> usize {
        self.left
    }

    /// Whether the remaining work must wait for the next round.
    #[must_use]
    pub fn is_spent(&self) -> bool {
        self.left == 0
    }
}

impl Default for WorkBudget {
    fn default() -> Self {
        Self { left: Self::ROUND }
    }
}
