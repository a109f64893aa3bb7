//! Follows the events of a watch, and ends it between two of them.
//!
//! After a regular end inside an event, the client would report a syntax error. So a watch that must end
//! first passes the rest of its current event. If that rest does not arrive, the response breaks off, like a
//! lost connection.

use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, Response, header};
use http_body::Frame;
use http_body_util::BodyExt as _;
use pods_api_core::apiserver::{MediaType, ResourceVersion};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::event_start::{EventStart, START_BYTES};
use pods_api_kubernetes::form::Form;
use pods_api_kubernetes::format::PodFormat;
use pods_api_kubernetes::protobuf;
use pods_api_kubernetes::status::KubernetesStatus;

/// How long a watch that should be over can be silent. Without the pings of HTTP/2, only this finds a dead
/// connection.
pub(super) const OVERTIME: Duration = Duration::from_secs(5);

/// In protobuf, a big-endian length of four bytes precedes each event.
const LENGTH_BYTES: usize = 4;

/// How pods-api ends a watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WatchEnding {
    /// The client can resume the watch.
    Close,
    /// The client gets 410, so it lists again.
    Expire,
}

/// Follows the boundaries of events, without keeping their bytes.
#[derive(Debug)]
struct EventFraming {
    /// `None` if the body is compressed, or has an unknown encoding. It then counts as one event.
    form: Option<Form>,
    /// How many bytes of the current event have passed.
    passed: usize,
    /// The length of the current event in protobuf, as far as it is read.
    length: usize,
}

struct EventRelay {
    pieces: BodyDataStream,
    /// The part of the last piece that has not passed yet.
    rest: Bytes,
    framing: EventFraming,
    /// When the sender should end the watch.
    due: Instant,
    /// The one task says when and how to end. Dropping the set aborts it.
    end: JoinSet<WatchEnding>,
    ending: Option<WatchEnding>,
}

/// Returns the same watch with a body that this server can end between two events. No piece of the new body
/// has bytes of two events.
///
/// The body ends when `end` completes, which also says whether the client gets a last event with 410. It also
/// ends if the sender falls silent after `duration`, when it should have ended the watch itself.
///
/// `end` runs in a task, so a client that does not read cannot delay it.
pub(super) fn ending_with(
    watch: Response<Body>,
    duration: Duration,
    end: impl Future<Output = WatchEnding> + Send + 'static,
) -> Response<Body> {
    let (mut head, body) = watch.into_parts();
    head.headers.remove(header::CONTENT_LENGTH);
    let relay = EventRelay {
        pieces: body.into_data_stream(),
        rest: Bytes::new(),
        framing: EventFraming::of(&head.headers),
        due: Instant::now() + duration,
        end: JoinSet::from_iter([end]),
        ending: None,
    };

    // The state is `None` after the last item, which is an error or the event that expires the watch.
    let pieces = stream::unfold(Some(relay), async |state| {
        let mut relay = state?;
        match relay.next().await {
            Ok(Some(piece)) => Some((Ok(piece), Some(relay))),
            Ok(None) => relay.last_event().map(|event| (Ok(event), None)),
            Err(error) => Some((Err(error), None)),
        }
    });
    Response::from_parts(head, Body::from_stream(pieces))
}

/// Returns the same watch, and calls `on_object` whenever an event with an object has passed, that is, no
/// bookmark and no error. The argument is the object's resource version, or `None` if that cannot be read.
///
/// If the body is compressed or has an unknown encoding, calls `on_object(None)` for each piece.
///
/// `watch` must be from [`ending_with`], so that no piece has bytes of two events.
pub(super) fn inspect_objects(
    watch: Response<Body>,
    on_object: impl Fn(Option<ResourceVersion>) + Send + 'static,
) -> Response<Body> {
    let mut framing = EventFraming::of(watch.headers());
    // The first bytes of the current event.
    let mut start = Vec::new();
    let inspect = move |frame: &Frame<Bytes>| {
        let Some(piece) = frame.data_ref() else { return };
        let Some(form) = framing.form else {
            on_object(None);
            return;
        };
        // In protobuf, its length precedes each event.
        let (media_type, prefix_bytes) = match form {
            Form::Protobuf => (MediaType::Protobuf, LENGTH_BYTES),
            _ => (MediaType::Json, 0),
        };

        // An event can come in many pieces. Keep only its start, which has the type and the version.
        let missing_bytes = prefix_bytes + START_BYTES - start.len();
        start.extend_from_slice(&piece[..piece.len().min(missing_bytes)]);
        framing.advance(piece);

        if framing.is_between_events() {
            let event = EventStart { media_type, bytes: start.get(prefix_bytes..).unwrap_or_default() };
            if event.has_object() {
                on_object(event.version());
            }
            start.clear();
        }
    };
    watch.map(|body| Body::new(body.inspect_frame(inspect)))
}

impl EventRelay {
    /// Returns the next bytes for the client, which all belong to one event. `None` at the end of the watch.
    ///
    /// The watch ends when the sender ends it, when the sender is silent for too long, or when the task in
    /// `self.end` asks for that. In the last case, the rest of the current event is passed on first.
    ///
    /// # Errors
    /// The sender fails, or the watch ends inside an event.
    async fn next(&mut self) -> Result<Option<Bytes>, axum::Error> {
        loop {
            if let Some(ending) = self.end.try_join_next() {
                self.ending = Some(ending.map_err(axum::Error::new)?);
            }
            // A compressed watch does not show where its events end, so it breaks off at once. Its client
            // resumes it after the error, and then gets 410 if that is due.
            let can_end = self.framing.is_between_events() || self.framing.hides_boundaries();
            if self.ending.is_some() && can_end {
                break;
            }

            // Pass on what is left of the last piece, up to the end of the current event.
            if !self.rest.is_empty() {
                let bytes_of_event = self.framing.advance(&self.rest);
                return Ok(Some(self.rest.split_to(bytes_of_event)));
            }

            // Wait for the next piece. Once the watch is due to end, or was asked to, the sender may be
            // silent only for `OVERTIME`.
            let now = Instant::now();
            let overtime_start = if self.ending.is_some() { now } else { self.due.max(now) };
            tokio::select! {
                biased;
                piece = self.pieces.next() => match piece {
                    Some(piece) => self.rest = piece?,
                    // The sender has ended the watch. If boundaries are hidden, assume that it was at one.
                    None if self.framing.hides_boundaries() => return Ok(None),
                    None => break,
                },
                Some(ending) = self.end.join_next() => self.ending = Some(ending.map_err(axum::Error::new)?),
                () = sleep_until(overtime_start + OVERTIME) => break,
            }
        }

        if self.framing.is_between_events() {
            Ok(None)
        } else {
            Err(axum::Error::new("the watch ends inside an event"))
        }
    }

    /// The event with 410, if the watch expires and its encoding is known.
    fn last_event(&self) -> Option<Bytes> {
        if self.ending != Some(WatchEnding::Expire) {
            return None;
        }
        let form = self.framing.form?;
        let status =
            KubernetesStatus::expired("pods-api switches between its cache and the API server; list again");
        Some(PodFormat::new(form).error_event(&status))
    }
}

impl EventFraming {
    fn of(headers: &HeaderMap) -> Self {
        let content_type =
            headers.get(header::CONTENT_TYPE).and_then(|it| it.to_str().ok()?.split(';').next());
        let form = match content_type {
            _ if headers.contains_key(header::CONTENT_ENCODING) => None,
            Some("application/json") => Some(Form::Pod),
            Some(protobuf::MEDIA_TYPE) => Some(Form::Protobuf),
            _ => None,
        };
        Self { form, passed: 0, length: 0 }
    }

    /// Whether the ends of events cannot be found, because the body is compressed or has an unknown encoding.
    fn hides_boundaries(&self) -> bool {
        self.form.is_none()
    }

    /// Whether no byte of the next event has passed yet.
    fn is_between_events(&self) -> bool {
        self.passed == 0
    }

    /// Moves past the next `bytes` of the body, but no further than the end of the current event. Returns how
    /// many of them belong to that event. An event can span many calls.
    fn advance(&mut self, bytes: &[u8]) -> usize {
        // The position in `bytes` after the event's last byte. `None` if the event goes on after them.
        let end_of_event = match self.form {
            // A body in an unknown encoding counts as one endless event.
            None => None,
            Some(Form::Protobuf) => {
                // The event begins with its length, in big-endian bytes that can be split between calls.
                // While some of them are missing, `missing_bytes` exceeds `bytes`, whatever the length is.
                let missing_length_bytes = LENGTH_BYTES.saturating_sub(self.passed);
                for byte in bytes.iter().take(missing_length_bytes) {
                    self.length = self.length << 8 | usize::from(*byte);
                }
                let missing_bytes = LENGTH_BYTES + self.length - self.passed;
                (missing_bytes <= bytes.len()).then_some(missing_bytes)
            }
            // In JSON, a line break ends the event, because those in strings are escaped.
            Some(_) => memchr::memchr(b'\n', bytes).map(|index| index + 1),
        };

        match end_of_event {
            Some(end) => {
                self.passed = 0;
                self.length = 0;
                end
            }
            None => {
                self.passed += bytes.len();
                bytes.len()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::pending;

    use axum::response::IntoResponse as _;
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// A watch that sends one piece each second, and then stays open.
    fn watch(content_type: &'static str, bytes: &[u8], piece_bytes: usize) -> Response<Body> {
        let pieces: Vec<_> = bytes.chunks(piece_bytes).map(Bytes::copy_from_slice).collect();
        let pieces = stream::iter(pieces).then(async |piece| {
            sleep(SECOND).await;
            Ok::<_, Infallible>(piece)
        });
        ([(header::CONTENT_TYPE, content_type)], Body::from_stream(pieces.chain(stream::pending())))
            .into_response()
    }

    async fn read(watch: Response<Body>) -> Option<Bytes> {
        axum::body::to_bytes(watch.into_body(), usize::MAX).await.ok()
    }

    async fn expire_after(delay: Duration) -> WatchEnding {
        sleep(delay).await;
        WatchEnding::Expire
    }

    #[tokio::test(start_paused = true)]
    async fn watch_expires_between_events_wherever_its_pieces_are_cut() {
        for format in [Form::Pod, Form::Protobuf].map(PodFormat::new) {
            let event = format.event("ADDED", &[b'7'; 300]);
            let expiring = |bytes: &[u8], size| {
                read(ending_with(
                    watch(format.media_type(true), bytes, size),
                    SECOND,
                    expire_after(SECOND * 3 / 2),
                ))
            };
            let error = expiring(b"", 1).await.unwrap();
            assert!(String::from_utf8_lossy(&error).contains("Expired"), "{error:?}");
            for size in 1..2 * event.len() {
                let begun = event.repeat(size.div_ceil(event.len()));
                assert_eq!(
                    expiring(&event.repeat(5), size).await.unwrap(),
                    [&begun[..], &error].concat(),
                    "{size}"
                );
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_whole_events_with_an_object_are_noticed() {
        for format in [Form::Pod, Form::Protobuf].map(PodFormat::new) {
            let kinds = ["BOOKMARK", "ADDED", "BOOKMARK", "DELETED", "ERROR", "MODIFIED"];
            let events = kinds.map(|kind| format.event(kind, b"{}")).concat();
            for size in 1..events.len() {
                let (objects, noticed) = std::sync::mpsc::channel();
                let cut = watch(format.media_type(true), &events[..events.len() - 1], size);
                read(inspect_objects(ending_with(cut, SECOND, pending()), move |_| {
                    objects.send(()).unwrap();
                }))
                .await;
                assert_eq!(noticed.try_iter().count(), 2, "{size}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_client_gets_all_events_after_the_timeout() {
        let events = b"{\"a\":1}\n".repeat(20);
        let watch = ending_with(watch("application/json", &events, 7), 3 * SECOND, pending());
        sleep(11 * SECOND).await;
        assert_eq!(read(watch).await.unwrap(), events);
    }

    #[tokio::test(start_paused = true)]
    async fn watch_breaks_off_if_it_may_be_inside_an_event() {
        let silent = watch("application/json", b"{}\n{", 9);
        let cut = ([(header::CONTENT_TYPE, "application/json")], "{}\n{").into_response();
        let mut compressed = watch("application/json", b"{}\n", 9);
        compressed.headers_mut().insert(header::CONTENT_ENCODING, "gzip".parse().unwrap());
        for watch in [silent, cut, compressed] {
            assert_eq!(read(ending_with(watch, SECOND, expire_after(2 * SECOND))).await, None);
        }
    }
}
