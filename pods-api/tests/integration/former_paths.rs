//! The Rust paths of release 0.1.0, which nothing else in this repository uses.

use std::any::{type_name, type_name_of_val};

#[test]
fn former_paths_lead_to_the_present_modules() {
    for (item, module) in [
        (type_name_of_val(&pods_api::compare::differences), "cli::compare"),
        (type_name::<pods_api::grpc::GrpcServer>(), "api::grpc"),
        (type_name::<pods_api::http::KubernetesServer>(), "api::kubernetes"),
        (type_name::<pods_api::http2::Connection>(), "net::http2"),
        (type_name::<pods_api::kernel::KernelEvent>(), "source::kernel"),
        (type_name::<pods_api::runtime::RuntimeSource>(), "source::cri"),
        (type_name::<pods_api::tokens::testing::TokenIssuer>(), "api::kubernetes::tokens"),
        (type_name::<pods_api::transport::Outgoing>(), "net::transport"),
    ] {
        assert!(item.starts_with(&format!("pods_api::{module}::")), "{item}");
    }
}
