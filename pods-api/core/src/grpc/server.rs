//! The gRPC server: creates the state machine of each connection, and runs the tower services.

use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use http::{HeaderMap, HeaderName, HeaderValue, Request, Uri};
use pods_api_net::http2::RequestHead;
use pods_api_net::transport::{Accept, SocketRole};
use pods_api_proto::podsapi::v1::node_server::NodeServer;
use tokio_util::sync::CancellationToken;
use tonic::Code;
use tonic::service::Routes;

use super::connection::GrpcConnection;
use super::counters::Method;
use super::counters::RequestCounters;
use super::node::NodeService;
use super::status::Status;
use super::tower::{Tower, TowerCall};
use crate::service::{Caller, Service};

/// The gRPC server. All its connections share it.
#[derive(Debug)]
pub struct GrpcServer {
    pub(super) service: Arc<Service>,
    counters: RequestCounters,
    tower: Tower,
    /// Tells the waiting lookups on the control thread to end.
    ending: CancellationToken,
}

impl GrpcServer {
    /// Creates a server for the Pods services and podsapi.v1.Node. `others` are further services, such as
    /// health and reflection. Except for the Pods services, all of them run on `runtime`.
    #[must_use]
    pub fn new(service: Arc<Service>, others: Routes, runtime: tokio::runtime::Handle) -> Arc<Self> {
        let ending = CancellationToken::new();
        let routes = others.add_service(NodeServer::new(NodeService::new(service.clone(), ending.clone())));
        Arc::new(Self {
            service,
            counters: RequestCounters::default(),
            tower: Tower { routes, runtime },
            ending,
        })
    }

    /// Ends the waiting lookups with UNAVAILABLE, so that their clients repeat them at the next server.
    pub fn end_waiting_lookups(&self) {
        self.ending.cancel();
    }

    /// The calls that have ended.
    #[must_use]
    pub fn counters(&self) -> &RequestCounters {
        &self.counters
    }

    /// Starts a connection. `waker` wakes the connection's worker.
    pub(super) fn connect(self: &Arc<Self>, caller: Caller, waker: &Waker, now: Instant) -> GrpcConnection {
        GrpcConnection::new(self.clone(), caller, waker.clone(), now)
    }

    /// Starts a call of a tower service.
    pub(super) fn call_tower(
        &self,
        method: Option<Method>,
        head: &RequestHead,
        caller: &Arc<Caller>,
        waker: Waker,
        received_at: Instant,
    ) -> Result<TowerCall, Status> {
        let malformed = |what: &str| Status::new(Code::Internal, format!("malformed {what}"));
        let uri = Uri::try_from(head.path()).map_err(|_| malformed("path"))?;
        let mut headers = HeaderMap::new();
        for (name, value) in head.fields() {
            let name = HeaderName::from_bytes(name).map_err(|_| malformed("field name"))?;
            headers.append(name, HeaderValue::from_bytes(value).map_err(|_| malformed("field value"))?);
        }
        let mut request = Request::new(());
        *request.method_mut() = http::Method::POST;
        *request.version_mut() = http::Version::HTTP_2;
        *request.uri_mut() = uri;
        *request.headers_mut() = headers;
        request.extensions_mut().insert(caller.clone());
        Ok(self.tower.call(request, waker, method, received_at))
    }
}

impl Accept for GrpcServer {
    type Protocol = GrpcConnection;

    fn accept(
        self: &Arc<Self>,
        socket: BorrowedFd<'_>,
        role: SocketRole,
        waker: &Waker,
        now: Instant,
    ) -> GrpcConnection {
        let mut caller = self.service.caller_of(socket);
        caller.peer.is_at_kubelet_path = role == SocketRole::Second;
        self.connect(caller, waker, now)
    }
}
