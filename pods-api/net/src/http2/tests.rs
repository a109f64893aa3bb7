//! Tests of a whole connection, with single frames, with an independent client, and with hostile ones.

mod abuse;
mod errors;
mod flow;
mod interop;
mod lifecycle;
mod requests;
mod shared_frames;
mod splits;
