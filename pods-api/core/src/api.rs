//! The protocols that clients speak. Each one translates requests for `service`, and its answers for the
//! client. The crate `pods-api-kubernetes` has `api/kubernetes`.

pub mod grpc;
