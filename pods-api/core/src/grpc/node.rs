//! `podsapi.v1.Node`: looks up pods, describes the caller and the server, and lists the open watches.
//!
//! Runs as a tower service on the control thread. The workers answer most lookups themselves, see
//! [`answer_at_once`](super::lookup::answer_at_once). The other calls are rare.

use std::sync::Arc;

use pods_api_proto::podsapi::v1::node_server::Node;
use pods_api_proto::podsapi::v1::{
    LookupRequest, LookupResponse, StatusRequest, StatusResponse, Watcher, WatchersRequest, WatchersResponse,
    WhoAmIRequest, WhoAmIResponse,
};
use tokio_util::sync::CancellationToken;

use super::counters::Api;
use super::head::Metadata;
use super::lookup;
use super::options::LastMask;
use super::status::Status;
use super::tower::CountedAnswer;
use crate::access::Resource;
use crate::pod::Snapshot;
use crate::service::{Caller, Lookups, Refusal, Service};
use crate::watch::{Contract, WatchKind, WatcherInfo};

/// The longest field mask, selector and path in a Watchers response, in bytes. Longer ones are shortened: a
/// caller can have a thousand watches with 16 KiB of options each, and the response must fit into a message
/// of 4 MiB.
const MAX_TEXT_BYTES: usize = 256;

/// The service `podsapi.v1.Node`.
#[derive(Debug)]
pub(super) struct NodeService {
    service: Arc<Service>,
    lookups: Arc<Lookups>,
    /// The server cancels it when lookups must stop waiting.
    ending: CancellationToken,
}

impl NodeService {
    pub(super) fn new(service: Arc<Service>, ending: CancellationToken) -> Self {
        Self { lookups: Lookups::new(&service), service, ending }
    }

    /// Answers a lookup that the worker has passed on. It can wait for the pod, unless the server stops.
    async fn look_up(
        &self,
        request: tonic::Request<LookupRequest>,
        caller: &Caller,
    ) -> Result<tonic::Response<LookupResponse>, Status> {
        // The call waits for its turn first, because parsing a field mask takes time and memory.
        caller.share.take_turn().await;

        let (metadata, _, request) = request.into_parts();
        let (key, wait) = lookup::parse(request)?;
        let wait = self.unless_ending(self.lookups.wait_for_caller(&self.service, caller, wait)).await?;

        let reader = self.service.reader(caller)?;
        let metadata = Metadata::of_tower(metadata.as_ref());
        let fields = metadata.fields(reader, &mut LastMask::default())?;
        metadata.refuse_selectors()?;

        let found = self.unless_ending(self.lookups.find(reader, &key, &fields, wait)).await;
        let found = found.map_err(lookup::failure)?;

        // The pod counts in the caller's share until the connection has taken the answer.
        let mut counted = caller.share.take_none(Resource::Bytes);
        counted.set(found.pod.len());
        counted.check().map_err(Refusal::from)?;
        let mut response = tonic::Response::new(lookup::response(found));
        response.extensions_mut().insert(CountedAnswer::new(counted));
        Ok(response)
    }

    async fn unless_ending<T>(
        &self,
        waiting: impl Future<Output = Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        tokio::select! {
            biased;
            outcome = waiting => outcome,
            () = self.ending.cancelled() => Err(Refusal::ShuttingDown),
        }
    }

    /// Answers WhoAmI. What the server does not know about the caller stays empty.
    fn identify(&self, caller: &Caller) -> WhoAmIResponse {
        let peer = &caller.peer;
        let mut response = WhoAmIResponse {
            pid: peer.pid.map_or(0, |pid| pid.as_raw()),
            uid: peer.uid,
            gid: peer.gid,
            known: peer.is_known(),
            executable: peer.executable.as_deref().unwrap_or_default().to_owned(),
            rule: self.service.rule_of(caller).unwrap_or_default().to_owned(),
            ..Default::default()
        };
        if let Some(pod) = self.service.pod_of(caller) {
            response.pod_uid = pod.uid.to_string();
            if let Some((namespace, name)) = pod.name {
                response.pod_namespace = namespace.to_string();
                response.pod_name = name.to_string();
            }
            response.container_id = pod.container_id.map(|id| id.to_string()).unwrap_or_default();
            response.container_name = pod.container_name.map(|name| name.to_string()).unwrap_or_default();
        }
        response
    }

    fn list_watches(&self, caller: &Caller) -> Result<WatchersResponse, Status> {
        let watches = self.service.watchers(caller)?;
        let pods = self.service.store.load_full();
        let watchers = watches.iter().map(|watch| describe(watch, &pods));
        Ok(WatchersResponse { watchers: watchers.collect() })
    }
}

/// Returns the caller, which the connection adds to each request.
fn caller_of<M>(request: &tonic::Request<M>) -> Arc<Caller> {
    request.extensions().get::<Arc<Caller>>().expect("each connection adds its caller").clone()
}

fn to_tonic(status: &Status) -> tonic::Status {
    match status.details() {
        Some(details) => tonic::Status::with_details(status.code, status.short_message(), details.into()),
        None => tonic::Status::new(status.code, status.short_message()),
    }
}

#[tonic::async_trait]
impl Node for NodeService {
    async fn lookup(
        &self,
        request: tonic::Request<LookupRequest>,
    ) -> Result<tonic::Response<LookupResponse>, tonic::Status> {
        let caller = caller_of(&request);
        self.look_up(request, &caller).await.map_err(|status| to_tonic(&status))
    }

    async fn who_am_i(
        &self,
        request: tonic::Request<WhoAmIRequest>,
    ) -> Result<tonic::Response<WhoAmIResponse>, tonic::Status> {
        Ok(tonic::Response::new(self.identify(&caller_of(&request))))
    }

    async fn watchers(
        &self,
        request: tonic::Request<WatchersRequest>,
    ) -> Result<tonic::Response<WatchersResponse>, tonic::Status> {
        let watches = self.list_watches(&caller_of(&request));
        watches.map(tonic::Response::new).map_err(|status| to_tonic(&status))
    }

    async fn status(
        &self,
        request: tonic::Request<StatusRequest>,
    ) -> Result<tonic::Response<StatusResponse>, tonic::Status> {
        let status =
            self.service.status(&caller_of(&request)).map_err(|refusal| to_tonic(&refusal.into()))?;
        Ok(tonic::Response::new(status.into()))
    }
}

/// Translates the description of a watch. Finds the name of its caller's pod in `pods`.
fn describe(info: &WatcherInfo, pods: &Snapshot) -> Watcher {
    let pod = info.caller.pod();
    let record = pod.and_then(|uid| pods.get(uid.as_str()));
    let selector = info.selector.as_ref();
    let namespace = selector.and_then(|selector| selector.namespace());
    let visible = selector.and_then(|selector| selector.visible_namespaces()).unwrap_or_default();
    let visible_names: Vec<_> = visible.iter().map(ToString::to_string).collect();
    let api = match info.kind {
        WatchKind::Pods(Contract::V1alpha1) => Api::V1alpha1.as_str(),
        WatchKind::Pods(Contract::Documented) => Api::Documented.as_str(),
        WatchKind::KubernetesPods => "kubernetes",
        WatchKind::KubernetesObjects(resource) => &format!("kubernetes/{resource}"),
        WatchKind::Containers => Api::Node.as_str(),
        WatchKind::Metadata => "podsapi.v1.Metadata",
    };
    Watcher {
        id: info.id.0,
        server_api_version: api.to_owned(),
        pid: info.caller.pid.map_or(0, |pid| pid.as_raw()),
        uid: info.caller.uid,
        executable: shortened(info.caller.executable.as_deref().unwrap_or_default().to_owned()),
        // Fails only for a watch that is older than 292 years.
        age: info.opened.elapsed().try_into().ok(),
        synced: info.synced,
        sent: info.sent,
        pending: info.pending,
        field_mask: shortened(info.fields.to_string()),
        namespace: namespace.map(ToString::to_string).unwrap_or_default(),
        label_selector: selector.map(|selector| shortened(selector.to_string())).unwrap_or_default(),
        coalesce: info.coalesce,
        pod_uid: pod.map(ToString::to_string).unwrap_or_default(),
        pod_namespace: record.map(|record| record.namespace().to_string()).unwrap_or_default(),
        pod_name: record.map(|record| record.name().to_string()).unwrap_or_default(),
        sent_bytes: info.sent_bytes,
        address: info.caller.address.map(|address| address.to_string()).unwrap_or_default(),
        visible_namespaces: shortened(visible_names.join(",")),
    }
}

/// Shortens a text to [`MAX_TEXT_BYTES`]. A list ends after one of its commas, so that no element is cut.
fn shortened(mut text: String) -> String {
    const END: &str = "...";
    if text.len() > MAX_TEXT_BYTES {
        text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES - END.len()));
        if let Some(comma) = text.rfind(',') {
            text.truncate(comma + 1);
        }
        text.push_str(END);
    }
    text
}

#[cfg(test)]
mod tests {
    use pods_api_proto::k8s::io::api::core::v1::Pod;
    use pods_api_proto::podsapi::v1::lookup_request::Key;
    use prost::Message as _;

    use super::super::testing::{Client, Node, begin, end};
    use super::{LookupRequest, LookupResponse, MAX_TEXT_BYTES, shortened};
    use crate::pod::testing::decode_message;

    const LOOKUP: &str = "/podsapi.v1.Node/Lookup";
    const WATCHERS: &str = "/podsapi.v1.Node/Watchers";

    #[test]
    fn lookup_returns_the_requested_fields() {
        let node = Node::default();
        let mut client = node.connect(0);
        let request =
            LookupRequest { key: Some(Key::PodUid("u0".into())), ..Default::default() }.encode_to_vec();
        let mut look_up = |stream, metadata| {
            client.send(&[begin(stream, LOOKUP, &[metadata]), end(stream, &request)].concat());
            node.run_services();
            client.wake();
            let answer = client.answer(stream);
            match answer.status() {
                ("0", _) => {
                    let pod = decode_message::<LookupResponse>(&answer.body).pod;
                    Ok(Pod::decode(pod).unwrap().metadata.unwrap())
                }
                (code, message) => Err(format!("{code} {message}")),
            }
        };
        let whole = look_up(1, ("x-request-id", "1")).unwrap();
        assert_eq!((whole.uid(), whole.name()), ("u0", "pod-u0"));
        let masked = look_up(3, ("x-kubernetes-fieldmask", "metadata.uid")).unwrap();
        assert_eq!((masked.uid(), masked.name()), ("u0", ""));
        let error = look_up(5, ("x-kubernetes-fieldmask", "metadata.id")).unwrap_err();
        assert!(error.starts_with("3 ") && error.contains("metadata.id"), "{error}");
        let error = look_up(7, ("x-pods-api-fieldmask", "metadata.uid")).unwrap_err();
        assert!(error.starts_with("3 ") && error.contains("x-pods-api-fieldmask"), "{error}");
        let error = look_up(9, ("x-pods-api-labels", "app=web")).unwrap_err();
        assert!(error.starts_with("3 ") && error.contains("x-pods-api-labels"), "{error}");
    }

    #[test]
    fn worker_answers_lookups_of_known_pods() {
        let node = Node::default();
        let mut client = node.connect(0);
        let request = |key| LookupRequest { key: Some(key), ..Default::default() }.encode_to_vec();
        client.call(1, LOOKUP, &request(Key::PodUid("u0".into())));
        assert_eq!((client.answer(1).status().0, client.answer(1).messages()), ("0", 1));
        client.call(3, LOOKUP, &request(Key::PodUid("other".into())));
        client.call(5, LOOKUP, &request(Key::Pid(1)));
        assert!([3, 5].iter().all(|stream| !client.answer(*stream).has_ended), "the service continues these");
        node.run_services();
        client.wake();
        assert_eq!(client.answer(3).status().0, "5");
    }

    #[test]
    fn list_is_shortened_after_one_of_its_elements() {
        let short = "metadata.name,status.phase".to_owned();
        assert_eq!(shortened(short.clone()), short);
        let list = shortened("metadata.name,".repeat(30));
        assert!(list.len() <= MAX_TEXT_BYTES && list.ends_with(",metadata.name,..."), "{list}");
        assert_eq!(shortened("ä".repeat(300)).len(), MAX_TEXT_BYTES - 1, "characters stay whole");
    }

    // Otherwise, a caller could make the server create responses of many megabytes.
    #[test]
    fn long_options_of_watches_are_shortened() {
        let node = Node::default();
        let mut client: Client = node.connect(0);
        let labels = (0..60).map(|number| format!("!{}{number}", "k".repeat(50)));
        let labels = labels.collect::<Vec<_>>().join(",");
        for stream in (1..200).step_by(2) {
            let watch = begin(stream, "/v1alpha1.Pods/WatchPods", &[("x-pods-api-labels", &labels)]);
            client.send(&[watch, end(stream, &[])].concat());
        }
        client.call(201, WATCHERS, &[]);
        node.run_services();
        client.wake();
        let answer = client.answer(201);
        assert_eq!((answer.status().0, answer.messages()), ("0", 1));
        assert!(answer.body.len() < 100 * 1024, "{} bytes for 100 watches", answer.body.len());
    }
}
