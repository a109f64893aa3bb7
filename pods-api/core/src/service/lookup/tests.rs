use std::task::Waker;

use pods_api_proto::k8s::io::api::core::v1::Pod;
use pods_api_wire::PodView;
use prost::Message as _;

use super::*;
use crate::pod::testing::{PodSketch, snapshot_of, snapshot_with_sandbox};
use crate::pod::{ArcCell, ByteMeter, SourceId, StoreConfig, StoreWriter, Update};
use crate::pod::{CgroupId, Pid};

const RELEASED_FOR: Duration = Duration::from_secs(600);

/// The processes and cgroups of the tests.
#[derive(Debug, Default)]
struct Known {
    /// Containers by their cgroups.
    containers: Vec<(&'static str, &'static str)>,
}

impl Locate for Known {
    fn process(&self, pid: Pid, _: &Snapshot) -> Located {
        match pid.as_raw() {
            1 => Located::Host("process 1 runs in no pod".into()),
            2 => Located::Never("2 is a thread of process 1".into()),
            number => Located::Found(PodLocation {
                pod: format!("u{number}").into(),
                container: Some("abc0".into()),
            }),
        }
    }

    fn cgroup(&self, id: CgroupId, pods: &Snapshot) -> Located {
        self.process(Pid::new(i32::try_from(id.0).unwrap()).unwrap(), pods)
    }

    fn cgroup_path(&self, _: &str, _: &Snapshot) -> Located {
        Located::Found(PodLocation { pod: "u3".into(), container: None })
    }

    fn containers(&self, prefix: &str, limit: usize, _: &Snapshot) -> Vec<PodLocation> {
        let found = self.containers.iter().filter(|(id, _)| id.starts_with(prefix));
        found
            .map(|(id, pod)| PodLocation { pod: (*pod).into(), container: Some((*id).into()) })
            .take(limit)
            .collect()
    }

    fn add_waker(&self, _: &Waker) {}
}

/// Returns the pod's UID, and the container's name and ID. Or the refusal, after `?` if the pod may still
/// appear.
fn find_as(grant: &str, pods: &[PodSketch], known: &Known, key: &LookupKey) -> Result<[String; 3], String> {
    let grant = match grant {
        "" => Grant::of_everything("uid=0"),
        options => Grant::clone(&format!("uid=1,{options}").parse::<crate::access::Rule>().unwrap().grant),
    };
    let pods = snapshot_of(pods);
    match (Search {
        pods: &pods,
        locate: known,
        has_sandboxes: false,
        grant: &grant,
        fields: &grant.visible_fields,
        finds_ended: true,
        released_for: RELEASED_FOR,
    })
    .find(key)
    {
        Ok(found) => {
            let uid = PodView::parse(&found.pod).unwrap().uid.into_owned();
            let id = found.container_id.map(|id| id.to_string()).unwrap_or_default();
            Ok([uid, found.container_name.map(|name| name.to_string()).unwrap_or_default(), id])
        }
        Err(LookupError::NotYet(refusal)) => Err(format!("? {refusal}")),
        Err(LookupError::Final(refusal)) => Err(refusal.to_string()),
    }
}

fn find(pods: &[PodSketch], known: &Known, key: &LookupKey) -> Result<[String; 3], String> {
    find_as("", pods, known, key)
}

fn found(uid: &str, name: &str, id: &str) -> Result<[String; 3], String> {
    Ok([uid.to_owned(), name.to_owned(), id.to_owned()])
}

fn container(id: &str) -> LookupKey {
    LookupKey::Container(id.to_owned())
}

fn process(number: i32) -> LookupKey {
    LookupKey::Process(Pid::new(number).unwrap())
}

fn web() -> PodSketch {
    PodSketch::new("u3").namespace("shop").name("web").container_id("containerd://abc0").container_id("abd1")
}

#[test]
fn unknown_uid_of_a_static_pod_leads_to_its_name() {
    let error = |uid: &str| find(&[], &Known::default(), &LookupKey::Uid(uid.into())).unwrap_err();
    assert!(error("7c0f6a5200004000800000000000c001").ends_with("look up its name"));
    assert!(error("7c0f6a52-0000-4000-8000-00000000c001").ends_with("not found"));
}

#[test]
fn address_of_the_node_belongs_to_no_single_pod() {
    let find = |pods: &[PodSketch]| find(pods, &Known::default(), &LookupKey::Ip([10, 0, 0, 1].into()));
    let pod = |uid: &str| PodSketch::new(uid).ip("10.0.0.1");
    assert_eq!(find(&[pod("u1")]), found("u1", "", ""));
    let error = find(&[pod("u1").on_host_network()]).unwrap_err();
    assert!(error.starts_with("a pod shares the address 10.0.0.1 with the node"), "{error}");
    let error = find(&[pod("u1").on_host_network(), pod("u2")]).unwrap_err();
    assert!(error.starts_with("2 pods share the address 10.0.0.1"), "{error}");
}

fn with_address(uid: &str) -> PodSketch {
    PodSketch::new(uid).ip("10.0.0.5")
}

fn finished(uid: &str, seconds_ago: i64) -> PodSketch {
    with_address(uid).finished_at(Now::read().unix_seconds - seconds_ago)
}

#[test]
fn address_of_a_pod_without_a_sandbox_belongs_to_the_next_pod() {
    let find = |pods: &[PodSketch]| find(pods, &Known::default(), &LookupKey::Ip([10, 0, 0, 5].into()));
    assert_eq!(find(&[finished("u1", 0), with_address("u2"), finished("u3", 0)]), found("u2", "", ""));
    assert_eq!(find(&[finished("u1", 9), finished("u2", 0), finished("u3", 9)]), found("u2", "", ""));
    // The second pod has never had a container, for example because its image is missing.
    for mut stranded in [with_address("u1").container_id("c"), with_address("u1")] {
        stranded.has_sandbox = false;
        assert_eq!(find(&[stranded.clone(), with_address("u2")]), found("u2", "", ""));
        assert_eq!(find(&[stranded.clone(), finished("u2", 9)]), found("u2", "", ""));
        assert_eq!(find(&[stranded]), found("u1", "", ""));
    }
    assert_eq!(find(&[finished("u1", 601)]), Err("? pod with IP 10.0.0.5 not found".into()));
    let error = find(&[with_address("u1"), with_address("u2"), finished("u3", 0)]).unwrap_err();
    assert!(
        error.starts_with("2 pods share the address 10.0.0.5: default/pod-u1, default/pod-u2;"),
        "{error}"
    );
}

#[test]
fn finished_pod_is_found_by_its_address_only_after_the_wait_and_is_marked() {
    let grant = Grant::of_everything("uid=0");
    let is_released = |pod, finds_ended| {
        let search = Search {
            pods: &snapshot_of(&[pod]),
            locate: &Known::default(),
            has_sandboxes: false,
            grant: &grant,
            fields: &grant.visible_fields,
            finds_ended,
            released_for: RELEASED_FOR,
        };
        search.find(&LookupKey::Ip([10, 0, 0, 5].into())).map(|found| found.is_address_released)
    };
    assert!(matches!(is_released(with_address("u1"), false), Ok(false)));
    assert!(matches!(is_released(finished("u1", 0), false), Err(LookupError::NotYet(_))));
    assert!(matches!(is_released(finished("u1", 0), true), Ok(true)));
}

#[test]
fn deleted_pod_outlasts_its_address() {
    let grant = Grant::of_everything("uid=0");
    let finds = |age, key: &LookupKey| {
        let snapshots = Arc::<ArcCell<Snapshot>>::default();
        let config = StoreConfig { tombstones_kept_for: 2 * RELEASED_FOR, ..StoreConfig::default() };
        let mut writer = StoreWriter::new(snapshots.clone(), ByteMeter::default(), &config, ());
        let changes = [(vec![with_address("u1").source_pod()], Vec::new()), (Vec::new(), vec!["u1".into()])];
        let updates = changes.map(|(pods, gone)| Update::Changes { source: SourceId::Manifest, pods, gone });
        writer.apply(updates, Now { instant: std::time::Instant::now() - age, ..Now::read() });
        let search = Search {
            pods: &snapshots.load_full(),
            locate: &Known::default(),
            has_sandboxes: false,
            grant: &grant,
            fields: &grant.visible_fields,
            finds_ended: true,
            released_for: RELEASED_FOR,
        };
        search.find(key).is_ok()
    };
    let address = LookupKey::Ip([10, 0, 0, 5].into());
    assert!(finds(Duration::ZERO, &address) && !finds(RELEASED_FOR, &address));
    assert!(finds(RELEASED_FOR, &LookupKey::Uid("u1".into())));
}

#[test]
fn container_is_found_by_its_id_or_a_unique_prefix() {
    let pods = [web()];
    for id in ["abc0", "abc"] {
        assert_eq!(find(&pods, &Known::default(), &container(id)), found("u3", "c0", "abc0"), "{id}");
    }
    assert_eq!(find(&pods, &Known::default(), &container("abd")), found("u3", "c1", "abd1"));
    let ambiguous =
        "container ID \"ab\" is ambiguous: abc0 (shop/web), abd1 (shop/web); give more characters";
    assert_eq!(find(&pods, &Known::default(), &container("ab")), Err(ambiguous.into()));
    assert_eq!(find(&pods, &Known::default(), &container("x")), Err("? container x not found".into()));
}

#[test]
fn complete_id_is_not_ambiguous_with_longer_ones() {
    let known = Known { containers: vec![("abc0", "u3"), ("abc01", "u3"), ("abc02", "u4")] };
    assert_eq!(find(&[web()], &known, &container("abc0")), found("u3", "c0", "abc0"));
    let error = find(&[web()], &known, &container("a")).unwrap_err();
    assert!(error.contains("abc0 (shop/web), abc01 (shop/web), abc02, …"), "{error}");
}

#[test]
fn container_that_only_has_a_cgroup_is_found() {
    let known = Known { containers: vec![("new9", "u3"), ("lost9", "u9")] };
    assert_eq!(find(&[web()], &known, &container("new")), found("u3", "", "new9"));
    let error = "? container lost not found: the pod with UID u9 has left this node some time ago, or no source has reported it yet";
    assert_eq!(find(&[web()], &known, &container("lost")), Err(error.into()));
}

#[test]
fn processes_and_cgroups_lead_to_their_container() {
    let pods = [web()];
    let known = Known::default();
    assert_eq!(find(&pods, &known, &process(3)), found("u3", "c0", "abc0"));
    assert_eq!(find(&pods, &known, &LookupKey::Cgroup(CgroupId(3))), found("u3", "c0", "abc0"));
    let path = LookupKey::CgroupPath("/kubepods/podu3".into());
    assert_eq!(find(&pods, &known, &path), found("u3", "", ""));
    assert_eq!(find(&pods, &known, &process(1)), Err("? process 1 runs in no pod".into()));
    assert_eq!(find(&pods, &known, &process(2)), Err("2 is a thread of process 1".into()));
    let unknown = find(&pods, &known, &process(7)).unwrap_err();
    assert!(unknown.starts_with("? pod of process 7 not found") && unknown.contains("u7"), "{unknown}");
}

#[test]
fn container_is_named_even_if_the_caller_requests_no_status() {
    let (pods, grant) = (snapshot_of(&[web()]), Grant::of_everything("uid=0"));
    let fields = Mask::parse("metadata.uid").unwrap();
    let search = Search {
        pods: &pods,
        locate: &Known::default(),
        has_sandboxes: false,
        grant: &grant,
        fields: &fields,
        finds_ended: true,
        released_for: RELEASED_FOR,
    };
    let found = search.find(&process(3)).unwrap();
    assert_eq!((Pod::decode(found.pod).unwrap().status, found.container_name.as_deref()), (None, Some("c0")));
}

#[test]
fn unknown_id_is_that_of_the_sandbox_until_the_runtime_reports_one() {
    let (known, grant) = (Known::default(), Grant::of_everything("uid=0"));
    let container_of = |pods: &Snapshot| {
        let search = Search {
            pods,
            locate: &known,
            has_sandboxes: true,
            grant: &grant,
            fields: &grant.visible_fields,
            finds_ended: true,
            released_for: RELEASED_FOR,
        };
        let found = search.find(&process(4)).unwrap();
        (found.container_id, found.unreported_id)
    };
    let id = || Some("abc0".into());
    let pod = PodSketch::new("u4");
    assert_eq!(container_of(&snapshot_of(std::slice::from_ref(&pod))), (None, id()), "a lookup can wait");
    assert_eq!(container_of(&snapshot_with_sandbox(&pod, "s")), (id(), id()));
    assert_eq!(container_of(&snapshot_with_sandbox(&pod, "abc0")), (None, None));
    // The runtime does not answer, but the kubelet has reported an earlier container.
    assert_eq!(container_of(&snapshot_of(&[pod.container_id("containerd://earlier")])), (id(), id()));
}

#[test]
fn failure_has_a_reason_that_shows_no_hidden_pod() {
    let shared = |uid: &str| PodSketch::new(uid).namespace("shop").ip("10.0.0.1");
    let pods = snapshot_of(&[web(), shared("u8"), shared("u9")]);
    let reason = |rule: &str, key: &LookupKey| {
        let grant = rule.parse::<crate::access::Rule>().unwrap().grant;
        let search = Search {
            pods: &pods,
            locate: &Known::default(),
            has_sandboxes: false,
            grant: &grant,
            fields: &Mask::All,
            finds_ended: true,
            released_for: RELEASED_FOR,
        };
        let (LookupError::NotYet(refusal) | LookupError::Final(refusal)) = search.find(key).unwrap_err();
        refusal.lookup_reason().unwrap()
    };
    for (key, expected) in [
        (process(1), "HOST"),
        (LookupKey::Cgroup(CgroupId(1)), "HOST"),
        (process(2), "UNKNOWN"),
        (process(7), "UNKNOWN"),
        (LookupKey::Uid("u7".into()), "UNKNOWN"),
        (LookupKey::Ip([10, 0, 0, 1].into()), "SHARED"),
        (container("ab"), "SHARED"),
    ] {
        assert_eq!(reason("uid=1", &key), expected, "{key:?}");
        assert_eq!(reason("uid=1,namespaces=other", &key), "UNKNOWN", "{key:?}");
    }
    for of_hidden_pod in [process(3), LookupKey::Cgroup(CgroupId(3))] {
        assert_eq!(reason("uid=1,namespaces=other", &of_hidden_pod), "UNKNOWN");
    }
}

#[test]
fn hidden_pods_are_not_found() {
    let pods = [web()];
    let known = Known { containers: vec![("abc0", "u3"), ("abx", "u9")] };
    let path = LookupKey::CgroupPath("/kubepods/podu3".into());
    for key in [container("ab"), process(3), path] {
        let error = find_as("namespaces=other", &pods, &known, &key).unwrap_err();
        assert!(error.starts_with("? ") && !error.contains("UID"), "{error}");
    }
    // A cgroup of the host and one of a hidden pod get the same final answer.
    for number in [1, 2, 3] {
        let found = find_as("namespaces=other", &pods, &known, &LookupKey::Cgroup(CgroupId(number)));
        assert_eq!(found, Err(format!("pod of cgroup {number} not found")));
    }
    // The caller also learns nothing about processes outside of pods.
    for number in [1, 2] {
        let error = format!("? pod of process {number} not found");
        assert_eq!(find_as("namespaces=shop", &pods, &known, &process(number)), Err(error));
    }
    assert_eq!(find_as("namespaces=shop", &pods, &known, &container("abc")), found("u3", "c0", "abc0"));
    // The name and the ID are fields of the status, which this rule hides.
    let seen = find_as("fields=metadata.uid", &pods, &known, &process(3));
    assert_eq!(seen, found("u3", "", ""));
}
