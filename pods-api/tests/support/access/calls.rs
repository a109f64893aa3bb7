//! Calls all services on one connection, and decodes the responses.

use std::collections::HashMap;
use std::os::unix::net::UnixStream;
use std::path::Path;

use pods_api_proto::k8s::io::api::core::v1::Pod;
use pods_api_proto::podsapi::v1::lookup_request::Key;
use pods_api_proto::podsapi::v1::{
    LookupRequest, LookupResponse, WatchersRequest, WatchersResponse, WhoAmIRequest, WhoAmIResponse,
};
use pods_api_proto::v1alpha1::{EventType, GetPodRequest, GetPodResponse, ListPodsResponse, WatchPodsEvent};
use prost::Message;
use tonic::Code;

use crate::raw::{Answer, RawClient};

/// Request metadata.
pub(crate) type RequestFields<'a> = &'a [(&'a str, &'a str)];

/// The code and the message of the gRPC status of a failed call.
pub(crate) type CallError = (Code, String);

/// The names of both services. ListPods and GetPod have the same messages in both.
pub(crate) const CONTRACTS: [&str; 2] = ["v1alpha1.Pods", "Pods"];

pub(crate) struct CallClient {
    raw: RawClient,
    streams: HashMap<u32, Answer>,
}

/// A message of a watch. The documented service has no event types.
#[derive(Debug)]
pub(crate) struct Event {
    pub(crate) kind: Option<EventType>,
    pub(crate) pod: Pod,
}

impl CallClient {
    pub(crate) fn connect(socket: &Path) -> Self {
        Self::over(UnixStream::connect(socket).unwrap())
    }

    /// Uses a connected socket.
    pub(crate) fn over(socket: UnixStream) -> Self {
        Self { raw: RawClient::over(socket, &[]), streams: HashMap::new() }
    }

    /// Calls a method with one response.
    pub(crate) fn unary(
        &mut self,
        path: &str,
        message: &[u8],
        fields: RequestFields<'_>,
    ) -> Result<Vec<u8>, CallError> {
        let answer = self.raw.run(path, message, fields);
        match answer.status() {
            (Code::Ok, _) => Ok(answer.messages().swap_remove(0)),
            (code, message) => Err((code, message.to_owned())),
        }
    }

    pub(crate) fn list(&mut self, contract: &str, fields: RequestFields<'_>) -> Result<Vec<Pod>, CallError> {
        let bytes = self.unary(&format!("/{contract}/ListPods"), &[], fields)?;
        let pods = ListPodsResponse::decode(&*bytes).unwrap().pods;
        Ok(pods.iter().map(|pod| Pod::decode(&**pod).unwrap()).collect())
    }

    pub(crate) fn get(
        &mut self,
        contract: &str,
        uid: &str,
        fields: RequestFields<'_>,
    ) -> Result<Pod, CallError> {
        let request = GetPodRequest { pod_uid: uid.into() }.encode_to_vec();
        let bytes = self.unary(&format!("/{contract}/GetPod"), &request, fields)?;
        Ok(Pod::decode(&*GetPodResponse::decode(&*bytes).unwrap().pod).unwrap())
    }

    pub(crate) fn lookup(&mut self, key: Key) -> Result<LookupResponse, CallError> {
        let request = LookupRequest { key: Some(key), ..Default::default() }.encode_to_vec();
        let bytes = self.unary("/podsapi.v1.Node/Lookup", &request, &[])?;
        Ok(LookupResponse::decode(&*bytes).unwrap())
    }

    pub(crate) fn who_am_i(&mut self) -> WhoAmIResponse {
        let request = WhoAmIRequest {}.encode_to_vec();
        let bytes = self.unary("/podsapi.v1.Node/WhoAmI", &request, &[]).unwrap();
        WhoAmIResponse::decode(&*bytes).unwrap()
    }

    pub(crate) fn watchers(&mut self) -> Result<WatchersResponse, CallError> {
        let request = WatchersRequest {}.encode_to_vec();
        let bytes = self.unary("/podsapi.v1.Node/Watchers", &request, &[])?;
        Ok(WatchersResponse::decode(&*bytes).unwrap())
    }

    /// Opens a watch. Returns the number of its stream.
    pub(crate) fn watch(&mut self, contract: &str, fields: RequestFields<'_>) -> u32 {
        self.raw.call(&format!("/{contract}/WatchPods"), &[], fields)
    }

    /// Waits until a watch has received `count` messages in total. Returns all of them.
    #[track_caller]
    pub(crate) fn events(&mut self, contract: &str, stream: u32, count: usize) -> Vec<Event> {
        self.raw.read_until(&[stream], count, &mut self.streams);
        let messages = self.streams[&stream].messages();
        assert_eq!(messages.len(), count, "a message too many");
        messages.into_iter().map(|bytes| Event::read(contract, &bytes)).collect()
    }
}

impl Event {
    fn read(contract: &str, bytes: &[u8]) -> Self {
        let (kind, pod) = if contract == "Pods" {
            (None, GetPodResponse::decode(bytes).unwrap().pod)
        } else {
            let event = WatchPodsEvent::decode(bytes).unwrap();
            (Some(event.r#type()), event.pod)
        };
        Self { kind, pod: Pod::decode(&*pod).unwrap() }
    }
}
