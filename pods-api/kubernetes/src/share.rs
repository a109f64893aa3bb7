//! Gives each request its turn, and charges each answer to its caller. Runs on the thread `http`.
//!
//! Every route runs inside [`KubernetesApi::within_share`], so it needs no code of its own for either. It only
//! has to make a long answer in parts, as a stream.
//!
//! A route runs while its caller has the turn, and fails with 429 if the caller's unread answers have used up
//! its share. A stream waits for the turn, and for room in the share, before it makes a part. Each part counts
//! until hyper drops it, which it does when the socket has taken the last byte.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::Body;
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::Response;
use http_body::{Body as _, Frame, SizeHint};
use pods_api_core::access::{IdleCount, Resource, Share, UnreadPart};
use pods_api_core::service::Caller;

use super::answer::{KubernetesApi, error_response};
use super::status::KubernetesStatus;

/// Lets the work for one request go on when its caller may have more.
struct Gate {
    share: Arc<Share>,
    idle: IdleCount,
    /// `None` unless the gate is closed. Few requests wait, so this is in a box.
    wait: Option<BoxFuture<'static, ()>>,
}

/// What the next piece of work needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Need {
    Turn,
    TurnAndRoom,
}

/// The body of an answer, whose parts count in the caller's share.
struct ChargedBody {
    body: Body,
    gate: Gate,
    /// The charge of a body that the route has made as a whole.
    whole: Option<UnreadPart>,
}

/// Bytes that count for as long as they are in memory.
struct ChargedBytes {
    bytes: Bytes,
    _charge: UnreadPart,
}

impl KubernetesApi {
    /// Runs a route for a caller, and returns its answer or its failure.
    pub async fn within_share(
        &self,
        caller: &Caller,
        mut route: impl Future<Output = Result<Response<Body>, KubernetesStatus>> + Unpin,
    ) -> Response<Body> {
        let mut gate = Gate { share: caller.share.clone(), idle: self.idle.clone(), wait: None };
        // A route that has waited makes its answer in a later poll, so each one is checked.
        let answered = poll_fn(|context| {
            ready!(gate.poll_open(context, Need::Turn));
            // Other callers get no objects, and the share of their connection limits them.
            if self.service.is_admitted(caller) {
                self.service.check_memory(caller)?;
            }
            route.poll_unpin(context)
        });
        let response = answered.await.unwrap_or_else(|status| error_response(&status));

        let resource =
            if self.service.is_admitted(caller) { Resource::Bytes } else { Resource::UnadmittedBytes };
        response.map(|body| {
            let length = body.size_hint().exact().and_then(|length| usize::try_from(length).ok());
            let whole = length.map(|length| caller.share.count_part(resource, length));
            Body::new(ChargedBody { body, gate, whole })
        })
    }
}

impl Gate {
    fn poll_open(&mut self, context: &mut Context<'_>, need: Need) -> Poll<()> {
        let is_open = self.wait.is_none() && need.has_room(&self.share) && self.share.has_turn(&self.idle);
        if is_open {
            return Poll::Ready(());
        }
        let wait =
            self.wait.get_or_insert_with(|| need.until_met(self.share.clone(), self.idle.clone()).boxed());
        ready!(wait.poll_unpin(context));
        self.wait = None;
        Poll::Ready(())
    }
}

impl Need {
    fn has_room(self, share: &Share) -> bool {
        self == Self::Turn || share.has_room_for_part()
    }

    async fn until_met(self, share: Arc<Share>, idle: IdleCount) {
        loop {
            if !self.has_room(&share) {
                share.until_room_for_part().await;
            }
            share.until_turn(&idle).await;
            // The caller's other answers can have taken the room meanwhile.
            if self.has_room(&share) {
                return;
            }
        }
    }
}

impl http_body::Body for ChargedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Self { body, gate, whole } = self.get_mut();
        if whole.is_none() && !body.is_end_stream() {
            ready!(gate.poll_open(context, Need::TurnAndRoom));
        }
        let charged = |bytes: Bytes| {
            let charge = whole.take().unwrap_or_else(|| gate.share.count_part(Resource::Bytes, bytes.len()));
            Bytes::from_owner(ChargedBytes { bytes, _charge: charge })
        };
        Pin::new(body).poll_frame(context).map_ok(|frame| frame.map_data(charged))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl AsRef<[u8]> for ChargedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests;
