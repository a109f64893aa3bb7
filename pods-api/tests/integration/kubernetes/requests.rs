//! Lists, single pods, discovery, and requests that are refused.

use serde_json::{Value, json};

use super::client::{get, get_as, send};
use super::{OTHER, WEB, manifest, setup, version};

#[test]
fn pods_are_listed_and_read() {
    let server = setup()
        .manifest("web.json", &manifest(WEB, "web", "a"))
        .manifest("db.json", &manifest(OTHER, "db", "b"))
        .start();
    let socket = server.kubernetes_socket();
    let list = get(&socket, "/api/v1/pods?limit=500&resourceVersion=0").json();
    assert_eq!((&list["kind"], &list["apiVersion"]), (&json!("PodList"), &json!("v1")));
    let names = |list: &Value| -> Vec<String> {
        let items = list["items"].as_array().unwrap().iter();
        items.map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(names(&list), ["db-node-1", "web-node-1"]);
    let items = list["items"].as_array().unwrap();
    assert!(items.iter().all(|pod| version(pod) <= version(&list) && version(pod) > 0));

    for (query, expected) in [
        ("labelSelector=note%3Da", &["web-node-1"][..]),
        ("labelSelector=note+notin+(a)", &["db-node-1"]),
        ("fieldSelector=spec.nodeName%3Dnode-1", &["db-node-1", "web-node-1"]),
        ("fieldSelector=spec.nodeName%3Dnode-2", &[]),
        ("fieldSelector=metadata.name!%3Dweb-node-1", &["db-node-1"]),
    ] {
        assert_eq!(names(&get(&socket, &format!("/api/v1/pods?{query}")).json()), expected, "{query}");
    }
    assert_eq!(get(&socket, "/api/v1/namespaces/none/pods").json()["items"], json!([]));

    let mut pod = get(&socket, "/api/v1/namespaces/shop/pods/web-node-1").json();
    assert_eq!((pod["kind"].take(), pod["apiVersion"].take()), (json!("Pod"), json!("v1")));
    assert!(pod["metadata"]["creationTimestamp"].is_string(), "{pod}");
    let item = items.iter().find(|item| item["metadata"]["uid"] == WEB).unwrap();
    assert!(["metadata", "spec", "status"].iter().all(|part| item[part] == pod[part]));

    let missing = get(&socket, "/api/v1/namespaces/shop/pods/none");
    assert_eq!(missing.code, 404);
    assert_eq!(missing.json()["reason"], "NotFound");

    let kubelets = get(&socket, "/pods").json();
    assert_eq!((&kubelets["metadata"], names(&kubelets)), (&json!({}), names(&list)));
}

#[test]
fn static_pod_has_the_annotation_of_its_mirror_pod_except_in_the_kubelets_list() {
    const MIRROR: &str = "kubernetes.io/config.mirror";
    let server = setup().manifest("web.json", &manifest(WEB, "web", "a")).start();
    let socket = server.kubernetes_socket();
    let metadata = |list: Value| list["items"][0]["metadata"].clone();
    let only_metadata = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
    for accept in ["application/json", only_metadata] {
        let metadata = metadata(get_as(&socket, "/api/v1/pods", accept).json());
        assert_eq!(metadata["annotations"][MIRROR], WEB, "{accept}");
        assert_eq!(metadata["ownerReferences"], Value::Null);
    }
    let annotations = &metadata(get(&socket, "/pods").json())["annotations"];
    assert!(annotations.is_object() && annotations[MIRROR].is_null(), "{annotations}");
}

#[test]
fn kubectl_gets_tables_and_metadata_informers_get_metadata() {
    let server = setup().manifest("web.json", &manifest(WEB, "web", "a")).start();
    let socket = server.kubernetes_socket();
    let table = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
    let list = get_as(&socket, "/api/v1/pods", table).json();
    assert_eq!((&list["kind"], &list["rows"][0]["cells"][0]), (&json!("Table"), &json!("web-node-1")));
    let pod = get_as(&socket, "/api/v1/namespaces/shop/pods/web-node-1", table).json();
    // The cells contain the age.
    assert_eq!(pod["rows"][0]["object"], list["rows"][0]["object"]);
    let metadata = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";
    let (kind, object) = get_as(&socket, "/api/v1/pods?watch=1", metadata).event().unwrap();
    assert_eq!((&*kind, &object["kind"]), ("ADDED", &json!("PartialObjectMetadata")));
    assert_eq!((&object["metadata"]["labels"], object.get("spec")), (&json!({"note": "a"}), None));
    assert_eq!(get_as(&socket, "/api/v1/pods", "application/cbor").code, 406);
}

#[test]
fn impersonation_is_refused() {
    let server = setup().start();
    for (target, code) in [("/api/v1/pods", 403), ("/pods", 403), ("/api", 200)] {
        let request = format!("GET {target} HTTP/1.0\r\nImpersonate-User: someone\r\n\r\n");
        assert_eq!(send(&server.kubernetes_socket(), &request).code, code, "{target}");
    }
}

#[test]
fn discovery_names_what_the_server_caches() {
    let server = setup().start();
    let socket = server.kubernetes_socket();
    let json = |target: &str| get(&socket, target).json();
    assert_eq!(json("/api")["versions"], json!(["v1"]));
    assert_eq!(json("/apis")["groups"], json!([]));
    let core = json("/api/v1");
    let names: Vec<_> = core["resources"].as_array().unwrap().iter().map(|it| &it["name"]).collect();
    assert_eq!(names, ["pods", "namespaces", "nodes"]);
    assert_eq!(json("/version")["major"], "1");
    for target in ["/healthz", "/livez", "/readyz"] {
        assert_eq!(get(&socket, target).code, 200, "{target}");
    }
}

#[test]
fn other_requests_get_a_status_that_clients_understand() {
    let server = setup().start();
    let socket = server.kubernetes_socket();
    let response = get(&socket, "/api/v1/services");
    assert!(response.headers.iter().any(|header| header == "content-type: application/json"));
    assert_eq!(response.code, 403);
    let status = response.json();
    assert_eq!((&status["kind"], &status["status"]), (&json!("Status"), &json!("Failure")));
    assert_eq!((&status["reason"], &status["code"]), (&json!("Forbidden"), &json!(403)));

    let delete =
        "DELETE /api/v1/namespaces/shop/pods/web HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n";
    assert_eq!(send(&socket, delete).code, 405);
    // The body is not read.
    let create =
        "POST /api/v1/namespaces/shop/pods HTTP/1.1\r\nHost: node\r\nContent-Length: 100000000000\r\n\r\n{";
    assert_eq!(send(&socket, create).code, 405);

    let (_, metrics) = server.http("/metrics");
    for counted in ["other\",code=\"403\"} 1", "other\",code=\"405\"} 2"] {
        let line = format!("pods_api_kubernetes_requests_total{{request=\"{counted}");
        assert!(metrics.lines().any(|found| found == line), "{line}:\n{metrics}");
    }
}
