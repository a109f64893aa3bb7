//! A seeded model of a node that reuses its few PIDs and inodes at once, and loses events.

use std::cell::Cell;

use pods_api_core::cgroup::path::{CgroupRoot, PodPath};
use pods_api_core::pod::Pid;

use super::*;
use crate::kernel::cgroups::CgroupTable;

const KEEP: Duration = Duration::from_secs(60);

#[derive(Default)]
struct ModelNode {
    /// The number of a container is its ID, and a third of it that of its pod.
    containers: Vec<ModelContainer>,
    table: CgroupTable,
    last_cgroup: u64,
    reads: Cell<usize>,
}

#[derive(Default)]
struct ModelContainer {
    cgroups: Vec<u64>,
    /// Stays after the end of the process.
    process: Option<FirstProcess>,
    is_running: bool,
    is_removed: bool,
}

fn uid(number: usize) -> String {
    format!("{:032x}", number / 3)
}

impl ModelNode {
    /// Takes a container one step through its life.
    fn advance(&mut self, number: usize, adds_cgroup: bool) {
        self.containers.resize_with(self.containers.len().max(number + 1), ModelContainer::default);
        let is_free = |pid: &i32| self.running().all(|process| process.pid.as_raw() != *pid);
        let pid = (1..i32::MAX).find(is_free).unwrap();
        let container = &mut self.containers[number];
        if !container.is_removed && (container.cgroups.is_empty() || adds_cgroup) {
            self.last_cgroup += 1;
            container.cgroups.push(self.last_cgroup);
        } else if container.process.is_none() {
            let namespaces = [1000, 2000, 3000].map(|kind| kind + pid as u64);
            container.process =
                Some(FirstProcess { pid: Pid::new(pid).unwrap(), started: number as u64, namespaces });
            container.is_running = true;
        } else if !std::mem::take(&mut container.is_running) {
            container.is_removed = true;
        }
    }

    /// Updates the table for one container, as its events or a scan do.
    fn report(&mut self, number: usize, now: Instant) {
        let container = &self.containers[number];
        for (index, id) in container.cgroups.iter().map(|id| CgroupId(*id)).enumerate() {
            if container.is_removed {
                self.table.release(id, now);
                continue;
            }
            let path = format!("/kubepods/pod{}/{number}{}", uid(number), "/nested".repeat(index));
            self.table.insert(id, PodCgroup::of(&path, &CgroupRoot::default()).unwrap());
            self.table.edit(id, |cgroup| cgroup.is_populated = container.is_running);
        }
    }

    fn running(&self) -> impl Iterator<Item = FirstProcess> {
        self.containers.iter().filter_map(|container| container.process.filter(|_| container.is_running))
    }

    fn update(
        &self,
        tracker: &mut ContainerTracker,
        pods: impl Iterator<Item = usize>,
        now: Instant,
    ) -> Vec<ContainerChange> {
        let tables =
            KernelTables { cgroups: self.table.cgroups().clone(), is_v2: true, ..Default::default() };
        tracker.update(
            &tables,
            &Snapshot::default(),
            &pods.map(|number| uid(number).into()).collect(),
            self,
            now,
        )
    }
}

impl ContainerSource for ModelNode {
    fn pod_of(&self, cgroup: &PodCgroup, _: &Snapshot) -> Option<PodUid> {
        self.reads.update(|reads| reads + 1);
        PodPath::parse(&cgroup.path, &CgroupRoot::default())?.uid.usual_uid()
    }

    fn find_process(&self, cgroups: &[&PodCgroup]) -> Option<FirstProcess> {
        let container = &self.containers[cgroups[0].container.as_ref()?.as_str().parse::<usize>().unwrap()];
        container.process.filter(|_| container.is_running)
    }

    fn read_again(&self, process: &FirstProcess) -> Option<FirstProcess> {
        self.running().find(|other| (other.pid, other.started) == (process.pid, process.started))
    }

    fn has_stayed(&self, process: &FirstProcess) -> bool {
        self.running().any(|other| other == *process)
    }

    fn is_privileged(&self, _: &FirstProcess) -> bool {
        false
    }
}

fn keys(container: &Container) -> Option<(i32, [u64; 3])> {
    Some((container.pid, [container.mount_namespace, container.network_namespace, container.pid_namespace]))
        .filter(|keys| *keys != (0, [0; 3]))
}

#[test]
fn no_event_is_wrong_and_a_scan_completes_the_containers() {
    for seed in 0..100 {
        let mut random = fastrand::Rng::with_seed(seed);
        let (mut node, mut tracker, mut now) =
            (ModelNode::default(), ContainerTracker::default(), Instant::now());
        let mut client = BTreeMap::new();
        for step in 0..300 {
            now += Duration::from_millis(random.u64(..1000));
            let number = step / 6 + random.usize(..6);
            node.advance(number, random.u8(..5) == 0);
            node.table.expire(now, KEEP);
            // After lost events, the server scans the cgroups and reads all pods from the runtime.
            let scanned = 0..if random.u8(..20) == 0 { node.containers.len() } else { 0 };
            let reported = (random.u8(..4) > 0).then_some(number);
            scanned.clone().chain(reported).for_each(|number| node.report(number, now));
            if random.u8(..50) == 0 {
                (tracker, client) = Default::default();
            }
            let true_keys = |it: &ModelContainer| {
                it.process.filter(|_| it.is_running).map(|it| (it.pid.as_raw(), it.namespaces))
            };
            for (id, event) in node.update(&mut tracker, scanned.clone(), now) {
                let number: usize = id.as_str().parse().unwrap();
                let (Some(event), truth) = (event, &node.containers[number]) else { continue };
                let container = event.container.clone().unwrap();
                assert_eq!(
                    (&container.pod_uid, keys(&container)),
                    (&uid(number), true_keys(truth)),
                    "seed {seed}"
                );
                assert!(
                    !container.cgroup_ids.is_empty() && truth.cgroups.starts_with(&container.cgroup_ids),
                    "seed {seed}"
                );
                client.insert(number, Some(container).filter(|_| event.r#type() == Type::Updated));
            }
            for (number, truth) in scanned.zip(&node.containers) {
                let known = client.get(&number).and_then(Option::as_ref).map(|it| (&it.cgroup_ids, keys(it)));
                let exists = !truth.cgroups.is_empty() && !truth.is_removed;
                assert_eq!(
                    known,
                    exists.then(|| (&truth.cgroups, true_keys(truth))),
                    "seed {seed}, container {number}"
                );
            }
            assert_eq!(tracker.containers.len(), node.table.cgroups().container_count(), "seed {seed}");
        }
    }
}

#[test]
fn work_for_a_change_does_not_depend_on_the_number_of_containers() {
    let [few, many] = [30, 300].map(|count| {
        let (mut node, mut tracker, now) =
            (ModelNode::default(), ContainerTracker::default(), Instant::now());
        for number in 0..count {
            node.advance(number, true);
            node.report(number, now);
            assert_eq!(node.update(&mut tracker, [number].into_iter(), now).len(), 1);
        }
        node.reads.get()
    });
    assert_eq!(many, 10 * few);
}

#[test]
fn namespace_that_a_process_has_left_stops_naming_its_container() {
    let (mut node, mut tracker, start) = (ModelNode::default(), ContainerTracker::default(), Instant::now());
    (0..2).for_each(|_| node.advance(0, false));
    node.report(0, start);
    assert_eq!(node.update(&mut tracker, std::iter::empty(), start).len(), 1);
    let mut wait = |node: &ModelNode| {
        let due = tracker.next_due().unwrap();
        let changes = node.update(&mut tracker, std::iter::empty(), due).into_iter();
        changes
            .map(|(_, event)| event.unwrap().container.as_ref().unwrap().mount_namespace)
            .collect::<Vec<_>>()
    };
    assert_eq!([wait(&node), wait(&node)], [[0; 0]; 2]);
    node.containers[0].process.as_mut().unwrap().namespaces[0] = 77;
    assert_eq!(wait(&node), [77]);
}
