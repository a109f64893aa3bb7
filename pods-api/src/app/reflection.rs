//! gRPC server reflection, v1 and v1alpha, for every schema in `proto/`.
//!
//! The decoded schemas stay in memory, and on most nodes no client ever asks for them. So the first call
//! decodes them.

use std::sync::LazyLock;

use axum::extract::Request;
use tonic::service::Routes;
use tower::{ServiceExt as _, service_fn};

static REFLECTION: LazyLock<Routes> = LazyLock::new(|| {
    const VALID: &str = "the descriptor sets are valid, because the build has generated them";
    let builder = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(pods_api_proto::DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    Routes::new(builder().build_v1().expect(VALID)).add_service(builder().build_v1alpha().expect(VALID))
});

/// Adds both services.
pub(super) fn with_reflection(routes: Routes) -> Routes {
    let service = service_fn(|request: Request| REFLECTION.clone().oneshot(request));
    let router = routes.into_axum_router();
    router
        .route_service("/grpc.reflection.v1.ServerReflection/{*method}", service)
        .route_service("/grpc.reflection.v1alpha.ServerReflection/{*method}", service)
        .into()
}
