//! Small parts that several modules use, and that know nothing of pods.

pub(crate) mod anonymous_client;
pub(crate) mod causes;
pub(crate) mod commit;
pub(crate) mod dial;
pub(crate) mod durations;
pub(crate) mod event_buffer;
pub(crate) mod histogram;
pub(crate) mod lifecycle;
pub(crate) mod probe;
pub(crate) mod repeat;
