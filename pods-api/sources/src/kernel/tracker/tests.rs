use std::sync::Mutex;

use pods_api_core::pod::Pid;
use pods_api_core::pod::testing::{PodSketch, snapshot_of};
use pods_api_core::sizing::supported_node;

use super::*;

const C1: &str = "/kubepods/burstable/pod0123456789abcdef0123456789abcdef/c1";
const POD: &str = "0123456789abcdef0123456789abcdef";

type Hints = Arc<Mutex<Vec<RuntimeHint>>>;
type SharedContents = Arc<Mutex<MapContents>>;

/// The contents of the kernel's maps.
#[derive(Debug, Default)]
struct MapContents {
    entries: BTreeMap<u64, CgroupOwner>,
    is_full: bool,
}

/// A map in memory instead of the kernel's.
#[derive(Debug)]
struct MemoryMap(SharedContents);

impl CgroupMap for MemoryMap {
    fn put(&mut self, id: CgroupId, entry: &CgroupOwner) -> bool {
        let mut contents = self.0.lock().unwrap();
        if !contents.is_full {
            contents.entries.insert(id.0, entry.clone());
        }
        !contents.is_full
    }

    fn remove(&mut self, id: CgroupId) {
        self.0.lock().unwrap().entries.remove(&id.0);
    }

    fn sweep_processes(&mut self, _: &dyn Fn(Pid) -> bool) {}
}

struct Fixture {
    tracker: Tracker<Box<dyn FnMut(RuntimeHint)>>,
    hints: Hints,
    map: SharedContents,
    view: Arc<KernelView>,
    pods: Snapshot,
    now: Instant,
}

impl Fixture {
    fn new(pods: &[PodSketch]) -> Self {
        let (hints, map) = (Hints::default(), SharedContents::default());
        let view = KernelView::new(None).unwrap();
        let hint = {
            let hints = hints.clone();
            Box::new(move |hint| hints.lock().unwrap().push(hint)) as Box<dyn FnMut(RuntimeHint)>
        };
        let memory_map: Box<dyn CgroupMap> = Box::new(MemoryMap(map.clone()));
        let root = CgroupRoot::default();
        let mut tracker = Tracker::new(root, Duration::from_secs(60), Some(memory_map), hint, view.clone());
        let now = Instant::now();
        let pods = snapshot_of(pods);
        tracker.use_hierarchy(true, now);
        Self { tracker, hints, map, view, pods, now }
    }

    /// Applies events and publishes the tables. Returns the new hints.
    fn apply(&mut self, events: impl IntoIterator<Item = KernelEvent>) -> Vec<RuntimeHint> {
        for event in events {
            self.tracker.apply(event, self.now, &self.pods);
        }
        self.advance(Duration::ZERO)
    }

    fn advance(&mut self, time: Duration) -> Vec<RuntimeHint> {
        self.now += time;
        self.tracker.advance(self.now, &self.pods);
        std::mem::take(&mut self.hints.lock().unwrap())
    }

    /// Applies a complete scan. Returns the new hints.
    fn scan(&mut self, found: &[(u64, &str)], is_v2: bool) -> Vec<RuntimeHint> {
        let scan = scan_of(found);
        self.tracker.use_hierarchy(is_v2, self.now);
        for cgroup in self.tracker.differences(&scan) {
            self.tracker.correct(&cgroup, scan.cgroups.contains(&cgroup), self.now, &self.pods);
        }
        self.advance(Duration::ZERO)
    }

    fn entry(&self, id: u64) -> Option<CgroupOwner> {
        self.map.lock().unwrap().entries.get(&id).cloned()
    }
}

fn scan_of(found: &[(u64, &str)]) -> Scan {
    let of = |(id, path): &(u64, &str)| FoundCgroup { id: CgroupId(*id), path: (*path).to_owned() };
    Scan { cgroups: found.iter().map(of).collect(), ..Scan::default() }
}

fn created(id: u64, path: &str) -> KernelEvent {
    KernelEvent::CgroupCreated { id: CgroupId(id), path: path.to_owned() }
}

fn populated(id: u64, is_populated: bool) -> KernelEvent {
    KernelEvent::CgroupPopulated { id: CgroupId(id), is_populated }
}

fn pid(number: i32) -> Pid {
    Pid::new(number).unwrap()
}

fn ended() -> RuntimeHint {
    RuntimeHint::Ended("c1".into())
}

fn appeared() -> RuntimeHint {
    RuntimeHint::Appeared(POD.into(), "c1".into())
}

#[test]
fn start_and_end_of_a_container_cause_hints() {
    let mut fixture = Fixture::new(&[PodSketch::new(POD)]);
    assert_eq!(fixture.apply([created(2, "/kubepods/burstable/pod0123456789abcdef0123456789abcdef")]), []);
    assert_eq!(fixture.apply([created(3, C1)]), [appeared()]);
    assert_eq!(fixture.apply([created(3, C1)]), [], "reported twice");
    assert_eq!(fixture.apply([populated(3, true)]), []);
    assert_eq!(
        fixture.apply([KernelEvent::OomKilled(CgroupId(3), pid(7))]),
        [RuntimeHint::OutOfMemory("c1".into())]
    );
    assert_eq!(fixture.apply([populated(3, false), populated(3, false)]), [ended()]);
    assert_eq!(fixture.apply([KernelEvent::CgroupReleased(CgroupId(3))]), [], "its end was reported");
    // Other cgroups than those of pods are ignored.
    assert_eq!(fixture.apply([created(9, "/system.slice/sshd.service"), populated(9, true)]), []);
    assert_eq!(fixture.view.tables().cgroups.len(), 2);
}

#[test]
fn exit_counts_only_in_the_cgroups_of_its_container() {
    let mut fixture = Fixture::new(&[PodSketch::new(POD)]);
    fixture.apply([
        created(3, C1),
        created(4, &format!("{C1}/container")),
        created(5, &C1.replace("c1", "c2")),
    ]);
    for (first, cgroup, counts) in [(6, 3, true), (6, 4, true), (3, 6, true), (5, 5, false), (6, 6, false)] {
        let (first_cgroup, cgroup) = (Some(CgroupId(first)), CgroupId(cgroup));
        fixture.tracker.exit(FirstExit { container: "c1".into(), first_cgroup, cgroup, code: 7 });
        let expected = Vec::from_iter(counts.then(|| RuntimeHint::Exited("c1".into(), 7)));
        assert_eq!(fixture.advance(Duration::ZERO), expected, "{cgroup}");
    }
}

#[test]
fn exit_of_another_process_than_the_first_causes_no_hint() {
    let mut fixture = Fixture::new(&[PodSketch::new(POD)]);
    fixture.apply([created(3, C1), populated(3, true)]);
    let executed = KernelEvent::ProcessExecuted(CgroupId(3), pid(7));
    assert_eq!(fixture.apply([executed, KernelEvent::ProcessExited(CgroupId(3), pid(7))]), []);
}

#[test]
fn removal_ends_a_container_in_v1_and_after_a_lost_event() {
    let released = || KernelEvent::CgroupReleased(CgroupId(3));
    let mut fixture = Fixture::new(&[PodSketch::new(POD)]);
    fixture.apply([created(3, C1), populated(3, true)]);
    assert_eq!(fixture.apply([released(), released()]), [ended()]);
    let mut fixture = Fixture::new(&[PodSketch::new(POD)]);
    fixture.scan(&[], false);
    fixture.apply([created(3, C1)]);
    assert_eq!(fixture.apply([released()]), [ended()]);
}

#[test]
fn removed_cgroups_can_be_looked_up_for_a_while() {
    let mut fixture = Fixture::new(&[PodSketch::new(POD)]);
    fixture.apply([created(3, C1), KernelEvent::CgroupReleased(CgroupId(3))]);
    let is_findable = |fixture: &Fixture| fixture.view.tables().cgroups.by_container_prefix("c").count() == 1;
    fixture.advance(Duration::from_secs(59));
    assert!(is_findable(&fixture) && fixture.entry(3).is_none(), "the kernel's map has no removed cgroups");
    fixture.advance(Duration::from_secs(1));
    assert!(!is_findable(&fixture) && fixture.tracker.next_due().is_none());
}

#[test]
fn scan_finds_what_lost_events_would_have_reported() {
    let mut fixture = Fixture::new(&[PodSketch::new(POD)]);
    fixture.apply([created(3, C1), populated(3, true)]);
    assert_eq!(fixture.apply([KernelEvent::EventsLost(5)]), [RuntimeHint::Everything]);
    assert!(fixture.tracker.take_scan_request() && !fixture.tracker.take_scan_request());
    assert_eq!(fixture.view.report().lost_total, 5);
    let hints = fixture.scan(&[(4, &C1.replace("c1", "c2"))], true);
    assert_eq!(hints, [ended(), RuntimeHint::Appeared(POD.into(), "c2".into())]);
    let tables = fixture.view.tables();
    assert!(tables.cgroups.get(CgroupId(3)).unwrap().released.is_some());
    assert!(tables.cgroups.get(CgroupId(4)).unwrap().released.is_none());
}

#[test]
fn kernels_map_gets_the_name_when_a_source_reports_the_pod() {
    let mut fixture = Fixture::new(&[]);
    fixture.apply([created(3, C1)]);
    let nameless = CgroupOwner { pod: POD.into(), container: Some("c1".into()), name: None };
    assert_eq!(fixture.entry(3), Some(nameless.clone()));
    fixture.pods = snapshot_of(&[PodSketch::new(POD).namespace("shop").name("web")]);
    fixture.advance(FIRST_RETRY);
    let named = CgroupOwner { name: Some(("shop".into(), "web".into())), ..nameless };
    assert_eq!(fixture.entry(3), Some(named));
    assert_eq!(fixture.tracker.next_due(), None, "nothing more to wait for");
}

#[test]
fn container_of_an_unknown_pod_causes_hints_for_a_limited_time() {
    let mut fixture = Fixture::new(&[]);
    let mut hints = fixture.apply([created(3, C1)]).len();
    for _ in 0..200 {
        hints += fixture.advance(Duration::from_millis(100)).len();
    }
    assert!((5..30).contains(&hints), "{hints} hints in 20 s, of which the last 10 s have none");
    assert_eq!(fixture.view.report().unknown_total, 1);
    // The pod is found later, too.
    fixture.pods = snapshot_of(&[PodSketch::new(POD)]);
    fixture.advance(LATE_RETRY);
    assert!(fixture.entry(3).unwrap().name.is_some());
}

#[test]
fn cgroups_of_unknown_pods_are_retried_together() {
    let mut fixture = Fixture::new(&[]);
    for number in 0..50 {
        let path = format!("/kubepods/pod6b3f0a52-0000-4000-8000-{number:012}/c1");
        fixture.apply([created(100 + number, &path)]);
        fixture.advance(Duration::from_millis(37));
    }
    fixture.advance(HINT_TIME);
    fixture.advance(LATE_RETRY);
    let start = fixture.now;
    let mut rounds = 0;
    while fixture.now < start + 10 * LATE_RETRY {
        let due = fixture.tracker.next_due().expect("their names may still come");
        fixture.advance(due - fixture.now);
        rounds += 1;
    }
    assert!(rounds <= 12, "{rounds} rounds in ten intervals, for 50 cgroups");
}

#[test]
fn unusual_uid_is_recognized_when_its_pod_is_known() {
    let path = "/kubepods.slice/kubepods-podmy_pod_1.slice/crio-c1.scope";
    let mut fixture = Fixture::new(&[]);
    assert_eq!(fixture.apply([created(3, path)]), []);
    assert_eq!(fixture.entry(3), None);
    fixture.pods = snapshot_of(&[PodSketch::new("my_pod-1")]);
    fixture.advance(FIRST_RETRY);
    assert_eq!(fixture.entry(3).unwrap().pod.as_str(), "my_pod-1");
}

#[test]
fn nested_cgroup_of_a_container_has_no_entry() {
    let mut fixture = Fixture::new(&[]);
    fixture.apply([created(4, &format!("{C1}/below"))]);
    assert_eq!((fixture.entry(4), fixture.tracker.next_due()), (None, None));
}

#[test]
fn cgroup_in_which_crun_runs_a_container_has_an_entry() {
    let mut fixture = Fixture::new(&[PodSketch::new(POD)]);
    fixture.apply([created(3, C1)]);
    let inner = [created(4, &format!("{C1}/container")), created(5, &format!("{C1}/container/container"))];
    assert_eq!(fixture.apply(inner), []);
    assert!(fixture.entry(4).is_some() && fixture.entry(4) == fixture.entry(3));
    assert_eq!(fixture.entry(5), None);
}

#[test]
fn cgroups_of_v1_are_never_in_the_kernels_map() {
    let mut fixture = Fixture::new(&[PodSketch::new(POD)]);
    assert_eq!(fixture.scan(&[(3, C1)], false), [appeared()]);
    assert_eq!(fixture.entry(3), None);
    // In another hierarchy, the same ID and path are another cgroup.
    assert_eq!(fixture.scan(&[(3, C1)], true), [ended(), appeared()]);
    assert!(fixture.entry(3).is_some());
    fixture.scan(&[(3, C1)], false);
    assert_eq!(fixture.entry(3), None);
    assert!(fixture.view.tables().cgroups.get(CgroupId(3)).unwrap().released.is_none());
    // A removal in v1 does not change the kernel's map, where the ID can belong to another cgroup.
    let entry = CgroupOwner { pod: POD.into(), container: None, name: None };
    fixture.map.lock().unwrap().entries.insert(3, entry);
    fixture.apply([KernelEvent::CgroupReleased(CgroupId(3))]);
    assert!(fixture.entry(3).is_some());
}

#[test]
fn end_of_an_older_container_causes_a_hint() {
    let mut fixture = Fixture::new(&[PodSketch::new(POD)]);
    fixture.scan(&[(3, C1)], true);
    assert_eq!(fixture.apply([populated(3, false)]), [ended()]);
    let mut fixture = Fixture::new(&[PodSketch::new(POD)]);
    fixture.scan(&[(3, C1)], true);
    assert_eq!(fixture.apply([KernelEvent::CgroupReleased(CgroupId(3))]), [ended()]);
}

#[test]
fn losses_cause_at_most_one_hint_at_everything_in_a_second() {
    let mut fixture = Fixture::new(&[]);
    let lost = || [KernelEvent::EventsLost(1)];
    assert_eq!(fixture.apply(lost()), [RuntimeHint::Everything]);
    for _ in 0..9 {
        assert_eq!(fixture.advance(Duration::from_millis(100)), []);
        assert_eq!(fixture.apply(lost()), []);
    }
    assert_eq!(fixture.tracker.next_due(), Some(fixture.now + Duration::from_millis(100)));
    assert_eq!(fixture.advance(Duration::from_millis(100)), [RuntimeHint::Everything]);
    assert_eq!(fixture.tracker.next_due(), None);
    assert_eq!(fixture.advance(EVERYTHING_INTERVAL), [], "nothing was lost since");
}

#[test]
fn cgroup_gets_its_entry_when_the_map_is_no_longer_full() {
    let mut fixture = Fixture::new(&[PodSketch::new(POD)]);
    fixture.map.lock().unwrap().is_full = true;
    assert_eq!(fixture.apply([created(3, C1)]), [appeared()]);
    for _ in 0..60 {
        assert_eq!(fixture.advance(LATE_RETRY), [], "the pod is known, so hints would not help");
    }
    assert_eq!((fixture.entry(3), fixture.view.report().unknown_total), (None, 0));
    fixture.map.lock().unwrap().is_full = false;
    fixture.advance(LATE_RETRY);
    assert!(fixture.entry(3).is_some() && fixture.tracker.next_due().is_none());
}

#[test]
fn each_entry_of_the_supported_node_gets_its_name_however_late_the_pods_come() {
    let uids: Vec<_> = (0..supported_node::PODS).map(|number| format!("{number:032x}")).collect();
    let containers = (0..5).flat_map(|number| [format!("/c{number}"), format!("/c{number}/container")]);
    let below_pod: Vec<_> = [String::new()].into_iter().chain(containers).collect();
    let paths =
        uids.iter().flat_map(|uid| below_pod.iter().map(move |below| format!("/kubepods/pod{uid}{below}")));
    let mut fixture = Fixture::new(&[]);
    fixture.apply((1..).zip(paths).map(|(id, path)| created(id, &path)));
    let pass = |fixture: &mut Fixture, time| {
        fixture.advance(time);
        while fixture.tracker.next_due().is_some_and(|due| due <= fixture.now) {
            fixture.advance(Duration::ZERO);
        }
    };
    pass(&mut fixture, HINT_TIME);
    fixture.pods = snapshot_of(&uids.iter().map(|uid| PodSketch::new(uid)).collect::<Vec<_>>());
    pass(&mut fixture, LATE_RETRY);
    let named = fixture.map.lock().unwrap().entries.values().filter(|entry| entry.name.is_some()).count();
    assert_eq!((named, fixture.tracker.next_due()), (supported_node::CGROUPS, None));

    // The node is drained.
    fixture.apply((1..=named as u64).map(|id| KernelEvent::CgroupReleased(CgroupId(id))));
    fixture.advance(Duration::from_secs(59));
    assert_eq!(fixture.view.tables().cgroups.len(), supported_node::CGROUPS);
}
