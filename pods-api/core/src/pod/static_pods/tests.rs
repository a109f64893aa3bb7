mod upgrades;

use std::collections::BTreeMap;

use pods_api_proto::k8s::io::api::core::v1;
use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use pods_api_wire::PodEdit;
use pods_api_wire::annotations::{CONFIG_HASH, CONFIG_SEEN};
use prost::Message as _;

use super::*;
use crate::pod::kubelet_identity::{IdentityRank, KubeletIdentity};

const WAIT: Duration = Duration::from_secs(5);
const NO_PODS: [&str; 0] = [];
/// An annotation that is not in the manifests.
const PLUGIN_ANNOTATION: &str = "example.com/added-by-a-network-plugin";

fn metadata(uid: &str, name: &str, version: &str) -> ObjectMeta {
    let mut metadata = ObjectMeta { name: Some(name.into()), uid: Some(uid.into()), ..Default::default() };
    metadata.labels.insert("version".into(), version.into());
    metadata.annotations.insert("kubernetes.io/config.source".into(), "file".into());
    metadata.annotations.insert(CONFIG_HASH.into(), uid.into());
    metadata.annotations.insert(CONFIG_SEEN.into(), format!("seen by the source of {uid}"));
    metadata
}

fn source_pod(metadata: ObjectMeta, is_uid_provisional: bool) -> SourcePod {
    let status = v1::PodStatus { phase: Some("Pending".into()), ..Default::default() };
    SourcePod {
        uid: metadata.uid().into(),
        namespace: "default".into(),
        name: metadata.name().into(),
        is_uid_provisional,
        pod: v1::Pod { metadata: Some(metadata), status: Some(status), ..Default::default() }
            .encode_to_vec()
            .into(),
    }
}

/// A manifest that states no UID.
fn manifest(provisional_uid: &str, name: &str, version: &str) -> SourcePod {
    source_pod(metadata(provisional_uid, name, version), true)
}

/// The pod as the API server has it, and as the kubelet lists it.
fn mirror(uid: &str, name: &str, version: &str) -> SourcePod {
    let mut metadata = metadata(uid, name, version);
    metadata.annotations.insert(PLUGIN_ANNOTATION.into(), "x".into());
    source_pod(metadata, false)
}

/// The pod as the kubelet lists it, if it is equal to the manifest. The kubelet also encodes empty fields.
fn listed(uid: &str, name: &str, version: &str) -> SourcePod {
    source_pod(ObjectMeta { generation: Some(0), ..metadata(uid, name, version) }, false)
}

fn sandbox(uid: &str, name: &str, version: &str, created_at: i64) -> KubeletIdentity {
    let ObjectMeta { mut labels, annotations, .. } = metadata(uid, name, version);
    labels.insert("io.kubernetes.pod.uid".into(), uid.into());
    KubeletIdentity {
        uid: uid.into(),
        namespace: "default".into(),
        name: name.into(),
        labels,
        annotations,
        rank: IdentityRank { has_ready_sandbox: true, created_at },
    }
}

fn stopped_sandbox(uid: &str, name: &str) -> KubeletIdentity {
    let rank = IdentityRank { has_ready_sandbox: false, created_at: 5 };
    KubeletIdentity { rank, ..sandbox(uid, name, "1", 5) }
}

fn in_host_network(manifest: SourcePod) -> SourcePod {
    let mut pod = v1::Pod::decode(&*manifest.pod).unwrap();
    pod.spec.get_or_insert_default().host_network = Some(true);
    SourcePod { pod: pod.encode_to_vec().into(), ..manifest }
}

/// Sets the time at which the kubelet or this server first saw a pod.
fn seen_after(seconds: i64, pod: SourcePod) -> SourcePod {
    let time = jiff::Timestamp::from_second(seconds).unwrap().to_string();
    SourcePod { pod: PodEdit::new(&pod.pod).annotation(CONFIG_SEEN, &time).finish().unwrap(), ..pod }
}

/// The static pods and those that are published. Methods that change them return the UIDs of all published
/// pods.
struct Fixture {
    pods: StaticPods,
    now: Instant,
    published: BTreeMap<PodUid, SourcePod>,
    has_first_set: bool,
}

impl Fixture {
    fn new() -> Self {
        Self {
            pods: StaticPods::new(WAIT),
            now: Instant::now(),
            published: BTreeMap::new(),
            has_first_set: false,
        }
    }

    fn set_manifests(&mut self, manifests: &[SourcePod]) -> Vec<&str> {
        self.pods.set_manifests(manifests.to_vec(), self.now);
        self.take_changes()
    }

    fn set_sandboxes(&mut self, sandboxes: &[KubeletIdentity]) -> Vec<&str> {
        self.pods.replace_sandboxes(sandboxes.iter());
        self.take_changes()
    }

    fn set_mirror(&mut self, pod: &SourcePod) -> Vec<&str> {
        self.pods.set_mirror(&pod.uid, Some(pod));
        self.take_changes()
    }

    /// Adds a pod to the kubelet's list, or changes it.
    fn list(&mut self, pod: &SourcePod) -> Vec<&str> {
        self.pods.complete_kubelet_list();
        self.pods.set_listed(&pod.uid, Some(pod));
        self.take_changes()
    }

    fn unlist(&mut self, uid: &str) -> Vec<&str> {
        self.pods.set_listed(&uid.into(), None);
        self.take_changes()
    }

    fn advance(&mut self, time: Duration) -> Vec<&str> {
        self.now += time;
        self.take_changes()
    }

    fn take_changes(&mut self) -> Vec<&str> {
        let changes = self.pods.take_changes(self.now);
        for uid in changes.gone {
            assert!(self.published.remove(&uid).is_some(), "{uid} was not published");
        }
        self.published.extend(changes.pods.into_iter().map(|pod| (pod.uid.clone(), pod)));
        assert!(!(self.has_first_set && changes.completes_first_set), "the first set is complete once");
        self.has_first_set |= changes.completes_first_set;
        self.published.keys().map(PodUid::as_str).collect()
    }
}

#[test]
fn manifest_gets_the_uid_and_annotations_of_its_sandbox() {
    let mut fixture = Fixture::new();
    fixture.set_sandboxes(&[sandbox("kubelet", "etcd-n", "1", 5)]);
    assert_eq!(fixture.set_manifests(&[manifest("provisional", "etcd-n", "1")]), ["kubelet"]);
    assert!(fixture.has_first_set);
    let pod = &fixture.published["kubelet"];
    let metadata = v1::Pod::decode(&*pod.pod).unwrap().metadata.unwrap();
    assert_eq!((pod.uid.as_str(), metadata.uid()), ("kubelet", "kubelet"));
    assert_eq!(metadata.annotations[CONFIG_HASH], "kubelet");
    assert_eq!(metadata.annotations[CONFIG_SEEN], "seen by the source of kubelet");
}

#[test]
fn manifest_gets_the_uid_of_its_mirror_before_there_is_a_sandbox() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.set_manifests(&[manifest("provisional", "a", "1")]), NO_PODS);
    assert_eq!(fixture.set_mirror(&mirror("kubelet", "a", "1")), ["kubelet"]);
    assert_eq!(fixture.set_sandboxes(&[sandbox("kubelet", "a", "1", 5)]), ["kubelet"]);
}

#[test]
fn mirror_is_a_pod_only_without_a_manifest_of_its_name() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.set_mirror(&mirror("kubelet", "a", "1")), ["kubelet"]);
    // The manifest is read later: the same pod.
    assert_eq!(fixture.set_manifests(&[manifest("provisional", "a", "1")]), ["kubelet"]);
    // It is removed: the kubelet deletes the mirror a moment later, but the pod is gone already.
    assert_eq!(fixture.set_manifests(&[]), NO_PODS);
    assert_eq!(fixture.set_mirror(&mirror("kubelet", "a", "1")), NO_PODS);
    // The same manifest returns, with the same UID.
    assert_eq!(fixture.set_manifests(&[manifest("provisional", "a", "1")]), ["kubelet"]);
    fixture.set_manifests(&[]);
    fixture.pods.set_mirror(&"kubelet".into(), None);
    assert_eq!(fixture.take_changes(), NO_PODS);
    assert!(fixture.pods.pods.is_empty() && fixture.pods.mirrors.is_empty(), "nothing is kept");
}

#[test]
fn listed_pod_provides_metadata_and_spec_until_the_manifest_changes() {
    let mut fixture = Fixture::new();
    fixture.set_sandboxes(&[sandbox("old", "a", "1", 5)]);
    assert_eq!(fixture.set_manifests(&[manifest("v1", "a", "1")]), ["old"]);
    let shows_listed_pod = |fixture: &Fixture, uid: &str| {
        let pod = v1::Pod::decode(&*fixture.published[uid].pod).unwrap();
        pod.metadata.unwrap().annotations.contains_key(PLUGIN_ANNOTATION)
    };
    assert!(!shows_listed_pod(&fixture, "old"));
    assert_eq!(fixture.list(&mirror("old", "a", "1")), ["old"]);
    assert!(shows_listed_pod(&fixture, "old"));
    // The manifest was removed, and the kubelet notices this before the server.
    assert_eq!(fixture.unlist("old"), ["old"]);
    assert!(shows_listed_pod(&fixture, "old"));
    // The manifest is edited. The kubelet lists the new version at once, but starts its containers much
    // later.
    assert_eq!(fixture.set_manifests(&[manifest("v2", "a", "1")]), NO_PODS);
    // The kubelet's metadata counts, also where this server reads the manifest differently.
    assert_eq!(fixture.list(&mirror("new", "a", "other")), ["new"]);
}

#[test]
fn pod_stays_if_the_kubelet_reads_an_edit_before_this_server() {
    let mut fixture = Fixture::new();
    let old = seen_after(0, listed("old", "a", "1"));
    fixture.set_manifests(&[seen_after(0, manifest("v1", "a", "1"))]);
    assert_eq!(fixture.list(&old), ["old"]);
    let new = seen_after(100, listed("new", "a", "1"));
    assert_eq!(fixture.list(&new), ["new"]);
    assert_eq!(fixture.set_manifests(&[seen_after(101, manifest("v2", "a", "1"))]), ["new"]);
    assert_eq!(fixture.list(&old), ["new"], "a late event of the old pod");
    assert_eq!(fixture.unlist("old"), ["new"]);
    assert_eq!(fixture.advance(10 * WAIT), ["new"]);
    // The kubelet restarts, and lists no pods at first.
    fixture.set_sandboxes(&[sandbox("new", "a", "1", 5)]);
    assert_eq!(fixture.unlist("new"), ["new"]);
    fixture.list(&new);
    // This server reads the next edit first.
    assert_eq!(fixture.set_manifests(&[seen_after(200, manifest("v3", "a", "1"))]), NO_PODS);
}

#[test]
fn recent_pod_of_an_edited_manifest_leaves_with_the_kubelets_list() {
    let mut fixture = Fixture::new();
    fixture.set_manifests(&[seen_after(0, manifest("v1", "a", "1"))]);
    fixture.set_sandboxes(&[sandbox("old", "a", "1", 5)]);
    fixture.list(&seen_after(0, mirror("old", "a", "1")));
    assert_eq!(fixture.set_manifests(&[seen_after(1, manifest("v2", "a", "1"))]), ["old"]);
    assert_eq!(fixture.unlist("old"), NO_PODS, "the kubelet may refuse the new version");
    assert_eq!(fixture.list(&seen_after(1, mirror("new", "a", "1"))), ["new"]);
}

#[test]
fn removed_pod_returns_only_if_the_kubelet_starts_it_again() {
    let mut fixture = Fixture::new();
    fixture.set_manifests(&[seen_after(0, manifest("v1", "a", "1"))]);
    fixture.list(&seen_after(0, listed("kubelet", "a", "2")));
    assert_eq!(fixture.set_manifests(&[]), NO_PODS);
    assert_eq!(fixture.set_manifests(&[seen_after(1, manifest("v2", "a", "2"))]), NO_PODS);
    assert_eq!(fixture.list(&seen_after(20, listed("kubelet", "a", "2"))), ["kubelet"]);
}

#[test]
fn pod_has_one_encoding_whichever_source_comes_first() {
    let reported = listed("kubelet", "a", "1");
    let [mut manifest_first, mut kubelet_first] = [Fixture::new(), Fixture::new()];
    manifest_first.set_sandboxes(&[sandbox("kubelet", "a", "1", 5)]);
    manifest_first.set_manifests(&[manifest("provisional", "a", "1")]);
    let expected = manifest_first.published["kubelet"].clone();
    assert_ne!(reported.pod, expected.pod);
    for fixture in [&mut manifest_first, &mut kubelet_first] {
        fixture.list(&reported);
        assert_eq!(fixture.published["kubelet"], expected);
        fixture.set_manifests(&[manifest("provisional", "a", "1")]);
        assert_eq!(fixture.published["kubelet"], expected);
    }
}

#[test]
fn field_of_a_later_kubelet_stays_when_the_manifest_is_read() {
    let (mut fixture, mut reported) = (Fixture::new(), listed("kubelet", "a", "1"));
    reported.pod = [&reported.pod[..], b"\xfa\x3e\x03new"].concat().into();
    fixture.list(&reported);
    fixture.set_manifests(&[manifest("provisional", "a", "1")]);
    assert_eq!(fixture.published["kubelet"], reported);
}

#[test]
fn pod_that_stays_after_an_edit_is_no_change() {
    // The kubelet lists the version before the edit, or already the one after it.
    for version in ["1", "2"] {
        let mut fixture = Fixture::new();
        fixture.set_manifests(&[seen_after(0, manifest("v1", "a", "1"))]);
        fixture.list(&seen_after(0, listed("kubelet", "a", version)));
        let before = fixture.published.clone();
        fixture.set_manifests(&[seen_after(1, manifest("v2", "a", "2"))]);
        assert_eq!(fixture.published, before, "{version}");
    }
}

#[test]
fn mirror_does_not_replace_another_static_pod() {
    let mut fixture = Fixture::new();
    fixture.set_sandboxes(&[sandbox("kubelet", "etcd", "1", 5)]);
    fixture.set_manifests(&[manifest("provisional", "etcd", "1")]);
    assert_eq!(fixture.set_mirror(&mirror("kubelet", "forged", "1")), ["kubelet"]);
    assert_eq!(fixture.published["kubelet"].name.as_str(), "etcd");
}

#[test]
fn lone_mirror_needs_a_sandbox_and_stays_as_long_as_it() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.set_sandboxes(&[]), NO_PODS);
    assert_eq!(fixture.set_mirror(&mirror("kubelet", "a", "1")), NO_PODS, "anyone could have created it");
    assert_eq!(fixture.set_sandboxes(&[sandbox("kubelet", "a", "1", 5)]), ["kubelet"]);
    // A user deletes the mirror. The pod continues to run, and the kubelet creates the mirror again.
    fixture.pods.set_mirror(&"kubelet".into(), None);
    assert_eq!(fixture.take_changes(), ["kubelet"]);
    assert_eq!(fixture.set_mirror(&mirror("kubelet", "a", "1")), ["kubelet"]);
    fixture.pods.set_mirror(&"kubelet".into(), None);
    let mut stopped = sandbox("kubelet", "a", "1", 5);
    stopped.rank.has_ready_sandbox = false;
    assert_eq!(fixture.set_sandboxes(&[stopped]), NO_PODS, "the kubelet removes the sandbox only later");
    assert_eq!(fixture.set_sandboxes(&[]), NO_PODS);
    assert!(fixture.pods.pods.is_empty() && fixture.pods.sandboxes.is_empty(), "nothing is kept");
}

#[test]
fn pod_with_a_stated_uid_leaves_with_its_manifest() {
    let mut fixture = Fixture::new();
    fixture.set_sandboxes(&[sandbox("stated", "a", "1", 5)]);
    fixture.set_mirror(&mirror("stated", "a", "1"));
    assert_eq!(fixture.set_manifests(&[source_pod(metadata("stated", "a", "1"), false)]), ["stated"]);
    assert_eq!(fixture.set_manifests(&[]), NO_PODS, "the mirror remains for a while");
}

#[test]
fn first_set_is_complete_when_all_have_their_uid_or_have_waited() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.set_manifests(&[manifest("a", "a", "1"), manifest("b", "b", "1")]), NO_PODS);
    assert_eq!(fixture.set_sandboxes(&[sandbox("kubelet-a", "a", "1", 5)]), ["kubelet-a"]);
    assert!(!fixture.has_first_set);
    assert_eq!(fixture.pods.next_due(), Some(fixture.now + WAIT));
    assert_eq!(fixture.advance(WAIT), ["b", "kubelet-a"]);
    assert!(fixture.has_first_set && fixture.pods.next_due().is_none());
    // The kubelet's UID appears late and replaces the provisional one.
    let sandboxes = [sandbox("kubelet-b", "b", "1", 6), sandbox("kubelet-a", "a", "1", 5)];
    assert_eq!(fixture.set_sandboxes(&sandboxes), ["kubelet-a", "kubelet-b"]);
}

#[test]
fn manifests_that_keep_changing_do_not_delay_the_first_set() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.set_manifests(&[manifest("v1", "a", "1")]), NO_PODS);
    fixture.advance(Duration::from_secs(4));
    assert_eq!(fixture.set_manifests(&[manifest("v2", "a", "2")]), NO_PODS);
    assert_eq!(fixture.advance(Duration::from_secs(1)), ["v2"]);
    assert!(fixture.has_first_set);
}

#[test]
fn edited_manifest_waits_for_its_own_uid_while_the_old_version_runs() {
    let mut fixture = Fixture::new();
    fixture.set_sandboxes(&[sandbox("old", "a", "1", 5)]);
    assert_eq!(fixture.set_manifests(&[manifest("v1", "a", "1"), manifest("x", "x", "1")]), ["old"]);
    assert_eq!(fixture.advance(WAIT), ["old", "x"]);
    // The edit changes no label, so the old sandbox matches the new version, too.
    let edited = [manifest("v2", "a", "1"), manifest("x", "x", "1")];
    assert_eq!(fixture.set_manifests(&edited), ["x"]);
    assert_eq!(fixture.advance(10 * WAIT), ["x"], "the kubelet is still stopping the old version");
    let (new, old) = (sandbox("new", "a", "1", 9), sandbox("old", "a", "1", 5));
    assert_eq!(fixture.set_sandboxes(&[new, old]), ["new", "x"]);
}

#[test]
fn sandbox_of_another_version_is_recognized_by_its_labels() {
    let mut fixture = Fixture::new();
    fixture.set_sandboxes(&[sandbox("old", "a", "1", 5)]);
    fixture.set_manifests(&[manifest("v2", "a", "2")]);
    assert_eq!(fixture.advance(WAIT), ["v2"]);
    assert_eq!(fixture.set_sandboxes(&[sandbox("old", "a", "1", 5), sandbox("new", "a", "2", 9)]), ["new"]);
}

#[test]
fn newest_ready_sandbox_wins() {
    let published = |sandboxes: &[KubeletIdentity]| {
        let mut fixture = Fixture::new();
        fixture.set_sandboxes(sandboxes);
        fixture.set_manifests(&[manifest("provisional", "a", "1")]).join(" ")
    };
    let stopped = |mut sandbox: KubeletIdentity| {
        sandbox.rank.has_ready_sandbox = false;
        sandbox
    };
    assert_eq!(published(&[sandbox("older", "a", "1", 5), sandbox("newer", "a", "1", 6)]), "newer");
    assert_eq!(published(&[sandbox("ready", "a", "1", 5), stopped(sandbox("newer", "a", "1", 6))]), "ready");
    assert_eq!(published(&[stopped(sandbox("stopped", "a", "1", 6))]), "stopped");
    assert_eq!(published(&[sandbox("other", "b", "1", 6)]), "");
}

#[test]
fn uid_stays_without_its_sandbox_and_follows_the_kubelet() {
    let mut fixture = Fixture::new();
    fixture.set_sandboxes(&[sandbox("one", "a", "1", 5)]);
    assert_eq!(fixture.set_manifests(&[manifest("provisional", "a", "1")]), ["one"]);
    assert_eq!(fixture.set_sandboxes(&[]), ["one"]);
    // Another version of the kubelet gives the same manifest another UID.
    assert_eq!(fixture.set_sandboxes(&[sandbox("two", "a", "1", 9)]), ["two"]);
}

#[test]
fn manifest_that_leaves_while_it_waits_was_never_published() {
    let mut fixture = Fixture::new();
    fixture.set_manifests(&[]);
    assert_eq!(fixture.set_manifests(&[manifest("provisional", "d", "1")]), NO_PODS);
    assert_eq!(fixture.set_manifests(&[]), NO_PODS);
    assert!(fixture.pods.next_due().is_none() && fixture.pods.pods.is_empty());
}

#[test]
fn stated_uid_belongs_to_the_manifest_that_states_it() {
    // The order of the names must not matter: one is before `a`, and one after it.
    for name in ["0", "b"] {
        let mut fixture = Fixture::new();
        fixture.set_sandboxes(&[sandbox("x", "a", "1", 5)]);
        let provisional = manifest("provisional", "a", "1");
        assert_eq!(fixture.set_manifests(std::slice::from_ref(&provisional)), ["x"]);
        let stated = source_pod(metadata("x", name, "1"), false);
        assert_eq!(fixture.set_manifests(&[provisional, stated]), ["provisional", "x"]);
        assert_eq!(fixture.published["x"].name.as_str(), name);
        assert_eq!(fixture.published["provisional"].name.as_str(), "a");
    }
}

#[test]
fn pod_without_a_mirror_returns_with_its_next_sandbox() {
    let mut fixture = Fixture::new();
    fixture.set_mirror(&mirror("kubelet", "a", "1"));
    assert_eq!(fixture.set_sandboxes(&[sandbox("kubelet", "a", "1", 5)]), ["kubelet"]);
    fixture.pods.set_mirror(&"kubelet".into(), None);
    let mut stopped = sandbox("kubelet", "a", "1", 5);
    stopped.rank.has_ready_sandbox = false;
    assert_eq!(fixture.set_sandboxes(&[stopped]), NO_PODS);
    assert_eq!(fixture.set_sandboxes(&[sandbox("kubelet", "a", "1", 9)]), ["kubelet"]);
}

#[test]
fn restart_of_the_kubelet_does_not_change_when_it_first_saw_a_pod() {
    let seen_at = |time: &str| {
        let mut metadata = metadata("kubelet", "a", "1");
        metadata.annotations.insert(CONFIG_SEEN.into(), time.into());
        source_pod(metadata, false)
    };
    let shown = |fixture: &Fixture| {
        let pod = v1::Pod::decode(&*fixture.published["kubelet"].pod).unwrap();
        pod.metadata.unwrap().annotations[CONFIG_SEEN].clone()
    };
    let mut fixture = Fixture::new();
    fixture.set_manifests(&[manifest("provisional", "a", "1")]);
    fixture.pods.set_listed(&"kubelet".into(), Some(&seen_at("2026-01-02T09:00:00+01:00")));
    fixture.take_changes();
    assert_eq!(shown(&fixture), "2026-01-02T09:00:00+01:00");
    fixture.set_mirror(&seen_at("2026-01-02T07:00:00Z"));
    assert_eq!(shown(&fixture), "2026-01-02T07:00:00Z");
}

#[test]
fn last_list_of_a_disconnected_kubelet_hides_only_the_manifests_that_it_has_left_out() {
    let mut fixture = Fixture::new();
    fixture.pods.complete_kubelet_list();
    let manifests = ["refused", "just-before", "after"].map(|name| manifest(name, name, "1"));
    fixture.set_manifests(&manifests[..1]);
    assert_eq!(fixture.advance(WAIT), NO_PODS);
    fixture.set_manifests(&manifests[..2]);
    fixture.pods.disconnect_kubelet(fixture.now);
    assert_eq!(fixture.set_manifests(&manifests), NO_PODS);
    assert_eq!(fixture.pods.next_due(), Some(fixture.now + WAIT));
    assert_eq!(fixture.advance(WAIT), ["after", "just-before"]);
    assert_eq!(fixture.pods.next_due(), None);
    let started = [sandbox("kubelet", "after", "1", 5)];
    assert_eq!(fixture.set_sandboxes(&started), ["just-before", "kubelet"]);
}

#[test]
fn manifest_that_is_edited_while_the_kubelet_is_disconnected_replaces_the_listed_pod() {
    let mut fixture = Fixture::new();
    fixture.set_manifests(&[manifest("first", "a", "1")]);
    assert_eq!(fixture.list(&listed("old", "a", "1")), ["old"]);
    fixture.pods.disconnect_kubelet(fixture.now);
    assert_eq!(fixture.set_manifests(&[manifest("second", "a", "2")]), NO_PODS);
    assert_eq!(fixture.advance(WAIT * EDITED_WAIT_FACTOR), ["second"]);
    assert_eq!(fixture.set_sandboxes(&[sandbox("new", "a", "2", 5)]), ["new"]);
}

#[test]
fn sandbox_of_an_edit_replaces_a_pod_that_the_kubelet_saw_just_before_it_disconnected() {
    let mut fixture = Fixture::new();
    fixture.set_manifests(&[seen_after(100, manifest("first", "a", "1"))]);
    fixture.list(&seen_after(100, listed("old", "a", "1")));
    fixture.pods.disconnect_kubelet(fixture.now);
    let edit = seen_after(110, manifest("second", "a", "2"));
    assert_eq!(fixture.set_manifests(&[edit]), ["old"], "the kubelet may have read the edit first");
    assert_eq!(fixture.set_sandboxes(&[sandbox("new", "a", "2", 5)]), ["new"]);
}

#[test]
fn provisional_pod_leaves_if_the_kubelet_connects_and_does_not_list_it() {
    let mut fixture = Fixture::new();
    fixture.set_manifests(&["refused", "started"].map(|name| manifest(name, name, "1")));
    assert_eq!(fixture.advance(WAIT), ["refused", "started"]);
    assert_eq!(fixture.list(&listed("kubelet", "started", "1")), ["kubelet"]);
    fixture.pods.disconnect_kubelet(fixture.now);
    assert_eq!(fixture.advance(WAIT), ["kubelet"]);
}

#[test]
fn host_network_manifest_in_a_guessed_path_is_a_pod_only_while_the_kubelet_has_it() {
    let with_stated_uid = source_pod(metadata("kubelet", "etcd-n", "1"), false);
    for file in [manifest("provisional", "etcd-n", "1"), with_stated_uid] {
        let mut fixture = Fixture::new();
        fixture.pods.is_path_guessed = true;
        assert_eq!(fixture.set_manifests(&[in_host_network(file)]), NO_PODS);
        assert_eq!(fixture.advance(100 * WAIT), NO_PODS);
        assert!(fixture.has_first_set);

        assert_eq!(fixture.set_sandboxes(&[sandbox("kubelet", "etcd-n", "1", 5)]), ["kubelet"]);
        fixture.set_mirror(&mirror("kubelet", "etcd-n", "1"));
        assert_eq!(fixture.set_sandboxes(&[stopped_sandbox("kubelet", "etcd-n")]), ["kubelet"]);
        fixture.pods.set_mirror(&"kubelet".into(), None);
        assert_eq!(fixture.take_changes(), NO_PODS, "the kubelet has dropped the pod");

        assert_eq!(fixture.list(&listed("kubelet", "etcd-n", "1")), ["kubelet"]);
        assert_eq!(fixture.set_manifests(&[]), NO_PODS, "the manifest still decides when the pod ends");
    }
}

#[test]
fn cni_plugin_finds_the_pod_of_a_guessed_path_before_it_has_a_sandbox() {
    let with_stated_uid = source_pod(metadata("kubelet", "web-n", "1"), false);
    for file in [manifest("provisional", "web-n", "1"), with_stated_uid] {
        let mut fixture = Fixture::new();
        fixture.pods.is_path_guessed = true;
        fixture.set_sandboxes(&[]);
        fixture.set_manifests(std::slice::from_ref(&file));
        assert_eq!(fixture.advance(WAIT), [file.uid.as_str()]);

        let after_reboot = stopped_sandbox("kubelet", "web-n");
        assert_eq!(fixture.set_sandboxes(&[after_reboot]), ["kubelet"]);

        fixture.pods.complete_kubelet_list();
        assert_eq!(fixture.take_changes(), NO_PODS, "a kubelet lists a pod before it calls the plugin");
    }
}

#[test]
fn manifest_in_a_guessed_path_does_not_hide_a_pod_from_another_path() {
    let forgotten = source_pod(metadata("forgotten", "etcd-n", "1"), false);
    for file in [forgotten.clone(), in_host_network(forgotten)] {
        let mut fixture = Fixture::new();
        fixture.pods.is_path_guessed = true;
        fixture.set_manifests(&[file]);
        fixture.set_sandboxes(&[sandbox("kubelet", "etcd-n", "2", 5)]);
        assert_eq!(fixture.set_mirror(&mirror("kubelet", "etcd-n", "2")), ["kubelet"]);
    }
}

#[test]
fn finished_pod_of_a_guessed_path_stays_without_a_mirror_while_it_has_containers() {
    let mut fixture = Fixture::new();
    fixture.pods.is_path_guessed = true;
    fixture.set_manifests(&[in_host_network(manifest("provisional", "job-n", "1"))]);
    fixture.set_sandboxes(&[sandbox("kubelet", "job-n", "1", 5)]);
    fixture.pods.set_has_containers(&"kubelet".into(), true);
    assert_eq!(fixture.set_sandboxes(&[stopped_sandbox("kubelet", "job-n")]), ["kubelet"]);
    fixture.pods.set_has_containers(&"kubelet".into(), false);
    assert_eq!(fixture.take_changes(), NO_PODS, "the kubelet has dropped the pod");
}

#[test]
fn guessed_path_is_in_use_while_the_kubelet_has_one_of_its_pods_in_any_state() {
    let with_stated_uid = source_pod(metadata("kubelet", "web-n", "1"), false);
    for file in [manifest("provisional", "web-n", "1"), with_stated_uid] {
        let mut fixture = Fixture::new();
        fixture.pods.is_path_guessed = true;
        fixture.set_manifests(&[file]);
        fixture.set_sandboxes(&[sandbox("other", "of-another-path-n", "1", 5)]);
        assert!(fixture.pods.is_path_unused());

        fixture.set_sandboxes(&[sandbox("kubelet", "web-n", "1", 5)]);
        assert!(!fixture.pods.is_path_unused(), "the containers start or crash");
        fixture.pods.set_has_containers(&"kubelet".into(), true);
        fixture.set_sandboxes(&[stopped_sandbox("kubelet", "web-n")]);
        assert!(!fixture.pods.is_path_unused(), "the pod has finished");
        fixture.pods.set_has_containers(&"kubelet".into(), false);
        fixture.take_changes();
        assert!(fixture.pods.is_path_unused(), "the kubelet has dropped the pod");

        fixture.set_mirror(&mirror("kubelet", "web-n", "1"));
        assert!(!fixture.pods.is_path_unused());
        fixture.set_manifests(&[]);
        assert!(fixture.pods.is_path_unused());
    }
}

#[test]
fn dropped_pod_of_a_guessed_path_loses_the_kubelets_uid_and_so_its_status() {
    let mut fixture = Fixture::new();
    fixture.pods.is_path_guessed = true;
    fixture.set_manifests(&[manifest("provisional", "web-n", "1")]);
    assert_eq!(fixture.set_sandboxes(&[sandbox("kubelet", "web-n", "1", 5)]), ["kubelet"]);
    assert_eq!(fixture.set_sandboxes(&[stopped_sandbox("kubelet", "web-n")]), ["kubelet"]);
    assert_eq!(fixture.set_sandboxes(&[]), ["provisional"]);
    assert_eq!(fixture.set_sandboxes(&[sandbox("kubelet", "web-n", "1", 9)]), ["kubelet"]);
}
