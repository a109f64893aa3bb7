//! What kubeadm, and another version of the kubelet, do to static pods.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn wait_of_an_edited_manifest_begins_when_the_old_version_has_stopped() {
    for seconds_to_stop in [1, 19, 22, 39] {
        let mut fixture = Fixture::new();
        fixture.set_sandboxes(&[sandbox("old", "a", "1", 5)]);
        fixture.set_manifests(&[manifest("v1", "a", "1")]);
        fixture.set_manifests(&[manifest("v2", "a", "2")]);
        fixture.now += seconds_to_stop * SECOND;
        fixture.set_sandboxes(&[]);
        assert_eq!(fixture.advance(19 * SECOND), NO_PODS);
        assert_eq!(fixture.advance(SECOND), ["v2"]);
    }
}

#[test]
fn manifest_with_the_host_network_waits_a_minute_for_its_sandbox() {
    let (mut fixture, mut etcd) = (Fixture::new(), manifest("v1", "etcd", "1"));
    let spec = Some(v1::PodSpec { host_network: Some(true), ..Default::default() });
    etcd.pod = v1::Pod { spec, ..v1::Pod::decode(etcd.pod).unwrap() }.encode_to_vec().into();
    fixture.set_sandboxes(&[]);
    fixture.set_manifests(&[]);
    fixture.set_manifests(&[etcd]);
    assert_eq!(fixture.advance(59 * SECOND), NO_PODS);
    assert_eq!(fixture.advance(SECOND), ["v1"]);
}

#[test]
fn later_sandbox_replaces_the_pod_that_a_disconnected_kubelet_has_listed() {
    let sandbox_at = |uid, seconds| KubeletIdentity {
        rank: IdentityRank { has_ready_sandbox: true, created_at: seconds },
        ..KubeletIdentity::of(&seen_after(seconds, listed(uid, "a", "1")))
    };
    for manifests in [&[manifest("v1", "a", "1")][..], &[]] {
        let mut fixture = Fixture::new();
        fixture.set_manifests(manifests);
        fixture.list(&seen_after(100, listed("listed", "a", "1")));
        fixture.pods.disconnect_kubelet(fixture.now);
        fixture.set_mirror(&mirror("later", "a", "1"));
        assert_eq!(fixture.set_sandboxes(&[sandbox_at("earlier", 50)]), ["listed"]);
        assert_eq!(fixture.set_sandboxes(&[sandbox_at("listed", 100), sandbox_at("later", 200)]), ["later"]);
    }
}

#[test]
fn pod_that_only_a_disconnected_kubelet_has_listed_leaves_with_its_sandbox() {
    let mut fixture = Fixture::new();
    fixture.list(&listed("k", "a", "1"));
    fixture.pods.disconnect_kubelet(fixture.now);
    assert_eq!(fixture.set_sandboxes(&[sandbox("k", "a", "1", 5)]), ["k"]);
    assert_eq!(fixture.set_sandboxes(&[]), NO_PODS);
}
