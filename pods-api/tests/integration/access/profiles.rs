//! What each profile hides. A pod has a mark in each text field of its containers and of its status, and a
//! caller reads it in each way that the server offers. A caller without a profile is the control.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;

use pods_api_fake_apiserver::FakeApiServer;
use pods_api_proto::podsapi::v1::lookup_request::Key;
use pods_api_proto::podsapi::v1::{LookupRequest, ObjectKind};
use pods_api_proto::v1alpha1::{GetPodRequest, WatchPodsRequest};
use pods_api_wire::testing::{encode, pod_with_texts};
use prost::Message as _;
use serde_json::{Value, json};

use crate::cgroups::{CgroupDriver, Cgroups};
use crate::harness::{Need, Server, Setup, TIMEOUT, can_run, eventually};
use crate::raw::{self, RawClient};
use crate::support::access::calls::CONTRACTS;
use crate::support::documents::read;
use crate::support::kubernetes::client::get;
use crate::support::lookup::{C1, UID};
use crate::support::metadata::MetadataFollower;

/// The annotations that both profiles hide.
const COPIES: [&str; 6] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    "kapp.k14s.io/original",
    "kapp.k14s.io/original-diff",
    "kapp.k14s.io/original-diff-full",
    "banzaicloud.com/last-applied",
    "objectset.rio.cattle.io/applied",
];

// Each line has the name of a message, and then its text fields of that class.

const HIDDEN_BY_BOTH: &str = "
    EnvVar name value
    EnvFromSource prefix
    ObjectFieldSelector apiVersion fieldPath
    ResourceFieldSelector containerName resource
    ConfigMapKeySelector key
    SecretKeySelector key
    FileKeySelector volumeName path key
    LocalObjectReference name
    ContainerStateWaiting message
    ContainerStateTerminated message";

const HIDDEN_BY_REDACTED: &str = "
    Container command args
    EphemeralContainerCommon command args
    ExecAction command
    HTTPHeader name value
    CSIVolumeSource volumeAttributes
    FlexVolumeSource options";

const SHOWN: &str = "
    CSIVolumeSource driver
    FlexVolumeSource driver
    Container name image workingDir terminationMessagePath imagePullPolicy terminationMessagePolicy
    Container restartPolicy
    EphemeralContainer targetContainerName
    EphemeralContainerCommon name image workingDir terminationMessagePath imagePullPolicy
    EphemeralContainerCommon terminationMessagePolicy restartPolicy
    ContainerPort name protocol hostIP
    ResourceClaim name request
    VolumeMount name mountPath subPath mountPropagation subPathExpr recursiveReadOnly bindMountOptions
    VolumeDevice name devicePath
    HTTPGetAction path host scheme protocol
    TCPSocketAction host
    GRPCAction service mode
    Lifecycle stopSignal
    SecurityContext procMount
    Capabilities add drop
    SELinuxOptions user role type level
    WindowsSecurityContextOptions gmsaCredentialSpecName gmsaCredentialSpec runAsUserName
    SeccompProfile type localhostProfile
    SecurityProfileOCI ref
    SecurityProfileOCIBase type localhostProfile
    AppArmorProfile type localhostProfile
    CgroupOptions mountMode
    ContainerResizePolicy resourceName restartPolicy
    ContainerRestartRule action
    ContainerRestartRuleOnExitCodes operator
    PodStatus phase message reason hostIP podIP qosClass nominatedNodeName resize
    PodCondition type status reason message
    PodIP ip
    HostIP ip
    ContainerStatus name image imageID containerID stopSignal
    ContainerStateWaiting reason
    ContainerStateTerminated reason containerID
    VolumeMountStatus name mountPath recursiveReadOnly
    ImageVolumeStatus imageRef
    ResourceStatus name
    ResourceHealth resourceID health message
    PodResourceClaimStatus name resourceClaimName
    PodExtendedResourceClaimStatus resourceClaimName
    ContainerExtendedResourceRequest containerName resourceName requestName
    NodeAllocatableResourceClaimStatus resourceClaimName containers
    NodeAllocatableMappedResources name
    NodeAllocatableOverheadResources name
    ExtraNodeAllocatableResource containerName
    PodVolumeHealth name
    PodVolumeStatus name hostPhase
    VolumeHealthCondition status reason message";

/// The parts of a pod in which each text field must have a class.
const CLASSIFIED_PARTS: [&str; 4] =
    ["spec.containers.", "spec.initContainers.", "spec.ephemeralContainers.", "status."];

/// From the first on, each class is hidden by fewer profiles.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    HiddenByBoth,
    HiddenByRedacted,
    Shown,
}

/// The marks that each way of reading has returned.
type Readings = BTreeMap<String, BTreeSet<String>>;

/// Returns the class of a field such as `Container.args`.
fn class_of(field: &str) -> Option<Class> {
    let (message, name) = field.split_once('.').unwrap();
    let has_field = |line: &str| {
        let mut words = line.split_whitespace();
        words.next() == Some(message) && words.any(|word| word == name)
    };
    let tables = [
        (Class::HiddenByBoth, HIDDEN_BY_BOTH),
        (Class::HiddenByRedacted, HIDDEN_BY_REDACTED),
        (Class::Shown, SHOWN),
    ];
    tables.into_iter().find(|(_, table)| table.lines().any(has_field)).map(|(class, _)| class)
}

fn mark(place: &str) -> String {
    format!("~({place})~")
}

fn marks_in(bytes: &[u8]) -> BTreeSet<String> {
    let text = String::from_utf8_lossy(bytes);
    text.split("~(").skip(1).filter_map(|rest| Some(rest.split_once(")~")?.0.to_owned())).collect()
}

/// Returns the pod, and the class of each of its marks.
fn marked_pod() -> (Value, BTreeMap<String, Class>) {
    let mut classes = BTreeMap::new();
    let mut pod = pod_with_texts(&mut |path, field| {
        let class = class_of(field);
        if CLASSIFIED_PARTS.iter().any(|part| path.starts_with(part)) {
            assert!(
                class.is_some(),
                "decide whether a profile hides {field}, here and in docs/reference/access.md"
            );
        } else if !["CSIVolumeSource.", "FlexVolumeSource."].iter().any(|it| field.starts_with(it)) {
            return None;
        }
        classes.insert(path.to_owned(), class?);
        Some(mark(path))
    });

    let metadata = &mut pod["metadata"];
    for (name, class) in
        COPIES.map(|name| (name, Class::HiddenByBoth)).into_iter().chain([("note", Class::Shown)])
    {
        metadata["annotations"][name] = mark(name).into();
        classes.insert(name.to_owned(), class);
    }
    for (name, value) in [("name", "web"), ("namespace", "shop"), ("uid", UID)] {
        metadata[name] = value.into();
    }
    pod["spec"]["nodeName"] = "node-1".into();
    pod["spec"]["containers"][0]["name"] = pod["status"]["containerStatuses"][0]["name"].clone();
    pod["status"]["containerStatuses"][0]["containerID"] = format!("containerd://{C1}").into();
    (pod, classes)
}

/// Reads the messages of a gRPC stream until one has a mark.
fn stream(server: &Server, path: &str, request: &[u8]) -> Vec<u8> {
    let (mut client, mut answers) = (RawClient::connect(&server.socket()), HashMap::new());
    let stream = client.call(path, request, &[]);
    let mut count = 0;
    loop {
        count += 1;
        client.read_until(&[stream], count, &mut answers);
        let message = answers[&stream].split().0[count - 1];
        if !marks_in(message).is_empty() {
            return message.to_vec();
        }
    }
}

/// Returns the whole response of the Kubernetes API.
fn http(server: &Server, target: &str, accept: &str) -> Vec<u8> {
    let mut socket = UnixStream::connect(server.kubernetes_socket()).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.write_all(format!("GET {target} HTTP/1.0\r\nAccept: {accept}\r\n\r\n").as_bytes()).unwrap();
    let mut response = Vec::new();
    socket.read_to_end(&mut response).unwrap();
    response
}

/// Reads the pod in each way, before and after its deletion, with a rule that has these options.
fn read_in_each_way(pod: &Value, options: &str) -> Readings {
    let api_server = FakeApiServer::new(|pod| encode(pod).to_vec());
    api_server.change(|cluster| {
        let annotations = json!({"note": mark("note")});
        cluster
            .put("namespaces", json!({"metadata": {"name": "shop", "uid": "1", "annotations": annotations}}));
        cluster.put("pods", pod.clone());
    });
    let listener = api_server.listen();
    let kubeconfig = tempfile::NamedTempFile::new().unwrap();
    let content = json!({
        "clusters": [{"name": "c", "cluster": {"server": listener.url, "insecure-skip-tls-verify": true}}],
        "users": [{"name": "u", "user": {"token": "t"}}],
        "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
        "current-context": "x",
    });
    fs::write(&kubeconfig, content.to_string()).unwrap();

    let uid = rustix::process::geteuid().as_raw();
    let mut setup = Setup::new().kubernetes().without_rate_limit().arguments(&[
        "--sources=apiserver",
        &format!("--kubeconfig={}", kubeconfig.path().display()),
        &format!("--allow=uid={uid},methods=list+get+watch+lookup+metadata{options}"),
    ]);
    let cgroups = can_run(&[Need::Cgroups]).then(Cgroups::new);
    if let Some(cgroups) = &cgroups {
        cgroups.container(CgroupDriver::Cgroupfs, UID, C1);
        setup = setup.argument(&cgroups.argument());
    }
    let server = setup.start();

    let mut readings = Readings::new();
    let mut record = |way: &str, bytes: &[u8]| readings.insert(way.to_owned(), marks_in(bytes));
    let call = |path: &str, request: &[u8]| RawClient::connect(&server.socket()).run(path, request, &[]).body;
    let lookup = LookupRequest { key: Some(Key::PodUid(UID.into())), ..Default::default() }.encode_to_vec();
    for contract in CONTRACTS {
        let [list, get, watch] =
            ["ListPods", "GetPod", "WatchPods"].map(|name| format!("/{contract}/{name}"));
        record(&list, &call(&list, &[]));
        record(&get, &call(&get, &GetPodRequest { pod_uid: UID.into() }.encode_to_vec()));
        record(&watch, &stream(&server, &watch, &[]));
    }
    record("Lookup", &call("/podsapi.v1.Node/Lookup", &lookup));
    for target in ["/api/v1/pods?includeObject=Object", "/api/v1/namespaces/shop/pods/web"] {
        let kind =
            if target.contains("/web") { "PartialObjectMetadata" } else { "PartialObjectMetadataList" };
        for accept in [
            "application/json",
            "application/vnd.kubernetes.protobuf,application/json",
            "application/json;as=Table;g=meta.k8s.io;v=v1",
            &format!("application/json;as={kind};g=meta.k8s.io;v=v1"),
        ] {
            record(&format!("{target} as {accept}"), &http(&server, target, accept));
        }
    }
    record("/pods", &http(&server, "/pods", "*/*"));
    let mut watch = get(&server.kubernetes_socket(), "/api/v1/pods?watch=1");
    record("ADDED", watch.event().unwrap().1.to_string().as_bytes());

    let mut metadata = MetadataFollower::new(&server.socket(), &[]);
    let seen = metadata.until("the namespace", |seen| seen.get(ObjectKind::Namespace, "shop").is_some());
    record("metadata", format!("{seen:?}").as_bytes());
    if cgroups.is_some() {
        record("containers", &stream(&server, "/podsapi.v1.Containers/Watch", &[]));
    }

    let (mut client, mut answers) = (RawClient::connect(&server.socket()), HashMap::new());
    let open = client.call("/Pods/WatchPods", &[], &[]);
    client.read_until(&[open], 1, &mut answers);
    api_server.change(|cluster| cluster.delete("pods", UID));
    client.read_until(&[open], 2, &mut answers);
    record("last state", &answers[&open].messages()[1]);
    record("DELETED", watch.event().unwrap().1.to_string().as_bytes());
    eventually("the deletion", TIMEOUT, || (server.metric("pods_api_tombstones") == Some(1.0)).then_some(()));
    record("deleted Lookup", &call("/podsapi.v1.Node/Lookup", &lookup));
    let with_deleted = WatchPodsRequest { with_deleted: true }.encode_to_vec();
    record("deleted sync", &stream(&server, raw::WATCH, &with_deleted));
    readings
}

#[test]
fn each_profile_hides_its_places_and_no_others_in_each_api() {
    let (pod, classes) = marked_pod();
    let control = read_in_each_way(&pod, "");
    let secrets = || classes.iter().filter(|(_, class)| **class != Class::Shown).map(|(place, _)| place);
    for (way, marks) in &control {
        let has_only_metadata = way.contains("Partial") || (way.contains("/web") && way.contains("Table"));
        let has_whole_pod = !has_only_metadata && !["metadata", "containers"].contains(&way.as_str());
        let missing: Vec<_> = secrets().filter(|place| has_whole_pod && !marks.contains(*place)).collect();
        assert!(!marks.is_empty() && missing.is_empty(), "the control lacks {missing:?} in {way}");
    }

    for (profile, hidden) in [("no-env", Class::HiddenByBoth), ("redacted", Class::HiddenByRedacted)] {
        for (way, marks) in read_in_each_way(&pod, &format!(",profile={profile}")) {
            let expected: BTreeSet<_> =
                control[&way].iter().filter(|place| classes[*place] > hidden).cloned().collect();
            let wrong: Vec<_> = marks.symmetric_difference(&expected).collect();
            assert!(wrong.is_empty(), "{profile} is wrong about {wrong:?} in {way}");
        }
    }
}

#[test]
fn table_of_the_manual_names_each_hidden_place() {
    let page = read("docs/reference/access.md");
    for (place, class) in marked_pod().1 {
        let ending = match class {
            Class::HiddenByBoth => "| Hidden | Hidden |",
            Class::HiddenByRedacted => "| Hidden | Shown |",
            Class::Shown => continue,
        };
        let rows = page.lines().filter(|line| line.ends_with(ending));
        let mut names = rows.flat_map(|row| row.split('`').skip(1).step_by(2));
        assert!(names.any(|name| format!(".{place}.").contains(&format!(".{name}."))), "{place}");
    }
}
