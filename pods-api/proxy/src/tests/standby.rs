//! How the standby looks up the pod of a caller.

use pods_api_fake_apiserver::Object;

use super::*;

/// The pod `shop/web` with this UID.
fn web(uid: &str) -> Object {
    let metadata = json!({"uid": uid, "name": "web", "namespace": "shop"});
    json!({"metadata": metadata, "spec": {"nodeName": NODE}}).into()
}

/// Lets a new standby look for the pod `web`. The error is the status that the caller gets.
async fn find_web(server: &FakeApiServer) -> Result<(), u16> {
    let (state, token) = (TempDir::new().unwrap(), token_of("web"));
    let proxy = proxy(&MemoryAccess::new(server), &watch::Sender::default(), &state);
    let (standby, _api) = proxy.into_standby(Policy::new(Vec::new()), shares());
    let token = ServiceAccountToken::read_at_any_time(&token).unwrap();
    standby.find_pod(&token).await.map_err(|status| status.code)
}

#[tokio::test(start_paused = true)]
async fn caller_is_found_with_one_request_while_etcd_is_down() {
    let server = fake_api_server();
    server.cluster().put("pods", web("web"));
    server.cluster().lacks_etcd = 0..usize::MAX;
    assert_eq!(find_web(&server).await, Ok(()));
    assert_eq!(server.count("metadata.name%3Dweb"), 1);
}

#[tokio::test(start_paused = true)]
async fn only_a_consistent_read_rejects_a_token() {
    for cached in [vec![], vec![web("predecessor")]] {
        let server = fake_api_server();
        server.cluster().stale = Some((1, cached));
        assert_eq!(find_web(&server).await, Err(401));
        server.cluster().put("pods", web("web"));
        assert_eq!(find_web(&server).await, Ok(()));
        server.cluster().lacks_etcd = 0..usize::MAX;
        assert_eq!(find_web(&server).await, Err(429));
    }
}
