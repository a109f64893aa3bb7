//! Talks to the API server with the credentials of pods-api.
//!
//! [`credentials`] creates the one client of the process, and [`Requests`] sends its requests. [`Reflector`]
//! lists and watches a collection. [`ResponseClass`] and [`Health`] classify the answers, [`Failure`] says
//! what the end of an attempt means, and [`HealthMonitor`] knows the current health.

pub mod clock;
mod collection;
pub mod connector;
pub mod credentials;
pub mod dns;
mod error;
mod event_buffer;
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
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use collection::{ApiResource, Collection, Object};
pub use error::{ApiServerError, ConnectError, RestartReason};
pub use event_splitter::EventSplitter;
pub use failure::Failure;
pub(crate) use failure::FailureClassifier;
pub use health::{Availability, Health, ResponseClass, retry_after};
pub use identity::{ApiUser, IMPERSONATION_ADVICE};
pub use monitor::{HealthMonitor, SLOW_RESPONSE};
pub use reflector::{Event, Reflector};
pub use request::{Connect, Requests, USER_AGENT, encode};
#[cfg(any(test, feature = "testing"))]
pub use response::ApiStatus;
pub use response::{
    MalformedResponse, MediaType, ResourceVersion, WatchEvent, read_event, read_page, read_status,
};
pub use retry::Backoff;
