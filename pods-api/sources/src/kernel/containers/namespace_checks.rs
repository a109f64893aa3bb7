//! Chooses the containers whose namespaces are read again. No event shows that a process has left a
//! namespace, and the kernel then gives its inode to the next one. No I/O and no clock.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::time::{Duration, Instant};

use pods_api_core::pod::ContainerId;

/// Each round checks the new and the privileged containers, and a part of the others.
pub(super) const ROUND: Duration = Duration::from_secs(2);
/// The size of that part, unless a container would then wait for more than [`MAX_ROUNDS`].
const ORDINARY_PER_ROUND: usize = 32;
pub(super) const MAX_ROUNDS: usize = 15;

/// The running containers.
#[derive(Default)]
pub(super) struct NamespaceChecks {
    new: BTreeSet<ContainerId>,
    privileged: BTreeSet<ContainerId>,
    ordinary: BTreeSet<ContainerId>,
    /// The ordinary container that was checked last.
    position: Option<ContainerId>,
    next_round: Option<Instant>,
}

impl NamespaceChecks {
    /// Adds a running container as a new one, unless it is known. Removes a container that does not run.
    pub(super) fn set(&mut self, id: &ContainerId, is_running: bool, now: Instant) {
        if !is_running {
            for containers in [&mut self.new, &mut self.privileged, &mut self.ordinary] {
                containers.remove(id);
            }
        } else if !self.privileged.contains(id) && !self.ordinary.contains(id) {
            self.new.insert(id.clone());
            self.next_round.get_or_insert(now + ROUND);
        }
    }

    pub(super) fn next_round(&self) -> Option<Instant> {
        self.next_round
    }

    /// Returns the containers whose namespaces must be read again now. The checks run in rounds, so the
    /// result is empty until the next round is due.
    ///
    /// A privileged process can change its namespaces, so each round has all privileged containers. It also
    /// has the containers that are new since the last round, and a part of the ordinary ones, which take
    /// turns.
    pub(super) fn take_due(
        &mut self,
        now: Instant,
        is_privileged: impl Fn(&ContainerId) -> bool,
    ) -> Vec<ContainerId> {
        let is_round_due = self.next_round.is_some_and(|at| at <= now);
        if !is_round_due {
            return Vec::new();
        }

        let mut due = self.next_ordinary();
        due.extend(self.privileged.iter().chain(&self.new).cloned());

        // After its first round, a container is no longer new.
        for id in std::mem::take(&mut self.new) {
            if is_privileged(&id) {
                self.privileged.insert(id);
            } else {
                self.ordinary.insert(id);
            }
        }

        // Without containers, the rounds stop until one is added.
        self.next_round = if due.is_empty() { None } else { Some(now + ROUND) };
        due
    }

    /// Returns the ordinary containers of this round. Continues after those of the last round, and wraps
    /// around.
    fn next_ordinary(&mut self) -> Vec<ContainerId> {
        let total = self.ordinary.len();
        let count = ORDINARY_PER_ROUND.max(total.div_ceil(MAX_ROUNDS)).min(total);
        let after = self.position.take().map_or(Bound::Unbounded, Bound::Excluded);
        let rest = self.ordinary.range((after, Bound::Unbounded));
        let next: Vec<_> = rest.chain(&self.ordinary).take(count).cloned().collect();
        self.position = next.last().cloned();
        next
    }
}

#[cfg(test)]
mod tests {
    use pods_api_core::sizing::supported_node;

    use super::*;

    #[test]
    fn privileged_containers_are_checked_in_each_round_and_all_others_in_turn() {
        let (mut checks, start) = (NamespaceChecks::default(), Instant::now());
        let ids: BTreeSet<ContainerId> =
            (0..supported_node::CONTAINERS).map(|it| it.to_string().into()).collect();
        ids.iter().for_each(|id| checks.set(id, true, start));
        let mut round = |number: u32| checks.take_due(start + ROUND * number, |id| id.as_str() == "7");
        assert_eq!((round(0).len(), round(1).len()), (0, ids.len()));
        let rounds: Vec<_> = (2..).take(MAX_ROUNDS).map(round).collect();
        assert!(rounds.iter().all(|due| due.contains(&"7".into()) && due.len() < ids.len() / 10));
        assert_eq!(rounds.into_iter().flatten().collect::<BTreeSet<_>>(), ids);

        ids.iter().for_each(|id| checks.set(id, false, start));
        assert_eq!(
            (checks.take_due(start + ROUND * 100, |_| false), checks.next_round()),
            (Vec::new(), None)
        );
    }
}
