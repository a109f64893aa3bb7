//! The protocols that clients speak. The crate `pods-api-core` has `api/grpc`.

pub mod kubernetes;
