//! Reads the header section of a request: the method, the timeout and the metadata.

use std::time::Duration;

use http::HeaderMap;
use tonic::Code;

use super::counters::{Api, Method};
use super::status::Status;
use super::timeout;
use crate::service::CallKind;

/// The end of the message about unknown metadata: what the client may have meant.
const KNOWN_NAMES: &str = "use x-pods-api-namespace, x-pods-api-labels, x-pods-api-slow, x-pods-api-resume or \
                           x-kubernetes-fieldmask";

/// What answers a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    /// The worker. It passes a lookup on to its tower service if it cannot answer at once.
    Worker(Api, Method),
    /// A tower service: podsapi.v1.Node with its method, or `None` for an unknown method, health and
    /// reflection.
    Tower(Option<Method>),
}

impl Route {
    pub(super) fn call_kind(self) -> CallKind {
        match self {
            Self::Worker(_, method) | Self::Tower(Some(method)) => method.call_kind(),
            Self::Tower(None) => CallKind::Other,
        }
    }
}

/// Why a request is not a gRPC call. The response is an HTTP error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NotGrpc {
    /// 405: the HTTP method is not POST.
    Method,
    /// 415: the content type is not `application/grpc`.
    ContentType,
}

/// The header section of a call.
#[derive(Debug)]
pub(super) struct CallHead {
    /// What answers the call. An error if nothing does.
    pub(super) route: Result<Route, Status>,
    /// How long the client waits.
    pub(super) timeout: Option<Duration>,
    /// The metadata that chooses pods and fields.
    pub(super) metadata: Metadata,
}

/// The request metadata that chooses pods and fields.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Metadata {
    /// `x-kubernetes-fieldmask`.
    pub(super) field_mask: Option<Box<[u8]>>,
    /// `x-kubernetes-fieldmask-bin`.
    pub(super) field_mask_bin: Option<Box<[u8]>>,
    /// `x-pods-api-namespace`.
    pub(super) namespace: Option<Box<[u8]>>,
    /// `x-pods-api-labels`.
    pub(super) labels: Option<Box<[u8]>>,
    /// `x-pods-api-slow`.
    pub(super) slow: Option<Box<[u8]>>,
    /// `x-pods-api-resume`.
    pub(super) resume: Option<Box<[u8]>>,
    /// Why the call fails, if one of these fields occurred twice or has an unknown name.
    pub(super) invalid: Option<Box<str>>,
}

impl CallHead {
    /// Reads a header section. If the request is gRPC, but names an unknown method, a malformed timeout or an
    /// unsupported encoding, the result has the first of these errors in `route`.
    pub(super) fn read<'a>(
        method: &[u8],
        path: &[u8],
        fields: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    ) -> Result<Self, NotGrpc> {
        if method != b"POST" {
            return Err(NotGrpc::Method);
        }
        let mut head = Self { route: route(path), timeout: None, metadata: Metadata::default() };
        let mut is_grpc = false;
        for (name, value) in fields {
            match name {
                b"content-type" => is_grpc = is_grpc_content_type(value),
                b"grpc-timeout" => match timeout::parse(value) {
                    Some(timeout) => head.timeout = Some(timeout),
                    None => head.fail(Code::Internal, || {
                        format!("malformed grpc-timeout {:?}", String::from_utf8_lossy(value))
                    }),
                },
                b"grpc-encoding" if value != b"identity" => head.fail(Code::Unimplemented, || {
                    format!(
                        "grpc-encoding {:?} is not supported; this server takes identity",
                        String::from_utf8_lossy(value)
                    )
                }),
                name if name.starts_with(b"x-") => head.metadata.set(name, value),
                _ => {}
            }
        }
        if is_grpc { Ok(head) } else { Err(NotGrpc::ContentType) }
    }

    /// Makes the call fail, unless it fails for another reason.
    fn fail(&mut self, code: Code, message: impl FnOnce() -> String) {
        if self.route.is_ok() {
            self.route = Err(Status::new(code, message()));
        }
    }
}

impl Metadata {
    /// Reads the metadata of a call of a tower service.
    pub(super) fn of_tower(headers: &HeaderMap) -> Self {
        let mut metadata = Self::default();
        for (name, value) in headers {
            metadata.set(name.as_str().as_bytes(), value.as_bytes());
        }
        metadata
    }

    /// Stores the value of a field. Ignores fields that are not for this server, such as those of proxies.
    fn set(&mut self, name: &[u8], value: &[u8]) {
        let (name, field) = match name {
            b"x-kubernetes-fieldmask" => ("x-kubernetes-fieldmask", &mut self.field_mask),
            b"x-kubernetes-fieldmask-bin" => ("x-kubernetes-fieldmask-bin", &mut self.field_mask_bin),
            b"x-pods-api-namespace" => ("x-pods-api-namespace", &mut self.namespace),
            b"x-pods-api-labels" => ("x-pods-api-labels", &mut self.labels),
            b"x-pods-api-slow" => ("x-pods-api-slow", &mut self.slow),
            b"x-pods-api-resume" => ("x-pods-api-resume", &mut self.resume),
            // Without an error, a misspelt selector or mask would return whole pods, and all of them.
            _ if name.starts_with(b"x-pods-api-") || name.starts_with(b"x-kubernetes-field") => {
                let name = String::from_utf8_lossy(name);
                self.invalid.get_or_insert_with(|| format!("{name} is unknown; {KNOWN_NAMES}").into());
                return;
            }
            _ => return,
        };
        let earlier = field.replace(Box::from(value));
        if earlier.is_some() {
            self.invalid.get_or_insert_with(|| format!("{name} is given more than once").into());
        }
    }
}

/// Whether this is `application/grpc`, alone or with a `+suffix` or `;parameter`.
fn is_grpc_content_type(value: &[u8]) -> bool {
    let prefix = b"application/grpc";
    value.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
        && matches!(value.get(prefix.len()), None | Some(b'+' | b';'))
}

/// Splits `/SERVICE/METHOD` at its last slash. `None` if the path has another form.
fn service_and_method(path: &[u8]) -> Option<(&[u8], &[u8])> {
    let name = path.strip_prefix(b"/")?;
    let slash = memchr::memrchr(b'/', name)?;
    Some((&name[..slash], &name[slash + 1..]))
}

/// Finds what answers the calls of a path. The error is UNIMPLEMENTED.
fn route(path: &[u8]) -> Result<Route, Status> {
    let unknown = |text: String| Err(Status::new(Code::Unimplemented, text));
    let Some((service, method)) = service_and_method(path) else {
        return unknown(format!("malformed method name {:?}", String::from_utf8_lossy(path)));
    };

    let api = match service {
        b"v1alpha1.Pods" => Api::V1alpha1,
        b"Pods" => Api::Documented,
        b"podsapi.v1.Node" => {
            return Ok(match Method::of_node(method) {
                Some(Method::Lookup) => Route::Worker(Api::Node, Method::Lookup),
                method => Route::Tower(method),
            });
        }
        b"podsapi.v1.Containers" | b"podsapi.v1.Metadata" => Api::Node,
        b"grpc.health.v1.Health"
        | b"grpc.reflection.v1.ServerReflection"
        | b"grpc.reflection.v1alpha.ServerReflection" => return Ok(Route::Tower(None)),
        _ => return unknown(format!("unknown service {}", String::from_utf8_lossy(service))),
    };

    match (api, method) {
        (Api::V1alpha1 | Api::Documented, b"ListPods") => Ok(Route::Worker(api, Method::List)),
        (Api::V1alpha1 | Api::Documented, b"GetPod") => Ok(Route::Worker(api, Method::Get)),
        (Api::V1alpha1 | Api::Documented, b"WatchPods") => Ok(Route::Worker(api, Method::Watch)),
        (Api::Node, b"Watch") if service == b"podsapi.v1.Metadata" => {
            Ok(Route::Worker(api, Method::WatchMetadata))
        }
        (Api::Node, b"Watch") => Ok(Route::Worker(api, Method::WatchContainers)),
        _ => unknown(format!(
            "unknown method {} for service {}",
            String::from_utf8_lossy(method),
            String::from_utf8_lossy(service)
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRPC: (&str, &str) = ("content-type", "application/grpc");

    fn read(method: &str, path: &str, fields: &[(&str, &str)]) -> Result<CallHead, NotGrpc> {
        let fields = fields.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes()));
        CallHead::read(method.as_bytes(), path.as_bytes(), fields)
    }

    #[test]
    fn paths_of_all_services_are_routed() {
        for (path, route) in [
            ("/v1alpha1.Pods/ListPods", Route::Worker(Api::V1alpha1, Method::List)),
            ("/v1alpha1.Pods/WatchPods", Route::Worker(Api::V1alpha1, Method::Watch)),
            ("/Pods/GetPod", Route::Worker(Api::Documented, Method::Get)),
            ("/podsapi.v1.Node/Lookup", Route::Worker(Api::Node, Method::Lookup)),
            ("/podsapi.v1.Node/WhoAmI", Route::Tower(Some(Method::WhoAmI))),
            ("/podsapi.v1.Node/Nothing", Route::Tower(None)),
            ("/grpc.health.v1.Health/Check", Route::Tower(None)),
        ] {
            assert_eq!(read("POST", path, &[GRPC]).unwrap().route, Ok(route), "{path}");
        }
    }

    #[test]
    fn unknown_services_and_methods_are_unimplemented() {
        for (path, text) in [
            ("/v1.Pods/ListPods", "unknown service v1.Pods"),
            ("/Pods/List", "unknown method List for service Pods"),
            ("/ListPods", "malformed method name \"/ListPods\""),
            ("*", "malformed method name \"*\""),
            ("/", "malformed method name \"/\""),
        ] {
            let status = read("POST", path, &[GRPC]).unwrap().route.unwrap_err();
            assert_eq!((status.code, &*status.message), (Code::Unimplemented, text));
        }
    }

    #[test]
    fn other_requests_than_grpc_get_an_http_error() {
        let path = "/Pods/ListPods";
        assert_eq!(read("GET", path, &[GRPC]).unwrap_err(), NotGrpc::Method);
        for content_type in ["application/json", "application/grpcx", "application/grp", ""] {
            let fields = [("content-type", content_type)];
            assert_eq!(read("POST", path, &fields).unwrap_err(), NotGrpc::ContentType, "{content_type}");
        }
        assert_eq!(read("POST", path, &[]).unwrap_err(), NotGrpc::ContentType);
        for content_type in ["application/grpc+proto", "application/grpc;v=1", "Application/gRPC"] {
            assert!(read("POST", path, &[("content-type", content_type)]).is_ok(), "{content_type}");
        }
    }

    #[test]
    fn an_encoding_other_than_identity_is_unimplemented() {
        let head = read("POST", "/Pods/ListPods", &[GRPC, ("grpc-encoding", "snappy")]).unwrap();
        assert_eq!(head.route.unwrap_err().code, Code::Unimplemented);
        assert!(
            read("POST", "/Pods/ListPods", &[GRPC, ("grpc-encoding", "identity")]).unwrap().route.is_ok()
        );
    }

    #[test]
    fn unknown_names_of_this_server_are_reported() {
        let fields = [GRPC, ("x-pods-api-label", "app=web"), ("x-request-id", "1"), ("x-pods", "a")];
        let invalid = read("POST", "/Pods/ListPods", &fields).unwrap().metadata.invalid.unwrap();
        assert!(invalid.starts_with("x-pods-api-label is unknown; use "), "{invalid}");
        let mask = read("POST", "/Pods/ListPods", &[GRPC, ("x-kubernetes-field-mask", "metadata")]).unwrap();
        assert!(mask.metadata.invalid.unwrap().contains("or x-kubernetes-fieldmask"));
        for name in ["namespace", "labels", "slow", "resume"].map(|name| format!("x-pods-api-{name}")) {
            assert!(invalid.contains(&name), "{invalid}");
            let known = read("POST", "/Pods/ListPods", &[GRPC, (&name, "a")]).unwrap();
            assert_eq!(known.metadata.invalid, None);
        }
    }

    #[test]
    fn repeated_metadata_is_reported() {
        let fields = [
            GRPC,
            ("grpc-timeout", "1500m"),
            ("x-kubernetes-fieldmask", "metadata.name"),
            ("x-pods-api-namespace", "a"),
            ("x-pods-api-namespace", "b"),
            ("x-other", "c"),
        ];
        let head = read("POST", "/Pods/ListPods", &fields).unwrap();
        assert_eq!(head.timeout, Some(Duration::from_millis(1500)));
        assert_eq!(head.metadata.field_mask.as_deref(), Some(&b"metadata.name"[..]));
        let invalid = "x-pods-api-namespace is given more than once";
        assert_eq!(head.metadata.invalid.as_deref(), Some(invalid));
        let head = read("POST", "/Pods/ListPods", &[GRPC, ("grpc-timeout", "soon")]).unwrap();
        assert_eq!(head.route.unwrap_err().code, Code::Internal);
    }
}
