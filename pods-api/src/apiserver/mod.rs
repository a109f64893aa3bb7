//! Talks to the API server with the credentials of pods-api.
//!
//! [`credentials`] creates the one client of the process, and [`Requests`] sends its requests. [`Reflector`]
//! lists and watches a collection. [`Verdict`] and [`Health`] classify the answers, [`Failure`] says what
//! the end of an attempt means, and [`HealthMonitor`] knows the current health.

pub(crate) mod clock;
mod collection;
pub(crate) mod connector;
pub(crate) mod credentials;
pub(crate) mod dns;
mod error;
mod event_splitter;
mod failure;
mod health;
mod identity;
mod monitor;
mod protobuf;
mod reflector;
mod request;
mod response;
mod retry;
#[cfg(test)]
pub(crate) mod testing;

pub(crate) use collection::{Collection, Object, Resource};
pub(crate) use error::{ApiServerError, ConnectError, RestartReason};
pub use event_splitter::EventSplitter;
pub(crate) use failure::{Failure, FailureClassifier};
pub(crate) use health::{Availability, Health, Verdict, retry_after};
pub(crate) use identity::{IMPERSONATION_ADVICE, Identity};
pub(crate) use monitor::{HealthMonitor, SLOW_RESPONSE};
pub(crate) use reflector::{Event, Reflector};
pub(crate) use request::{Connect, Requests, USER_AGENT, encode};
#[cfg(test)]
pub(crate) use response::ApiStatus;
pub(crate) use response::{MalformedResponse, ResourceVersion, read_event, read_page};
pub use response::{MediaType, WatchEvent, read_status};
pub(crate) use retry::Backoff;
