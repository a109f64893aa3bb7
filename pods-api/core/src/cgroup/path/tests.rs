use proptest::prelude::*;

use super::*;

const UID: &str = "1e2d3c4b-0001-0002-0003-000000000004";
const ESCAPED: &str = "1e2d3c4b_0001_0002_0003_000000000004";
const HASH: &str = "0123456789abcdef0123456789abcdef";
const ID: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaabbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb";
const NODE: &str = "ccccccccccccccccccccccccccccccccdddddddddddddddddddddddddddddddd";

/// The UID of a pod, and the ID of a container.
type Parsed = (String, Option<String>);

fn parse_below(root: &str, path: &str) -> Option<Parsed> {
    let path = path
        .replace("<uid>", UID)
        .replace("<u_>", ESCAPED)
        .replace("<hash>", HASH)
        .replace("<id>", ID)
        .replace("<node>", NODE);
    let pod = PodPath::parse(&path, &CgroupRoot::new(root))?;
    let uid = pod.uid.usual_uid().map(|uid| uid.to_string()).unwrap_or_default();
    Some((uid, pod.container.map(str::to_owned)))
}

fn parse(path: &str) -> Option<Parsed> {
    parse_below("/", path)
}

fn pod(uid: &str, container: Option<&str>) -> Option<Parsed> {
    Some((uid.to_owned(), container.map(str::to_owned)))
}

#[test]
fn cgroup_of_kata_has_the_id_of_the_sandbox() {
    let path = PodPath::parse("/kubepods/podx/kata_ab12", &CgroupRoot::default()).unwrap();
    assert_eq!(path.container, Some("ab12"));
}

#[test]
fn paths_of_both_cgroup_drivers_are_parsed() {
    for (path, expected) in [
        (
            "/kubepods.slice/kubepods-besteffort.slice/kubepods-besteffort-pod<u_>.slice/cri-containerd-<id>.scope",
            pod(UID, Some(ID)),
        ),
        ("/kubepods/burstable/pod<uid>/<id>", pod(UID, Some(ID))),
        ("/kubepods.slice/kubepods-pod<hash>.slice/crio-<id>.scope/container", pod(HASH, Some(ID))),
        ("/kubepods.slice/kubepods-pod<hash>.slice/crio-conmon-<id>.scope", pod(HASH, None)),
        (
            "/system.slice/docker-<node>.scope/kubelet.slice/kubelet-kubepods.slice/kubelet-kubepods-pod<u_>.slice/cri-containerd-<id>.scope",
            pod(UID, Some(ID)),
        ),
        ("/system.slice/containerd.service", None),
        ("/kubepods.slice", None),
        ("/user.slice/podman-123.scope", None),
        (
            "/my_root.slice/my_root-kubepods.slice/my_root-kubepods-burstable.slice/my_root-kubepods-burstable-pod<u_>.slice",
            pod(UID, None),
        ),
        (
            "/../../kubepods-burstable.slice/kubepods-burstable-pod<u_>.slice/cri-containerd-<id>.scope",
            pod(UID, Some(ID)),
        ),
    ] {
        assert_eq!(parse(path), expected, "{path}");
    }
}

#[test]
fn pod_can_be_directly_below_kubepods_or_deeper() {
    assert_eq!(parse("/kubepods.slice/kubepods-pod<u_>.slice"), pod(UID, None));
    assert_eq!(parse("/kubepods/pod<uid>"), pod(UID, None));
    assert_eq!(parse("/kubepods/system/pod<uid>/<id>"), pod(UID, Some(ID)));
}

#[test]
fn paths_of_other_distributions_are_parsed() {
    let container = pod(UID, Some(ID));
    for path in [
        "/docker/<node>/kubelet/kubepods/burstable/pod<uid>/<id>",
        "/kubelet.slice/kubelet-kubepods.slice/kubelet-kubepods-burstable.slice/kubelet-kubepods-burstable-pod<u_>.slice/cri-containerd-<id>.scope",
        "/k3s/kubepods/burstable/pod<uid>/<id>",
        "/system.slice/run-r1.service/kubepods/burstable/pod<uid>/<id>",
        "/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod<u_>.slice/docker-<id>.scope",
        "/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod<u_>.slice/<id>",
        "/foo.slice/foo-bar.slice/foo-bar-kubepods.slice/foo-bar-kubepods-burstable.slice/foo-bar-kubepods-burstable-pod<u_>.slice/crio-<id>.scope",
    ] {
        assert_eq!(parse(path), container, "{path}");
    }
    assert_eq!(
        parse("/kubepods/burstable/pod<hash>/<id>"),
        pod(HASH, Some(ID)),
        "the UID of a static pod has no dashes"
    );
}

#[test]
fn every_form_of_input_is_parsed() {
    let expected = pod(UID, Some(ID));
    for input in [
        "0::/kubepods/burstable/pod<uid>/<id>",
        "11:cpu,cpuacct:/kubepods/burstable/pod<uid>/<id>\n",
        "1:name=systemd:/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod<u_>.slice/crio-<id>.scope",
        "0::/kubepods/burstable/pod<uid>/<id> (deleted)",
        "kubepods/burstable//pod<uid>/<id>/",
        "/sys/fs/cgroup/kubepods/burstable/pod<uid>/<id>",
        "/sys/fs/cgroup/memory/kubepods/burstable/pod<uid>/<id>/cgroup.procs",
    ] {
        assert_eq!(parse(input), expected, "{input}");
    }
}

#[test]
fn literal_name_of_slice_runtime_and_id_is_split() {
    // The cgroup can also be below that of another systemd unit.
    let expected = pod(UID, Some(ID));
    for path in [
        "/kubepods-besteffort-pod<u_>.slice:cri-containerd:<id>",
        "/system.slice/containerd.service/kubepods-besteffort-pod<u_>.slice:cri-containerd:<id>",
        "0::/system.slice/containerd.service/kubepods-besteffort-pod<u_>.slice:cri-containerd:<id>/child",
    ] {
        assert_eq!(parse(path), expected, "{path}");
    }
    assert_eq!(parse("/user.slice:cri-containerd:<id>"), None);
}

#[test]
fn monitors_and_units_are_not_containers() {
    for last in ["crio-conmon-<id>.scope", "crio-conmon-<id>", "init.scope", "dbus.service", "system.slice"] {
        let path = format!("/kubepods/burstable/pod<uid>/{last}");
        assert_eq!(parse(&path), pod(UID, None), "{path}");
    }
    // Cgroups that a container creates below its own belong to it.
    for below in ["init.scope", "container", "docker/<node>", "kubepods/podother/x"] {
        let path = format!("/kubepods/burstable/pod<uid>/<id>/{below}");
        assert_eq!(parse(&path), pod(UID, Some(ID)), "{path}");
    }
}

#[test]
fn uids_of_the_usual_form_are_distinguished_from_names() {
    for uid in [UID, HASH] {
        assert!(is_uid(uid), "{uid}");
    }
    for name in ["web", "cafe", "", "web-7c0f6a52-0000-4000-8000-00000000c001", "deadbeef-0"] {
        assert!(!is_uid(name), "{name}");
    }
}

#[test]
fn depth_is_the_number_of_components_below_the_container() {
    let depth = |path: &str| PodPath::parse(path, &CgroupRoot::default()).unwrap().depth;
    assert_eq!(depth("/kubepods/podx"), 0);
    assert_eq!(depth("/kubepods/podx/c1"), 0);
    assert_eq!(depth("/kubepods/podx/c1/a/b"), 2);
    assert_eq!(depth("/kubepods/podx/init.scope"), 1);
    assert_eq!(depth("/kubepods-podx.slice:crio:c1"), 0);
    assert_eq!(depth("/kubepods-podx.slice:crio:c1/a"), 1);
}

#[test]
fn outermost_pod_counts_even_if_it_is_unknown() {
    let path = "/kubepods/pododd/c1/kubepods/pod<uid>/<id>".replace("<uid>", UID);
    let pod = PodPath::parse(&path, &CgroupRoot::default()).unwrap();
    assert_eq!((pod.uid, pod.uid.usual_uid()), (UidText::Verbatim("odd"), None));
    assert_eq!(pod.container, Some("c1"));
}

#[test]
fn directories_above_pods_are_recognized() {
    let leads = |path: &str, root: &str| leads_to_pods(path, &CgroupRoot::new(root));
    for path in [
        "/kubepods",
        "/kubepods/burstable",
        "/a/kubelet-kubepods.slice",
        "/kubepods.slice/kubepods-burstable.slice",
    ] {
        assert!(leads(path, "/"), "{path}");
    }
    for path in ["/system.slice", "/kubepods2", "/xkubepods.slice"] {
        assert!(!leads(path, "/"), "{path}");
    }
    // A directory above the root, the root, and the parent of pods below it.
    for path in ["/a", "/a/n", "/a/n/kubepods"] {
        assert!(leads(path, "/a/n"), "{path}");
    }
    for path in ["/kubepods", "/a/kubepods", "/a/n/other"] {
        assert!(!leads(path, "/a/n"), "{path}");
    }
    assert!(leads("/kubepods", "/kubepods") && leads("/kubepods/burstable", "/kubepods"));
}

#[test]
fn root_hides_the_outer_clusters_pod() {
    let outer = "/kubepods/besteffort/pod<hash>/<node>";
    let inner = format!("{outer}/kubelet/kubepods/burstable/pod<uid>/<id>");
    let root = outer.replace("<hash>", HASH).replace("<node>", NODE);
    assert_eq!(parse(&inner), pod(HASH, Some(NODE)));
    assert_eq!(parse_below(&root, &inner), pod(UID, Some(ID)));
    assert_eq!(parse_below(&root, outer), None);
    assert_eq!(parse_below(&root, "/kubepods/burstable/pod<uid>/<id>"), None, "not below the root");
    // The kubelet's --cgroup-root, and the root of the pods themselves.
    let path = "/kubelet/kubepods/burstable/pod<uid>/<id>";
    for root in ["/kubelet", "kubelet/", "/kubelet/kubepods"] {
        assert_eq!(parse_below(root, path), pod(UID, Some(ID)), "{root}");
    }
    assert_eq!(
        parse_below("/kubelet", "/../kubepods/pod<uid>/<id>"),
        None,
        "the namespace hides whether it is below the root"
    );
}

#[test]
fn cgroups_of_users_in_their_slice_name_no_pod() {
    // systemd lets the user 1000 create cgroups below user@1000.service, with any name.
    let theirs = "/user.slice/user-1000.slice/user@1000.service";
    let forms = [
        "kubepods/burstable/pod<uid>/<id>",
        "kubepods.slice/kubepods-pod<u_>.slice/crio-<id>.scope",
        "app.slice/kubepods-pod<u_>.slice:crio:<id>",
        // A node that the user runs. It needs --cgroup-root.
        "user.slice/docker-<node>.scope/kubelet/kubepods/pod<uid>/<id>",
    ];
    for above in [theirs.to_owned(), format!("/docker/<node>{theirs}"), format!("/../..{theirs}")] {
        for path in forms.map(|form| format!("{above}/{form}")) {
            assert_eq!(parse(&path), None, "{path}");
            let path = path.replace("<uid>", UID).replace("<u_>", ESCAPED).replace("<id>", ID);
            assert!(PodPath::is_of_user(&path, &CgroupRoot::default()), "{path}");
        }
    }
    let node = format!("{theirs}/user.slice/docker-{NODE}.scope");
    let path = format!("{theirs}/{}", forms[3]);
    assert!(parse_below(&node, &path).is_some(), "the server trusts cgroups below --cgroup-root");
    for path in [format!("{theirs}/session.slice/x.service"), format!("/kubepods/pod{UID}/{ID}{theirs}")] {
        assert!(!PodPath::is_of_user(&path, &CgroupRoot::default()), "{path}");
    }
    assert!(
        parse("/kubepods/pod<uid>/<id>/user.slice/x").is_some(),
        "a user.slice in a pod belongs to the pod"
    );
}

#[test]
fn other_pods_are_found_from_a_private_cgroup_namespace() {
    // From /kubepods/burstable/podA/a, all others begin with `..`.
    assert_eq!(parse("/../../pod<uid>/<id>"), pod(UID, Some(ID)));
    assert_eq!(parse("/../../../besteffort/pod<uid>/<id>"), pod(UID, Some(ID)));
    assert_eq!(parse("/../../podman/<id>"), None);
    assert_eq!(parse("/../../docker/pod<uid>/<id>"), None);
    assert_eq!(parse("/pod<uid>/<id>"), None, "nothing is hidden, and there is no kubepods");
}

#[test]
fn unusual_uids_are_compared_with_known_ones_instead_of_unescaped() {
    let systemd =
        PodPath::parse("/kubepods.slice/kubepods-podmy_pod_1.slice/crio-c1.scope", &CgroupRoot::default());
    let systemd = systemd.unwrap();
    assert_eq!(systemd.uid.usual_uid(), None);
    assert!(
        systemd.uid.matches("my_pod-1") && systemd.uid.matches("my_pod_1") && systemd.uid.matches("my-pod-1")
    );
    assert!(!systemd.uid.matches("my_pod_2") && !systemd.uid.matches("my_pod_1x"));
    let cgroupfs = PodPath::parse("/kubepods/podmy_pod_1/c1", &CgroupRoot::default()).unwrap();
    assert!(cgroupfs.uid.matches("my_pod_1") && !cgroupfs.uid.matches("my-pod-1"));
    // A UID can contain "pod".
    let pod = PodPath::parse("/kubepods.slice/kubepods-podpodpod.slice", &CgroupRoot::default()).unwrap();
    assert!(pod.uid.matches("podpod"));
}

#[test]
fn path_that_is_too_long_or_empty_names_no_pod() {
    let long = format!("/kubepods/pod{UID}/{}", "x/".repeat(MAX_PATH_BYTES));
    for path in ["", "/", "::", "0::", "0::/", "/kubepods/pod", "/kubepods/kubepods-pod.slice", &long] {
        assert_eq!(parse(path), None, "{path:.40}");
    }
}

proptest! {
    /// Paths of both cgroup drivers and of each runtime, with any components before and after.
    #[test]
    fn pod_is_found_in_any_position(
        uid in "[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}|[0-9a-f]{32}",
        id in "[0-9a-f]{32,64}",
        qos_class in prop::sample::select(vec![None, Some("burstable"), Some("besteffort")]),
        root in proptest::collection::vec("[a-z]{1,8}", 0..3),
        below in proptest::collection::vec("[a-z.:]{1,12}", 0..4),
        form in 0..3,
        prefix in prop::sample::select(CONTAINER_PREFIXES.to_vec()),
    ) {
        prop_assume!(root.iter().all(|part| !part.starts_with("pod") && part != "user"));
        let mut logical: Vec<String> = root;
        logical.push("kubepods".to_owned());
        logical.extend(qos_class.map(str::to_owned));
        logical.push(format!("pod{uid}"));
        let escaped: Vec<_> = logical.iter().map(|part| part.replace('-', "_")).collect();
        let path = match form {
            // The cgroupfs driver, the systemd driver, and a slice that runc uses as a name.
            0 => format!("/{}/{id}", logical.join("/")),
            1 => {
                let slices: Vec<_> =
                    (1..=escaped.len()).map(|length| escaped[..length].join("-") + ".slice").collect();
                format!("/{}/{prefix}{id}.scope", slices.join("/"))
            }
            _ => format!("/{}.slice:{}:{id}", escaped.join("-"), prefix.trim_end_matches('-')),
        };
        let path = below.iter().fold(path, |path, part| format!("{path}/{part}"));
        let whole = CgroupRoot::default();
        let pod = PodPath::parse(&path, &whole).unwrap();
        prop_assert_eq!(pod.uid.usual_uid(), Some(uid.as_str().into()));
        prop_assert!(pod.uid.matches(&uid));
        prop_assert_eq!(pod.container, Some(&*id));
        prop_assert_eq!(pod.depth, below.iter().filter(|part| *part != ".").count());
    }

    #[test]
    fn components_below_a_container_change_neither_pod_nor_container(below in "[a-z0-9:._/-]{0,80}") {
        let path = format!("/kubepods/burstable/pod{UID}/{ID}/{below}");
        let whole = CgroupRoot::default();
        let pod = PodPath::parse(&path, &whole).unwrap();
        prop_assert_eq!((pod.uid, pod.container), (UidText::Verbatim(UID), Some(ID)));
    }

    #[test]
    fn any_text_is_parsed_without_panic(text in ".{0,300}", root in ".{0,40}") {
        if let Some(pod) = PodPath::parse(&text, &CgroupRoot::new(&root)) {
            prop_assert!(pod.container.is_none_or(is_container_id));
        }
    }
}
