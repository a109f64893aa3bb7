//! Tests of the start with pods that an earlier process saved.

use super::state::mirror;
use super::*;
use crate::state;

/// Saves the pods `a` and `b` and the mirror pod of `static`.
fn saved() -> tempfile::TempDir {
    let fixture = Fixture::start(prepare);
    fixture.eventually_equal();
    let directory = tempfile::tempdir().unwrap();
    let store = fixture.store();
    let pods = store.pods.values().map(|pod| &*pod.pod);
    state::save(directory.path(), &NodeName::from(NODE), pods).unwrap();
    drop(store);
    directory
}

fn prepare(cluster: &mut Cluster) {
    cluster.create("a");
    cluster.create("b");
    cluster.put(mirror("m", "static"));
}

fn config(directory: &tempfile::TempDir) -> ApiServerConfig {
    ApiServerConfig {
        saved_pods: state::SavedPods::load(directory.path(), &NodeName::from(NODE)).unwrap(),
        first_list_timeout: TIMEOUT,
        ..quick_config()
    }
}

#[test]
fn saved_pods_are_sent_while_the_api_server_is_unavailable() {
    let directory = saved();
    let fixture = Fixture::with_config(config(&directory), |cluster| {
        prepare(cluster);
        // More than the source sends before the test removes the rest.
        (0..10_000).for_each(|_| cluster.refuse("/", 503, "ServiceUnavailable"));
    });
    fixture.eventually("the saved pods", |fixture| fixture.store().has_set);
    assert_eq!(fixture.store().pods.keys().collect::<Vec<_>>(), ["a", "b", "static"]);
    fixture.eventually("saved pods in the report", |fixture| fixture.report().saved_at.is_some());
    fixture.server.change(|cluster| {
        cluster.delete("a");
        cluster.create("c");
        cluster.errors.clear();
    });
    fixture.eventually_equal();
    let store = fixture.store();
    assert_eq!((store.changes, &*store.removed), (2, &["a".to_owned()][..]));
    assert_eq!(fixture.report().saved_at, None);
}

#[test]
fn saved_pods_are_sent_if_the_api_server_does_not_respond() {
    let directory = saved();
    let config = ApiServerConfig { first_list_timeout: Duration::from_millis(10), ..config(&directory) };
    let (listener, store) = (std::net::TcpListener::bind("127.0.0.1:0").unwrap(), Arc::default());
    let address = listener.local_addr().unwrap();
    // The kernel accepts connections, but no program responds.
    let connect = move || -> Result<Client, ConnectError> {
        Ok(Client::try_from(kube_client::Config::new(format!("http://{address}").parse()?))?)
    };
    let sink = {
        let store: Arc<Mutex<StoredPods>> = Arc::clone(&store);
        move |update| store.lock().unwrap().apply(update)
    };
    let _source = spawn(config, connect, sink).unwrap();
    let deadline = Instant::now() + TIMEOUT;
    while store.lock().unwrap().pods.len() != 3 {
        assert!(Instant::now() < deadline, "the saved pods were not sent");
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[test]
fn saved_pods_are_sent_whatever_keeps_the_api_server_from_listing_pods() {
    let directory = saved();
    for (path, code) in
        [("/pods", 429), ("/pods", 500), ("/pods", 403), ("/pods", 410), ("/", 401), ("/", 404)]
    {
        let fixture = Fixture::with_config(config(&directory), |cluster| {
            (0..10_000).for_each(|_| cluster.refuse(path, code, "Refused"));
        });
        fixture.eventually("saved pods in the report", |fixture| fixture.report().saved_at.is_some());
        assert_eq!(fixture.store().pods.keys().collect::<Vec<_>>(), ["a", "b", "static"], "{path}: {code}");
    }
}

#[test]
fn saved_pods_are_sent_while_the_first_list_does_not_end() {
    let config = ApiServerConfig {
        first_list_timeout: Duration::from_millis(200),
        response_timeout: 2 * TIMEOUT,
        ..config(&saved())
    };
    let fixture = Fixture::with_config(config, |cluster| cluster.drops_initial_bookmark = true);
    fixture.eventually("the saved pods", |fixture| fixture.store().pods.len() == 3);
}

#[test]
fn pods_of_a_known_node_are_listed_although_the_node_cannot_be_read() {
    let fixture = Fixture::with_config(config(&saved()), |cluster| {
        cluster.create("new");
        (0..100_000).for_each(|_| cluster.refuse("/nodes/", 500, "InternalError"));
    });
    fixture.eventually_equal();
}

#[test]
fn saved_pods_are_not_sent_if_the_api_server_responds() {
    let directory = saved();
    let fixture = Fixture::with_config(config(&directory), |cluster| cluster.create("new"));
    fixture.eventually_equal();
    assert_eq!((fixture.store().changes, fixture.report().saved_at), (1, None));
}
