//! The stream of namespaces and the Node, with an API server that the tests control. `cluster::metadata` has
//! the real one.

mod deleted_pods;
mod kubernetes_api;

use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, Instant};

use pods_api_fake_apiserver::{FakeApiServer, TlsListener};
use pods_api_proto::podsapi::v1::ObjectKind::{Namespace, Node};
use pods_api_proto::podsapi::v1::kind_status::State;
use pods_api_wire::{encode_pod, parse_json};
use serde_json::json;
use tempfile::TempDir;
use tonic::Code;

use crate::harness::{Server, Setup, TIMEOUT, eventually, succeed};
use crate::raw::RawClient;
use crate::support::metadata::MetadataFollower;

const WATCH: &str = "/podsapi.v1.Metadata/Watch";

/// A cluster with the namespaces `kube-system`, `shop` and `bank`. The last two have a pod on the node.
struct Cluster {
    api_server: FakeApiServer,
    _listener: TlsListener,
    files: TempDir,
}

impl Cluster {
    fn new() -> Self {
        let api_server = FakeApiServer::new(|pod| {
            encode_pod(&parse_json(pod.to_string().as_bytes()).unwrap()).unwrap().to_vec()
        });
        api_server.change(|cluster| {
            cluster.put("namespaces", json!({"metadata": {"name": "kube-system", "uid": "cluster-1"}}));
            cluster.add_namespace("bank");
            cluster.create("web");
            let metadata = json!({"namespace": "bank", "name": "teller", "uid": "teller"});
            cluster.put("pods", json!({"metadata": metadata, "spec": {"nodeName": "node-1"}}));
        });
        let listener = api_server.listen();
        let files = tempfile::tempdir().unwrap();
        let kubeconfig = json!({
            "clusters": [{"name": "c", "cluster": {"server": listener.url, "insecure-skip-tls-verify": true}}],
            "users": [{"name": "u", "user": {"token": "t"}}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
            "current-context": "x",
        });
        fs::write(files.path().join("kubeconfig"), kubeconfig.to_string()).unwrap();
        Self { api_server, _listener: listener, files }
    }

    fn start(&self, arguments: &[&str]) -> Server {
        let files = self.files.path().display();
        let own = [format!("--kubeconfig={files}/kubeconfig"), format!("--state-dir={files}/state")];
        Setup::new().arguments(&["--sources=apiserver", &own[0], &own[1]]).arguments(arguments).start()
    }

    fn label_shop(&self, team: &str) {
        let metadata = json!({"name": "shop", "uid": "shop-1", "labels": {"team": team}});
        self.api_server.cluster().put("namespaces", json!({"metadata": metadata}));
    }

    /// The lists and watches of namespaces and of nodes.
    fn requests(&self) -> [usize; 2] {
        ["/namespaces?", "/nodes?"].map(|text| self.api_server.count(text))
    }
}

fn until_team(client: &mut MetadataFollower, team: &str) {
    let team = Some(team.to_owned());
    client.until("the label", |seen| {
        seen.get(Namespace, "shop").is_some_and(|shop| shop.labels.get("team") == team.as_ref())
    });
}

/// The rule for the user of the test, with these options.
fn rule(options: &str) -> String {
    format!("uid={}{options}", rustix::process::geteuid().as_raw())
}

#[test]
fn ten_clients_cost_one_request_for_each_kind_and_no_client_costs_none() {
    let cluster = Cluster::new();
    let server = cluster.start(&[]);
    assert!(!succeed(&mut server.client_command(&["doctor"])).contains("metadata"));
    assert_eq!(cluster.requests(), [0, 0]);

    let mut of_node = MetadataFollower::new(&server.socket(), &[Node]);
    assert_eq!(of_node.until_state(State::Current).names(), ["node-1"]);
    eventually("the watch", TIMEOUT, || (cluster.requests() == [0, 1]).then_some(()));

    let mut clients: Vec<_> = (0..10).map(|_| MetadataFollower::new(&server.socket(), &[])).collect();
    for client in &mut clients {
        let seen = client.until_state(State::Current);
        assert_eq!(seen.names(), ["bank", "shop", "node-1"]);
        assert_eq!(seen.statuses[&Namespace].cluster_uid, "cluster-1");
    }
    cluster.label_shop("red");
    for client in &mut clients {
        until_team(client, "red");
    }
    assert_eq!(cluster.requests(), [1, 1]);

    let watchers = succeed(&mut server.client_command(&["get", "watches", "-o", "wide"]));
    assert_eq!(watchers.matches("podsapi.v1.Metadata").count(), 11, "{watchers}");
    drop(clients);
    let ended = r#"pods_api_node_requests_total{method="WatchMetadata",status_code="Canceled"}"#;
    eventually("the calls to be counted", TIMEOUT, || (server.metric(ended) == Some(10.0)).then_some(()));
}

#[test]
fn missing_permission_is_explained_and_one_that_is_granted_later_works() {
    let cluster = Cluster::new();
    cluster.api_server.cluster().forbidden_resource = Some("namespaces");
    let server = cluster.start(&[]);
    assert!(server.client(&["doctor"]).status.success(), "nobody has asked");

    let mut client = MetadataFollower::new(&server.socket(), &[]);
    let seen = client.until("the Node", |seen| seen.get(Node, "node-1").is_some());
    assert_eq!(seen.names(), ["node-1"]);
    let seen = client.until("the refusal", |seen| seen.statuses[&Namespace].state() == State::Forbidden);
    assert!(seen.statuses[&Namespace].reason.contains("may not list and watch namespaces"));
    let doctor = server.client(&["doctor"]);
    assert!(
        !doctor.status.success() && String::from_utf8_lossy(&doctor.stdout).contains("grant it"),
        "{doctor:?}"
    );

    cluster.api_server.cluster().forbidden_resource = None;
    assert_eq!(client.until_state(State::Current).names(), ["bank", "shop", "node-1"]);
    assert!(server.client(&["doctor"]).status.success());
}

#[test]
fn server_without_the_api_server_says_so() {
    let server = Setup::new().examples().start();
    let mut client = MetadataFollower::new(&server.socket(), &[]);
    let seen = client.until_state(State::NoApiServer);
    assert!(seen.objects.is_empty() && seen.statuses.len() == 2, "{seen:?}");
}

#[test]
fn saved_objects_are_served_after_a_restart_in_an_outage() {
    let cluster = Cluster::new();
    let mut server = cluster.start(&[]);
    let mut client = MetadataFollower::new(&server.socket(), &[]);
    cluster.label_shop("red");
    until_team(&mut client, "red");
    let before = client.until_state(State::Current).objects.clone();
    drop(client);

    cluster.api_server.set_unreachable(true);
    assert!(server.stop().success());
    server.restart();
    let mut client = MetadataFollower::new(&server.socket(), &[]);
    let seen = client.until_state(State::Outdated);
    assert_eq!((&seen.objects, &*seen.statuses[&Namespace].cluster_uid), (&before, "cluster-1"));
    assert!(seen.statuses[&Node].reason.contains("the API server"), "{seen:?}");

    cluster.label_shop("blue");
    cluster.api_server.set_unreachable(false);
    until_team(&mut client, "blue");
}

#[test]
fn namespaces_are_whole_after_kills_at_random_moments() {
    const TEAMS: u64 = 30;
    let cluster = Cluster::new();
    // The changes go round the namespaces, so each whole state has consecutive numbers.
    let change = |number: u64| {
        let metadata =
            json!({"name": format!("team-{}", number % TEAMS), "labels": {"number": number.to_string()}});
        cluster.api_server.cluster().put("namespaces", json!({"metadata": metadata}));
    };
    for number in 0..TEAMS {
        change(number);
        let metadata =
            json!({"namespace": format!("team-{number}"), "name": "app", "uid": number.to_string()});
        cluster
            .api_server
            .cluster()
            .put("pods", json!({"metadata": metadata, "spec": {"nodeName": "node-1"}}));
    }
    let mut server = cluster.start(&[]);
    MetadataFollower::new(&server.socket(), &[Namespace]).until_state(State::Current);
    assert!(server.stop().success());

    let seed = fastrand::u64(..);
    let mut random = fastrand::Rng::with_seed(seed);
    let mut next = TEAMS;
    let mut oldest_saved = 0;
    for round in 0..6 {
        server.restart();
        MetadataFollower::new(&server.socket(), &[Namespace]).until_state(State::Current);
        // Saves are a second apart. Many changes replace the file, and few are appended to its journal.
        let kill_at = Instant::now() + Duration::from_millis(random.u64(..2500));
        while Instant::now() < kill_at {
            change(next);
            next += 1;
            std::thread::sleep(Duration::from_millis(if round % 2 == 0 { 10 } else { 200 }));
        }
        server.kill();

        cluster.api_server.set_unreachable(true);
        server.restart();
        let mut client = MetadataFollower::new(&server.socket(), &[Namespace]);
        let seen = client.until_state(State::Outdated);
        let numbers = seen.objects.values().filter_map(|it| it.labels.get("number")?.parse().ok());
        let numbers: BTreeSet<u64> = numbers.collect();
        let oldest = *numbers.first().unwrap();
        assert_eq!(numbers, (oldest..oldest + TEAMS).collect(), "seed {seed}");
        assert!(oldest >= oldest_saved && !server.log().contains("unusable"), "seed {seed}");
        oldest_saved = oldest;
        server.kill();
        cluster.api_server.set_unreachable(false);
    }
}

#[test]
fn change_of_a_namespace_is_appended_and_survives_a_crash() {
    let cluster = Cluster::new();
    let file = cluster.files.path().join("state/namespaces");
    let has = |name: &str, text: &[u8]| {
        let content = fs::read(file.with_file_name(name)).unwrap_or_default();
        content.windows(text.len()).any(|part| part == text)
    };
    let mut server = cluster.start(&[]);
    MetadataFollower::new(&server.socket(), &[Namespace]).until_state(State::Current);
    eventually("the file", TIMEOUT, || has("namespaces", b"bank").then_some(()));
    assert!(server.metric("pods_api_namespace_bytes") > Some(1000.0));
    cluster.label_shop("purple");
    eventually("the journal", TIMEOUT, || has("namespaces.journal", b"purple").then_some(()));
    server.kill();
    assert!(!has("namespaces", b"purple"));

    cluster.api_server.set_unreachable(true);
    server.restart();
    until_team(&mut MetadataFollower::new(&server.socket(), &[Namespace]), "purple");
    assert!(server.stop().success());
    server.restart();
    until_team(&mut MetadataFollower::new(&server.socket(), &[Namespace]), "purple");
}

#[test]
fn list_of_namespaces_that_fails_does_not_end_the_other_watches() {
    let cluster = Cluster::new();
    let server = cluster.start(&[]);
    cluster.api_server.cluster().refuse("/namespaces?", 504, "Timeout");
    MetadataFollower::new(&server.socket(), &[]).until_state(State::Current);
    eventually("the watch of namespaces", TIMEOUT, || {
        (cluster.api_server.count("/namespaces?watch") > 1).then_some(())
    });
    let cluster = cluster.api_server.cluster();
    let watches = cluster.requests.iter().filter(|request| request.target.contains("watch=1"));
    assert_eq!(watches.map(|watch| watch.connection).collect::<BTreeSet<_>>().len(), 1);
}

#[test]
fn saved_objects_are_read_only_when_a_client_asks() {
    let cluster = Cluster::new();
    let file = cluster.files.path().join("state/namespaces");
    fs::create_dir(file.parent().unwrap()).unwrap();
    fs::write(&file, "damaged").unwrap();
    let server = cluster.start(&[]);
    MetadataFollower::new(&server.socket(), &[Node]).until_state(State::Current);
    assert!(!file.with_extension("unusable").exists());
    MetadataFollower::new(&server.socket(), &[Namespace]).until_state(State::Current);
    assert!(file.with_extension("unusable").exists());
}

#[test]
fn restricted_caller_needs_the_method_and_gets_only_its_namespaces() {
    let cluster = Cluster::new();
    for (options, advice) in [
        (",namespaces=shop", "option methods=list+get+watch+lookup+metadata "),
        (",profile=no-env", "option methods=list+get+watch+lookup+metadata "),
        (",methods=watch,fields=spec,status", "option methods=watch+metadata "),
    ] {
        let server = cluster.start(&["--allow", &rule(options)]);
        let answer = RawClient::connect(&server.socket()).run(WATCH, &[], &[]);
        let (code, message) = answer.status();
        assert!(code == Code::PermissionDenied && message.contains(advice), "{message}");
    }
    assert_eq!(cluster.requests(), [0, 0]);

    let server = cluster.start(&["--allow", &rule(",namespaces=shop,methods=metadata")]);
    let mut client = MetadataFollower::new(&server.socket(), &[Namespace]);
    let seen = client.until_state(State::Current);
    assert_eq!((seen.names(), &*seen.statuses[&Namespace].cluster_uid), (vec!["shop"], "cluster-1"));
}

#[test]
fn rule_with_all_methods_on_pods_stays_unrestricted_but_lacks_the_stream() {
    let server = Setup::new().arguments(&["--allow", &rule(",methods=list+get+watch+lookup")]).start();
    assert_eq!(RawClient::connect(&server.socket()).run(WATCH, &[], &[]).code(), Code::PermissionDenied);
    let doctor = succeed(&mut server.client_command(&["doctor"]));
    assert!(doctor.contains("accepting connections"), "only an unrestricted caller gets details: {doctor}");
}

#[test]
fn invalid_requests_are_refused() {
    let server = Setup::new().start();
    let mut client = RawClient::connect(&server.socket());
    // The kinds 0 and 7, and a message that breaks off.
    for message in [&[8, 0][..], &[8, 7], &[10, 9]] {
        assert_eq!(client.run(WATCH, message, &[]).code(), Code::InvalidArgument, "{message:?}");
    }
    for name in ["x-kubernetes-fieldmask", "x-pods-api-resume", "x-pods-api-labels", "x-pods-api-slow"] {
        assert_eq!(client.run(WATCH, &[], &[(name, "!!")]).code(), Code::InvalidArgument, "{name}");
    }
}
