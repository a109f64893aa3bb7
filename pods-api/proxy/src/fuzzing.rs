//! Gives arbitrary bytes to the parsers of this module, for the fuzz targets and a test. A function panics if
//! a rule is broken.

use http::{HeaderValue, Request};
use pods_api_core::apiserver::{Event, MediaType, WatchEvent, read_event};
use pods_api_core::objects::{ObjectCache, ObjectKind, decode};
use pods_api_core::pod::Revision;

use super::accounts::AgentView;
use super::event_start::EventStart;
use super::forward::request_head;
use super::route::{Route, RouteContext};
use super::target::RequestTarget;

/// Routes a request, and checks that it gets past no access rule, and is forwarded with only the verified
/// token. The lines of `text` are the method, the URL, and then the headers.
pub fn route_request(text: &str) {
    let mut lines = text.lines();
    let Some(method) = lines.next() else { return };
    let Some(uri) = lines.next() else { return };
    let mut builder = Request::builder().method(method).uri(uri);
    for (name, value) in lines.filter_map(|line| line.split_once(':')) {
        builder = builder.header(name, value);
    }
    let Ok(request) = builder.body(()) else { return };
    let Ok(target) = RequestTarget::parse(&request, Revision(u64::MAX)) else { return };

    for (view, has_rule) in
        [(AgentView::Node, false), (AgentView::Cluster, false), (AgentView::Cluster, true)]
    {
        let route = Route::of(
            &request,
            &target,
            RouteContext { view, node: &"n1".into(), has_rule, has_pod: &|_, _| true },
        );
        // `ByRule` serves pods without an RBAC check, so only an agent with an access rule may get it.
        assert!(has_rule || route != Route::ByRule, "pods are served without a review");
        // For an agent with a rule, a request for pods must be answered by that rule, or be refused.
        let is_kept_here = matches!(route, Route::ByRule | Route::Refuse(_));
        assert!(!has_rule || is_kept_here || target.path.resource != "pods", "pods get past an access rule");
    }

    // Forwarding must keep the path, and pass on no identity but the verified token.
    let url = target.forwarded_url(request.uri(), Some(&"n1".into()));
    assert!(url.is_none_or(|url| url.path() == request.uri().path()));
    let token = HeaderValue::from_static("Bearer verified");
    let forwarded = request_head(request, &token, [127, 0, 0, 1].into());
    assert!(forwarded.headers().get_all("authorization").iter().eq([&token]));
    assert!(!forwarded.headers().keys().any(|name| name == "host" || name.as_str().starts_with("x-remote-")));
}

/// Checks that the first half of `text`, as a watch event, has the same resource version as the whole or
/// none. Then applies each line as an event to a cache of namespaces, which must not panic.
pub fn apply_events(text: &[u8]) {
    for media_type in [MediaType::Json, MediaType::Protobuf] {
        let whole = EventStart { media_type, bytes: text }.version();
        let cut = EventStart { media_type, bytes: &text[..text.len() / 2] }.version();
        assert!(cut.is_none() || cut == whole, "the start of an event has another version than the event");
    }

    let cache = ObjectCache::new(ObjectKind::Namespace, None);
    for line in text.split(|byte| *byte == b'\n') {
        if let Ok(WatchEvent::Changed(object) | WatchEvent::Deleted(object)) =
            read_event(MediaType::Json, &line.to_vec().into())
            && let Ok(object) = decode(&object, &imbl::OrdMap::new())
        {
            // The length of the line chooses the kind of event, so that the fuzzer reaches both.
            let event = if line.len() % 2 == 0 { Event::Changed(object) } else { Event::Deleted(object) };
            cache.apply(event, &pods_api_core::pod::Snapshot::default());
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const REQUEST: &str = "(GET|GET|PUT|CONNECT)\n(/api/v1|/api/v1/watch|/apis|http://a)\
        (/(pods|nodes|namespaces|n1|status|%2e|%2F|%ff|[ -~]{0,2})){0,5}\
        [?](&(watch|fieldSelector|labelSelector|resourceVersion|continue)=(1|metadata.name%3Dn1|[!-~]{0,4})){0,3}\
        (\n(accept|upgrade|connection|host|authorization|X-Remote-User):[ -~]{0,12}){0,3}";
    const EVENTS: &str = r#"(\{"type":"(ADDED|DELETED|BOOKMARK|ERROR|)","object":\{"metadata":(1|\{"name":("a"|"b"|1),"resourceVersion":"-?[0-9]{0,2}"(,"labels":(null|1|\{\}))?\})\}\}\n){0,8}"#;

    proptest! {
        #[test]
        fn no_request_breaks_a_rule(request in REQUEST) {
            route_request(&request);
        }

        #[test]
        fn no_event_panics(events in EVENTS) {
            apply_events(events.as_bytes());
        }
    }
}
