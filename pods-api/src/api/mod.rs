//! The protocols that clients speak. Each one translates requests for `service`, and its answers for the
//! client.

pub mod grpc;
pub mod kubernetes;
