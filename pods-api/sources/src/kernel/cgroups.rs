//! The cgroups of pods, by ID and by container.
//!
//! The `kernel` thread changes its own table and publishes clones of it. The maps are persistent data
//! structures: a clone shares their memory, and readers never wait. Cgroups that containers create below
//! their own have a separate limit, and each pod has a share of both limits. So a container cannot displace
//! the cgroups of others. Removed cgroups have limits of their own, so they never displace one that exists.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use pods_api_core::cgroup::path::{CgroupRoot, PodPath, UidText};
use pods_api_core::pod::{CgroupId, ContainerId};
use pods_api_core::sizing::supported_node;

/// The maximum number of cgroups that the runtime created for pods and containers. Above the limit, new ones
/// are ignored.
const MAX_OWN: usize = 3 * supported_node::CGROUPS;
/// The maximum number of cgroups that containers created below their own. Above the limit, new ones are
/// ignored.
const MAX_NESTED: usize = 16 * MAX_OF_POD;
/// One pod's share of each of these two limits. It can keep as many removed cgroups, and then drops its
/// oldest.
const MAX_OF_POD: usize = 1_024;
/// The maximum number of removed cgroups in the table. Above the limit, the oldest is dropped.
const MAX_RELEASED: usize = 2 * supported_node::CGROUPS;

/// The cgroup below that of a container in which crun runs the processes.
const CRUN_CGROUP: &str = "/container";

/// A cgroup of a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PodCgroup {
    /// Its path in the hierarchy.
    pub(super) path: Arc<str>,
    /// The pod's UID as it is written in the path.
    pod: Arc<str>,
    /// The container or sandbox that it belongs to. `None` for the pod's own cgroup.
    pub(super) container: Option<ContainerId>,
    /// Whether this cgroup is below that of the container.
    pub(super) is_nested: bool,
    /// Whether the runtime has created this cgroup, as far as its path shows. Only these are in the kernel's
    /// map.
    pub(super) is_of_runtime: bool,
    pub(super) is_populated: bool,
    /// Whether another user than the node's can have created the cgroup of the pod. The first reader that
    /// needs this sets it.
    pub(super) is_forgeable: OnceLock<bool>,
    /// When it was removed. `None` while it exists.
    pub(super) released: Option<Instant>,
}

impl PodCgroup {
    /// Creates an entry for a cgroup. `None` if the path names no pod.
    pub(super) fn of(path: &str, root: &CgroupRoot) -> Option<Self> {
        let pod = PodPath::parse(path, root)?;
        let (UidText::Verbatim(uid) | UidText::Escaped(uid)) = pod.uid;
        // A nested cgroup is below that of a container. Usually the container has created it, and not the
        // runtime. The exception is crun, which runs the processes in such a cgroup.
        let is_nested = pod.depth > 0;
        let is_of_crun = pod.depth == 1 && path.ends_with(CRUN_CGROUP);
        Some(Self {
            pod: uid.into(),
            path: path.into(),
            container: pod.container.map(ContainerId::from),
            is_nested,
            is_of_runtime: !is_nested || is_of_crun,
            is_populated: false,
            is_forgeable: OnceLock::new(),
            released: None,
        })
    }

    /// The share that this cgroup counts for.
    fn share(&self) -> (Arc<str>, bool) {
        (self.pod.clone(), self.is_of_runtime)
    }

    /// Returns the container if this is the cgroup that the runtime created for it.
    pub(super) fn own_container(&self) -> Option<&ContainerId> {
        if self.is_nested { None } else { self.container.as_ref() }
    }
}

/// A cgroup whose entry differs between two moments. An entry is `None` if the cgroup had none.
pub(super) struct CgroupChange<'a> {
    pub(super) id: CgroupId,
    pub(super) old: Option<&'a PodCgroup>,
    pub(super) new: Option<&'a PodCgroup>,
}

/// The cgroups of pods at one moment, for readers.
#[derive(Debug, Clone, Default)]
pub struct PodCgroups {
    by_id: OrdMap<CgroupId, Arc<PodCgroup>>,
    /// The cgroups that the runtime created for containers and sandboxes.
    by_container: OrdSet<(ContainerId, CgroupId)>,
}

impl PodCgroups {
    pub(super) fn get(&self, id: CgroupId) -> Option<&Arc<PodCgroup>> {
        self.by_id.get(&id)
    }

    /// Returns the cgroups of containers and sandboxes whose ID begins with `prefix`, sorted by ID.
    pub(super) fn by_container_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a Arc<PodCgroup>> {
        self.by_container
            .range((ContainerId::from(prefix), CgroupId(0))..)
            .take_while(move |(container, _)| container.as_str().starts_with(prefix))
            .filter_map(|(_, id)| self.by_id.get(id))
    }

    /// The number of cgroups. Includes removed ones that are still kept.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn newest(&self) -> Option<CgroupId> {
        self.by_id.get_max().map(|(id, _)| *id)
    }

    /// The number of cgroups that the runtime created for containers and sandboxes.
    pub fn container_count(&self) -> usize {
        self.by_container.len()
    }

    /// Returns each cgroup that differs in `newer`, with its old and its new entry. Skips the memory that
    /// both share.
    pub(super) fn changes<'a>(&'a self, newer: &'a Self) -> impl Iterator<Item = CgroupChange<'a>> {
        self.by_id.diff(&newer.by_id).map(|change| match change {
            DiffItem::Add(id, new) => CgroupChange { id: *id, old: None, new: Some(new) },
            DiffItem::Update { old: (_, old), new: (id, new) } => {
                CgroupChange { id: *id, old: Some(old), new: Some(new) }
            }
            DiffItem::Remove(id, old) => CgroupChange { id: *id, old: Some(old), new: None },
        })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (CgroupId, &Arc<PodCgroup>)> {
        self.by_id.iter().map(|(id, cgroup)| (*id, cgroup))
    }
}

/// The table of the `kernel` thread.
#[derive(Debug, Default)]
pub(super) struct CgroupTable {
    cgroups: PodCgroups,
    /// The number of existing cgroups without and with `is_of_runtime`.
    existing: [usize; 2],
    shares: HashMap<(Arc<str>, bool), TableShare>,
    /// The removed cgroups by the time of their removal.
    released: BTreeSet<(Instant, CgroupId)>,
}

/// The cgroups of one pod that count for one of the two limits.
#[derive(Debug, Default)]
struct TableShare {
    existing: usize,
    released: BTreeSet<(Instant, CgroupId)>,
}

impl CgroupTable {
    pub(super) fn cgroups(&self) -> &PodCgroups {
        &self.cgroups
    }

    /// Whether new cgroups can be ignored although their pod is within its share.
    pub(super) fn is_full(&self) -> bool {
        !self.has_room(true) || !self.has_room(false)
    }

    fn has_room(&self, is_of_runtime: bool) -> bool {
        let limit = if is_of_runtime { MAX_OWN } else { MAX_NESTED };
        self.existing[usize::from(is_of_runtime)] < limit
    }

    pub(super) fn get(&self, id: CgroupId) -> Option<&Arc<PodCgroup>> {
        self.cgroups.get(id)
    }

    /// Adds a cgroup to the table. Returns `false` if it is known already, or if there is no room for it.
    ///
    /// The cgroups that the runtime creates and those that containers create have separate limits. Each pod
    /// has a share of both limits, so that it cannot displace the cgroups of others.
    pub(super) fn insert(&mut self, id: CgroupId, cgroup: PodCgroup) -> bool {
        if let Some(known) = self.cgroups.by_id.get(&id) {
            if known.path == cgroup.path && known.released.is_none() {
                return false;
            }
            // The ID has an old entry, of a removed cgroup or with another path. Replace it.
            self.remove(id);
        }

        let is_share_full =
            self.shares.get(&cgroup.share()).is_some_and(|share| share.existing == MAX_OF_POD);
        if is_share_full || !self.has_room(cgroup.is_of_runtime) {
            return false;
        }

        self.shares.entry(cgroup.share()).or_default().existing += 1;
        self.existing[usize::from(cgroup.is_of_runtime)] += 1;
        if let Some(container) = cgroup.own_container() {
            self.cgroups.by_container.insert((container.clone(), id));
        }
        self.cgroups.by_id.insert(id, Arc::new(cgroup));
        true
    }

    /// Changes the entry of a cgroup, if there is one.
    pub(super) fn edit(&mut self, id: CgroupId, edit: impl FnOnce(&mut PodCgroup)) {
        if let Some(cgroup) = self.cgroups.by_id.get_mut(&id) {
            edit(Arc::make_mut(cgroup));
        }
    }

    /// Records that the kernel has removed (released) a cgroup. Its entry stays in the table for a while,
    /// with the time of the removal.
    ///
    /// Returns the entry as it was before this call. Returns `None` if the cgroup is unknown, or if its
    /// removal has been recorded already.
    pub(super) fn release(&mut self, id: CgroupId, now: Instant) -> Option<Arc<PodCgroup>> {
        let before = self.get(id).filter(|cgroup| cgroup.released.is_none())?.clone();

        // The entries of removed cgroups are limited, in the pod's share of the table and in the whole table.
        // At either limit, drop the oldest such entry to make room.
        let released_of_pod = &self.shares.get(&before.share())?.released;
        if released_of_pod.len() == MAX_OF_POD
            && let Some(&(_, oldest)) = released_of_pod.first()
        {
            self.remove(oldest);
        } else if self.released.len() == MAX_RELEASED {
            self.remove_oldest();
        }

        // Count the cgroup as removed, in its share and in the table.
        let share = self.shares.get_mut(&before.share())?;
        share.existing -= 1;
        share.released.insert((now, id));
        self.existing[usize::from(before.is_of_runtime)] -= 1;
        self.released.insert((now, id));

        self.edit(id, |cgroup| {
            cgroup.released = Some(now);
            cgroup.is_populated = false;
        });
        Some(before)
    }

    /// Drops the entries of cgroups that were removed at least `keep` ago. Returns whether there were any.
    pub(super) fn expire(&mut self, now: Instant, keep: Duration) -> bool {
        let before = self.released.len();
        while self.released.first().is_some_and(|(at, _)| now.duration_since(*at) >= keep) {
            self.remove_oldest();
        }
        self.released.len() < before
    }

    /// When the oldest released cgroup was removed.
    pub(super) fn oldest_release(&self) -> Option<Instant> {
        self.released.first().map(|(at, _)| *at)
    }

    /// Drops the entry of the cgroup that was removed first.
    fn remove_oldest(&mut self) {
        if let Some((_, id)) = self.released.pop_first() {
            self.remove(id);
        }
    }

    /// Drops the entry of an existing or a removed cgroup, and takes it out of the counts and the indexes.
    fn remove(&mut self, id: CgroupId) {
        let Some(cgroup) = self.cgroups.by_id.remove(&id) else { return };
        let Some(share) = self.shares.get_mut(&cgroup.share()) else { return };

        if let Some(at) = cgroup.released {
            share.released.remove(&(at, id));
            self.released.remove(&(at, id));
        } else {
            share.existing -= 1;
            self.existing[usize::from(cgroup.is_of_runtime)] -= 1;
        }

        if share.existing == 0 && share.released.is_empty() {
            self.shares.remove(&cgroup.share());
        }
        if let Some(container) = cgroup.own_container() {
            self.cgroups.by_container.remove(&(container.clone(), id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn insert(table: &mut CgroupTable, id: u64, path: &str) -> bool {
        table.insert(CgroupId(id), PodCgroup::of(path, &CgroupRoot::default()).unwrap())
    }

    fn containers(table: &CgroupTable, prefix: &str) -> Vec<String> {
        let found = table.cgroups().by_container_prefix(prefix);
        found.map(|cgroup| cgroup.own_container().unwrap().to_string()).collect()
    }

    #[test]
    fn containers_are_found_by_prefix_and_their_children_are_not_containers() {
        let mut table = CgroupTable::default();
        for (id, name) in [(2, ""), (3, "/ab1"), (4, "/ab2"), (5, "/b"), (6, "/ab1/init"), (7, "/init.scope")]
        {
            assert!(insert(&mut table, id, &format!("/kubepods/podx{name}")));
        }
        assert!(!insert(&mut table, 3, "/kubepods/podx/ab1"), "known already");
        assert_eq!(containers(&table, "ab"), ["ab1", "ab2"]);
        assert_eq!(containers(&table, "ab1"), ["ab1"]);
        assert_eq!(containers(&table, ""), ["ab1", "ab2", "b"]);
        assert!(containers(&table, "c").is_empty());
        let nested = table.cgroups().get(CgroupId(6)).unwrap();
        assert_eq!((nested.container.as_ref().unwrap().as_str(), nested.own_container()), ("ab1", None));
        assert!(PodCgroup::of("/system.slice", &CgroupRoot::default()).is_none());
    }

    #[test]
    fn removed_cgroups_are_kept_for_a_while() {
        let (start, keep) = (Instant::now(), Duration::from_secs(60));
        let mut table = CgroupTable::default();
        insert(&mut table, 2, "/kubepods/podx/a");
        insert(&mut table, 3, "/kubepods/podx/b");
        assert!(table.release(CgroupId(2), start).is_some());
        assert!(table.release(CgroupId(2), start).is_none(), "reported twice");
        table.release(CgroupId(3), start + Duration::from_secs(30));
        assert!(!table.expire(start + Duration::from_secs(59), keep));
        assert_eq!(containers(&table, ""), ["a", "b"]);
        assert!(table.expire(start + keep, keep));
        assert_eq!(containers(&table, ""), ["b"]);
        assert_eq!(table.oldest_release(), Some(start + Duration::from_secs(30)));
    }

    #[test]
    fn container_with_many_cgroups_does_not_displace_others() {
        let (mut table, now) = (CgroupTable::default(), Instant::now());
        insert(&mut table, 1 << 32, "/kubepods/pody/ended");
        table.release(CgroupId(1 << 32), now);
        for id in 0..=MAX_NESTED as u64 {
            let has_room = insert(&mut table, id, &format!("/kubepods/podx/a/{id}"));
            assert_eq!(has_room, id < MAX_OF_POD as u64);
        }
        for (id, path) in (1 << 33..).zip(["pody/b", "pody/b/below", "podx/c", "podx/c/container"]) {
            assert!(insert(&mut table, id, &format!("/kubepods/{path}")), "{path}");
        }
        assert_eq!(containers(&table, ""), ["b", "c", "ended"]);
    }

    #[test]
    fn removed_cgroups_of_a_pod_displace_only_its_older_removed_ones() {
        let (mut table, now) = (CgroupTable::default(), Instant::now());
        insert(&mut table, 1 << 32, "/kubepods/pody/a/ended");
        table.release(CgroupId(1 << 32), now);
        insert(&mut table, 1 << 33, "/kubepods/podx/a/lasting");
        for id in 0..=MAX_RELEASED as u64 {
            assert!(insert(&mut table, id, "/kubepods/podx/a/task"));
            table.release(CgroupId(id), now + Duration::from_secs(1));
        }
        let is_known = [1 << 32, 1 << 33, MAX_RELEASED as u64, 0].map(|id| table.get(CgroupId(id)).is_some());
        assert_eq!((is_known, table.cgroups().len()), ([true, true, true, false], 2 + MAX_OF_POD));
        table.release(CgroupId(1 << 33), now);
        table.expire(now + Duration::from_secs(1), Duration::ZERO);
        assert!(table.shares.is_empty() && table.existing == [0, 0]);
    }

    #[test]
    fn many_pods_fill_the_table() {
        let mut table = CgroupTable::default();
        for id in 0..=MAX_NESTED as u64 {
            assert_eq!(table.is_full(), id == MAX_NESTED as u64);
            assert_eq!(!table.is_full(), insert(&mut table, id, &format!("/kubepods/pod{id}/a/below")));
        }
        assert!(insert(&mut table, 1 << 32, "/kubepods/pody/b"));
    }

    #[test]
    fn number_of_removed_cgroups_is_limited() {
        let start = Instant::now();
        let mut table = CgroupTable::default();
        for id in 0..=MAX_RELEASED as u64 {
            insert(&mut table, id, &format!("/kubepods/pod{id}/a"));
            table.release(CgroupId(id), start);
        }
        assert_eq!((table.cgroups().len(), table.released.len()), (MAX_RELEASED, MAX_RELEASED));
        assert!(table.cgroups().get(CgroupId(0)).is_none());
    }
}
