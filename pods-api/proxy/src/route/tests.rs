use pods_api_core::pod::Revision;

use super::*;
use crate::plan::Version;

const OWN_VERSION: Revision = Revision(1_800_000_000_000_000);

/// Describes the route of a request, which is its method, its target and headers, separated by spaces.
fn route(view: AgentView, has_rule: bool, request: &str) -> String {
    let request = request.replace("OURS", &OWN_VERSION.to_string());
    let mut words = request.split(' ');
    let mut request = Request::builder().method(words.next().unwrap()).uri(words.next().unwrap());
    for (name, value) in words.map(|header| header.split_once(':').unwrap()) {
        request = request.header(name, value);
    }
    let context = RouteContext { view, node: &"n1".into(), has_rule, has_pod: &|_, name| name == "web" };
    let request = request.body(()).unwrap();
    let target = match RequestTarget::parse(&request, OWN_VERSION) {
        Ok(target) => target,
        Err(status) => return status.code.to_string(),
    };
    match Route::of(&request, &target, context) {
        Route::Pods(attributes, _) | Route::Objects(attributes, _) => {
            let Attributes { verb, resource, subresource, namespace, name, label_selector, field_selector } =
                attributes;
            let parts = [verb, resource, subresource, &namespace, &name, &label_selector, &field_selector];
            parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
        }
        Route::Forward if target.version == Version::CacheHistory => "Expired".to_owned(),
        route @ (Route::Forward | Route::ForwardForNode(_)) => {
            match target
                .forwarded_url(
                    request.uri(),
                    (route == Route::ForwardForNode(PodScope::View)).then_some(context.node),
                )
                .unwrap()
            {
                url if url != *request.uri() => format!("Forward(?{})", url.query().unwrap()),
                _ if target.watches_all_pods() => "Forward(WatchOfAllPods)".to_owned(),
                _ if target.is_watch => "Forward(Watch)".to_owned(),
                _ => format!("Forward({})", if target.is_long { "Stream" } else { "Request" }),
            }
        }
        Route::Refuse(status) => status.code.to_string(),
        other => format!("{other:?}"),
    }
}

#[test]
fn views_differ_only_in_lists_that_do_not_select_this_node() {
    for (request, in_node, in_cluster) in [
        ("GET /api/v1/pods?limit=500", "list pods", "Forward(Request)"),
        ("GET /api/v1/pods?watch=1", "watch pods", "Forward(WatchOfAllPods)"),
        ("GET /api/v1/pods?fieldSelector==,spec.nodeName=n2", "Forward(Request)", "Forward(Request)"),
        ("GET /api/v1/watch/pods", "watch pods", "Forward(WatchOfAllPods)"),
        ("GET /api/v1/namespaces/shop/pods?labelSelector=a", "list pods shop a", "Forward(Request)"),
        (
            "GET /api/v1/pods?fieldSelector=spec.nodeName!%3Dn1",
            "list pods spec.nodeName!=n1",
            "Forward(Request)",
        ),
        (
            "GET /api/v1/namespaces/shop/pods?fieldSelector=metadata.name=web",
            "list pods shop web metadata.name=web",
            "Forward(Request)",
        ),
        (
            "GET /api/v1/pods?watch=1&fieldSelector=metadata.name=web",
            "watch pods web metadata.name=web",
            "Forward(Watch)",
        ),
        (
            "GET /api/v1/pods?continue=a",
            "Forward(?continue=a&fieldSelector=spec%2EnodeName%3Dn1)",
            "Forward(Request)",
        ),
        (
            "GET /api/v1/pods accept:application/yaml",
            "Forward(?fieldSelector=spec%2EnodeName%3Dn1)",
            "Forward(Request)",
        ),
        ("GET /api/v1/namespaces//pods", "list pods", "Forward(Request)"),
        ("GET /api/v1/watch/namespaces//pods", "watch pods", "Forward(WatchOfAllPods)"),
        ("GET /api/v1/pods//", "Forward(?fieldSelector=spec%2EnodeName%3Dn1)", "Forward(Request)"),
        ("GET /livez", "Health", "Forward(Request)"),
    ] {
        assert_eq!(route(AgentView::Node, false, request), in_node, "{request}");
        assert_eq!(route(AgentView::Cluster, false, request), in_cluster, "{request}");
    }
}

#[test]
fn other_requests_go_the_same_way_in_both_views() {
    const TABLE: &str = "GET /api/v1/namespaces accept:application/json;as=Table;v=v1;g=meta.k8s.io";
    for (request, expected) in [
        ("GET /api/v1/pods?fieldSelector=spec.nodeName%3Dn1", "list pods spec.nodeName=n1"),
        ("GET /api/v1/namespaces/shop/pods/web", "get pods shop web"),
        ("GET /api/v1/namespaces/shop/pods/web/status", "get pods status shop web"),
        ("GET /api/v1/watch/namespaces/shop/pods/web?fieldSelector=a", "watch pods shop web"),
        ("GET /api/v1/watch/namespaces/shop/pods/web?resourceVersion=OURS", "watch pods shop web"),
        ("GET /api/v1/nodes/n1", "get nodes n1"),
        ("GET /api/v1/nodes/n1?watch=1", "get nodes n1"),
        ("GET /api/v1/nodes?watch=1&fieldSelector=metadata.name%3Dn1", "watch nodes n1 metadata.name=n1"),
        ("GET /api/v1/watch/nodes/n1", "watch nodes n1"),
        ("GET /api/v1/namespaces?labelSelector=a!%3Db", "list namespaces a!=b"),
        ("GET /api/v1/watch/namespaces", "watch namespaces"),
        // The API server counts a namespace as being in itself.
        ("GET /api/v1/namespaces/shop", "get namespaces shop shop"),
        ("GET /version", "Discovery"),
        ("GET /api/v1?timeout=32s", "Discovery"),
        ("GET /apis/apps/v1", "Discovery"),
        ("GET /api/v1/nodes", "Forward(Request)"),
        ("GET /api/v1/nodes/n2", "Forward(Request)"),
        ("GET /api/v1/nodes/n1/proxy/pods", "Forward(Stream)"),
        ("GET /api/v1/namespaces?fieldSelector=status.phase%3DActive", "Forward(Request)"),
        ("GET /api/v1/namespaces?fieldSelector=metadata.name!%3Dshop", "Forward(Request)"),
        ("GET /api/v1/namespaces?continue=abc", "Forward(Request)"),
        (TABLE, "Forward(Request)"),
        ("GET /api/v1/namespaces/shop/pods/web/log?follow=true", "Forward(Stream)"),
        ("GET /apis/apps/v1/replicasets?watch=true", "Forward(Watch)"),
        ("PATCH /api/v1/nodes/n1", "Forward(Request)"),
        ("DELETE /api/v1/namespaces/shop/pods/web", "Forward(Request)"),
        ("GET /api/v1/pods impersonate-group:a", "Forward(Request)"),
        ("GET /api impersonate-user:a", "Forward(Request)"),
        ("GET /api/v1/services?watch=1 upgrade:websocket", "Forward(Watch)"),
        ("POST /api/v1/namespaces/shop/pods/web/exec upgrade:SPDY/3.1 connection:upgrade", "Forward(Stream)"),
        ("GET /api/v1/pods?watch&fieldSelector=spec.nodeName%3Dn2", "Forward(Watch)"),
        // As `kubectl wait` asks for a pod of another node.
        ("GET /api/v1/namespaces/shop/pods?fieldSelector=metadata.name%3Dfar", "Forward(Request)"),
        ("GET /api/v1/namespaces//configmaps", "Forward(Request)"),
        ("GET /api/v1/namespaces//namespaces", "Forward(Request)"),
        ("GET /api/v1/namespaces//pods/web", "Forward(Request)"),
        ("GET /api/v1//namespaces", "Forward(Request)"),
        ("GET //version", "Forward(Request)"),
        ("GET /api/v1/namespaces%2Fshop/pods/w%65b/", "get pods shop web"),
        ("GET /pods/", "KubeletPods"),
        ("GET /api/v1/watch/namespaces/shop/pods/far?resourceVersion=OURS", "Expired"),
        ("GET /api/v1/namespaces?limit=x", "Forward(Request)"),
        ("GET /api/v1/namespaces?watch=1&resourceVersion=OURS", "Expired"),
        ("GET /api/v1/services?resourceVersion=OURS&resourceVersionMatch=Exact", "Expired"),
        ("GET /api/v1/services?a&resourceVersion=OURS&resourceVersionMatch=NotOlderThan", "Forward(?a)"),
        ("GET /api/v1/services?continue=x&resourceVersion=OURS", "Forward(?continue=x&resourceVersion=1)"),
        ("GET /apis/example.com/v1/things?watch=1&resourceVersion=OURS", "Forward(Watch)"),
        ("CONNECT other.example:443", "400"),
        ("OPTIONS *", "400"),
        ("GET /api/%2e%2e/other", "400"),
    ] {
        for view in [AgentView::Node, AgentView::Cluster] {
            assert_eq!(route(view, false, request), expected, "{request}");
        }
    }
}

#[test]
fn with_a_rule_no_request_for_pods_is_forwarded() {
    for request in [
        "GET /api/v1/pods",
        "GET /pods",
        "GET /api/v1/%70ods",
        "GET /api/v1/namespaces//pods",
        "GET /api/v1/watch/namespaces/%2Fpods",
        "GET /api/v1/pods?includeUninitialized=true",
        "GET /api/v1/namespaces%2Fshop/pods",
        "GET /api/v1/watch/namespaces/shop/pods",
        "GET /api/v1/namespaces/shop/pods/web/log",
        "PATCH /api/v1/namespaces/shop/pods/web",
        "GET /api/v1/pods impersonate-user:a",
    ] {
        assert_eq!(route(AgentView::Cluster, true, request), "ByRule", "{request}");
    }
    for path in [
        "//api/v1//pods/",
        "/api/v1/pods//",
        "/apis//v1/pods",
        "/api/v1/namespaces//shop/pods",
        "/api/v1/namespaces/shop%252Fpods",
        "/api/v1/proxy/nodes/n1/pods",
        "/api/v1/nodes/n1/proxy/pods",
        "/api/v1/nodes/n2:10250/proxy//runningpods/",
        "/api/v1/pods?shardSelector=a",
    ] {
        assert_eq!(route(AgentView::Cluster, true, &format!("GET {path}")), "403", "{path}");
    }
    for path in
        ["/", "/api/v1/namespaces//services", "/api/v1/nodes/n1/proxy//metrics", "/apis/a/v1/roles/b%3Ac"]
    {
        assert!(route(AgentView::Cluster, true, &format!("GET {path}")).starts_with("Forward"), "{path}");
    }
    assert_eq!(route(AgentView::Cluster, true, "GET /api/v1/namespaces"), "list namespaces");
    assert_eq!(route(AgentView::Cluster, true, "GET /api/v1/services"), "Forward(Request)");
}
