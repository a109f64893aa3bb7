//! The errors of client commands. Each message says what to do next.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use pods_api_core::defaults::KUBELET_SOCKET;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use super::json_path::IndexError;
use super::linux_namespace::LinuxNamespaceError;
use super::selection::NamedPod;

/// The start of the message with which pods-api refuses calls before it is ready.
const NOT_READY: &str = "Kubelet is initializing: pods-api is ";

/// What to do if there is no pod with a UID.
const UID_ADVICE: &str =
    "static pods have the kubelet's UID here, and kubectl shows another one; use their names";

/// Why a client command failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ClientError {
    #[error(
        "no socket at {0}\nis the server running? its --socket (or PODS_API_SOCKET) and the one given here must be \
         the same; in a pod, mount the socket's directory"
    )]
    NoSocket(PathBuf),
    #[error("{0} is a directory; give the socket in it, such as {0}/pods-api.sock")]
    Directory(PathBuf),
    #[error(
        "nothing listens on {0}\nthe socket was left behind by a server that is gone; start pods-api serve"
    )]
    NoListener(PathBuf),
    #[error("permission denied on {0}\n{advice}", advice = permission_advice(.0))]
    Permission(PathBuf),
    #[error("{}", no_server(.0))]
    NoServer(Vec<(PathBuf, io::Error)>),
    #[error("connecting to {path}")]
    Connect { path: PathBuf, source: io::Error },
    #[error(
        "{0} is the socket of the Kubernetes API, for kubectl and curl\nthis command needs the gRPC socket, usually \
         pods-api.sock in the same directory"
    )]
    KubernetesSocket(PathBuf),
    #[error("the server has accepted the connection, but does not answer within {} s; restart it", .0.as_secs())]
    Silent(Duration),
    #[error("no answer within the --request-timeout of {0:?}\npods-api doctor shows the state of the server")]
    RequestTimeout(Duration),
    #[error("{0} is not an HTTP/2 server's socket")]
    Handshake(PathBuf, #[source] tonic::transport::Error),
    #[error("{}", explain(.0))]
    Call(Box<Status>),
    #[error("the watch ended: {}", explain(.0))]
    WatchEnded(Box<Status>),
    #[error("the watch ended: the server closed it without saying why")]
    WatchClosed,
    #[error(
        "the watch ended: the connection was closed\nthe server was killed, or this command was suspended for more \
         than a minute; run it again, or check the server with pods-api doctor"
    )]
    WatchBroken,
    #[error(
        "no answer from the admin listener at {address}: {source}\nis the server running? its --admin and the one given \
         here must be the same. With --admin off, this command asks through the socket"
    )]
    Admin { address: String, source: io::Error },
    #[error(
        "cannot read {}: {source}\nthe server writes it if it runs with --kubernetes-listen, and only the server's user, \
         usually root, can read it", .path.display()
    )]
    NoKubeconfig { path: PathBuf, source: io::Error },
    #[error("no answer from a server in this container: {0}\nelsewhere, use pods-api doctor")]
    Probe(io::Error),
    #[error("cannot read {file}")]
    NoManifest { file: String, source: io::Error },
    /// Has the file, the line and what is wrong there.
    #[error("{0}")]
    Manifest(String),
    #[error("the server is not ready because of {0}")]
    NotReady(String),
    #[error("the server answers calls, but there are problems with {0}")]
    Degraded(String),
    #[error(
        "the server of this node does not answer, only its standby does; check the pod of the DaemonSet pods-api"
    )]
    OnlyStandby,
    #[error("{0}")]
    MovedPods(String),
    #[error("cannot compare with the kubelet")]
    Kubelet(#[source] Box<Self>),
    #[error(
        "no kubelet serves the Pods API at {0}\ncheck that the kubelet runs; in a pod, mount the socket's directory. \
         The kubelet serves this API from Kubernetes 1.37 on, and in 1.36 with the feature gate PodsAPI. For a kubelet \
         with another --root-dir, give --kubelet-socket"
    )]
    NoKubelet(PathBuf),
    #[error("permission denied on {0}\nthe kubelet allows only root; run this as root")]
    KubeletPermission(PathBuf),
    #[error(
        "some differences are unexpected\nwhile the API server is unreachable, and for up to two minutes after that, the \
         kubelet misses changes of pods. If the differences last longer and pods-api doctor finds no problem, pods-api \
         or the kubelet has a bug"
    )]
    Differs,
    #[error("the server sent a pod that does not decode")]
    Decode(#[from] prost::DecodeError),
    #[error("the server sent a pod that cannot be shown")]
    Show(#[from] pods_api_wire::DecodeError),
    #[error("--fields selects what is printed of whole pods; add -o json or -o yaml")]
    FieldsNeedObjects,
    #[error("--output-watch-events has no effect on {0}")]
    EventTypes(&'static str),
    #[error("{flag} has no effect on {resource}; leave it out")]
    Useless { flag: &'static str, resource: String },
    #[error("{0:?} is not the name of a namespace; -A shows every namespace")]
    Namespace(String),
    #[error("{0} is the ID of a container; pods-api lookup --container {0} finds its pod")]
    ContainerId(String),
    #[error("no resource {0:?} here; there are pods, containers and watches, as in pods-api get pods -A")]
    Resource(String),
    #[error(
        "{message}\n{}pods-api get pods -A shows all pods of this node. A deleted pod is found for two minutes, by its \
         namespace and name",
        if *.has_namespace { "" } else { "no other namespace has it either; " }
    )]
    NoSuchName { message: String, has_namespace: bool },
    #[error("{message}\nother namespaces have pods with this name: {}", .pods.join(" "))]
    OtherNamespaces { message: String, pods: Vec<String> },
    #[error("several namespaces have a pod with this name; give one of {}", .0.join(", "))]
    SeveralPods(Vec<String>),
    #[error("{0}\na deleted pod is found for two minutes, unless the server restarts; {UID_ADVICE}")]
    NoSuchUid(String),
    #[error(
        "{0}\nthis server knows the containers of its node, and those of a deleted pod for two minutes, unless it restarts. \
         The kernel's message about an OOM kill, and the path of a log in /var/log/pods, also lead to a pod"
    )]
    NoSuchContainer(String),
    #[error(
        "{0}\nthis server knows the current addresses of its node's pods, and keeps them for a minute after a pod has \
         ended. The addresses of nodes and Services belong to no pod"
    )]
    NoSuchAddress(String),
    #[error(
        "{0}\nif the PID is from a pod without hostPID, give the PID that the process has on the node. For the ID of \
         a container, give --container"
    )]
    NoSuchProcess(String),
    #[error(transparent)]
    LinuxNamespace(#[from] LinuxNamespaceError),
    /// `elsewhere` are the pods with these names in other namespaces. `is_of_pods` is false if the user asked
    /// for containers.
    #[error("{}", no_such_pods(.names, .elsewhere, *.is_of_pods))]
    NoSuchPods { names: Vec<NamedPod>, elsewhere: Vec<String>, is_of_pods: bool },
    /// Every pod has containers, so the server has left them out.
    #[error("an access rule hides the containers of pods from this caller\npods-api whoami shows the rule")]
    HiddenContainers,
    #[error("cannot select by {0}: an access rule hides it from this caller\npods-api whoami shows the rule")]
    HiddenField(String),
    /// Has the paths of the fields at the top level of an object.
    #[error("the field of --sort-by does not exist; the fields are {}, as -o json shows them", .0.join(", "))]
    SortField(Vec<String>),
    #[error("cannot fill the template")]
    GoTemplate(#[from] gotmpl::TemplateError),
    #[error("cannot fill the template")]
    JsonPath(#[from] IndexError),
    #[error("the access rule allows neither watch nor lookup\npods-api whoami shows the rule")]
    NoMethodForKeys,
    #[error("cannot read the pods")]
    Cache(#[source] pods_api_client::Error),
    #[error("reading the input")]
    Input(#[source] io::Error),
    #[error("writing the output")]
    Output(#[from] io::Error),
}

impl ClientError {
    /// Whether the reader of the output has closed the pipe, as `head` does. This is not a failure.
    pub(super) fn is_closed_pipe(&self) -> bool {
        matches!(self, Self::Output(error) if error.kind() == io::ErrorKind::BrokenPipe)
    }

    /// Whether the command line is invalid.
    pub(super) fn is_usage(&self) -> bool {
        matches!(
            self,
            Self::FieldsNeedObjects | Self::EventTypes(_) | Self::Useless { .. } | Self::Resource(_)
        )
    }

    /// The start of the message. For a missing pod it is kubectl's, because scripts look for that.
    pub(super) fn prefix(&self) -> &'static str {
        if matches!(self, Self::NoSuchPods { .. }) { "Error from server (NotFound): " } else { "error: " }
    }

    /// Whether a lookup has found no pod. It may be created later.
    pub(super) fn is_missing_pod(&self) -> bool {
        match self {
            Self::Call(status) => status.code() == Code::NotFound,
            Self::NoSuchName { .. }
            | Self::OtherNamespaces { .. }
            | Self::NoSuchUid(_)
            | Self::NoSuchContainer(_)
            | Self::NoSuchProcess(_)
            | Self::NoSuchAddress(_) => true,
            _ => false,
        }
    }

    /// Whether no server listens yet.
    pub(super) fn is_absent_server(&self) -> bool {
        let is_absent = |(_, error): &(PathBuf, io::Error)| {
            matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused)
        };
        match self {
            Self::NoSocket(_) | Self::NoListener(_) => true,
            Self::NoServer(failures) => failures.iter().all(is_absent),
            _ => false,
        }
    }

    /// Whether the server has stopped or is not ready yet, so that a later call can succeed.
    pub(super) fn is_server_away(&self) -> bool {
        match self {
            Self::Call(status) | Self::WatchEnded(status) => {
                // A status with a source is from a broken connection, and can have any code.
                let has_stopped =
                    status.code() == Code::Unavailable || std::error::Error::source(status).is_some();
                has_stopped || status.message().starts_with("Kubelet is initializing")
            }
            Self::Handshake(..) | Self::WatchBroken => true,
            _ => self.is_absent_server(),
        }
    }

    /// Creates the error for a socket to which the client cannot connect.
    pub(super) fn of_socket(path: PathBuf, source: io::Error) -> Self {
        match source.kind() {
            io::ErrorKind::ConnectionRefused if path.is_dir() => Self::Directory(path),
            io::ErrorKind::NotFound => Self::NoSocket(path),
            io::ErrorKind::ConnectionRefused => Self::NoListener(path),
            io::ErrorKind::PermissionDenied => Self::Permission(path),
            _ => Self::Connect { path, source },
        }
    }
}

impl From<Status> for ClientError {
    fn from(status: Status) -> Self {
        Self::Call(Box::new(status))
    }
}

/// Formats one line for each pod, and what to do.
fn no_such_pods(names: &[NamedPod], elsewhere: &[String], is_of_pods: bool) -> String {
    let lines: Vec<_> = names.iter().map(|name| format!("pods \"{name}\" not found")).collect();
    let mut text = lines.join("\nError from server (NotFound): ");
    if !elsewhere.is_empty() {
        text.push_str(&format!("\nother namespaces have pods with this name: {}", elsewhere.join(" ")));
    }
    let is_elsewhere = |name: &NamedPod| {
        name.name().is_some_and(|name| elsewhere.iter().any(|pod| pod.ends_with(&format!("/{name}"))))
    };
    if !is_of_pods {
        text.push_str(
            "\nget containers takes the names of pods; pods-api lookup finds a container by its ID",
        );
    }
    if !names.iter().all(is_elsewhere) {
        text.push_str("\npods-api get pods -A shows all pods of this node");
    }
    if names.iter().any(|name| matches!(name, NamedPod::Uid(_))) {
        text.push_str(&format!("\n{UID_ADVICE}"));
    }
    text
}

/// Says what to do if this user may not connect to a socket.
fn permission_advice(socket: &Path) -> String {
    match closed_directory(socket) {
        Some(directory) => {
            let group = match directory.metadata() {
                Ok(status) if status.mode() & 0o010 != 0 && status.gid() != 0 => {
                    format!("add this user to the group with the ID {}, or ", status.gid())
                }
                _ => String::new(),
            };
            format!(
                "this user may not search the directory {0}\n{group}allow all users into the directory with \
                 chmod o+x {0}",
                directory.display()
            )
        }
        None => "to admit a pod, give its service account an entry: in the chart with helm upgrade \
                 --reset-then-reuse-values --set access.accounts.NAME.serviceAccount=NAMESPACE/ACCOUNT, and otherwise \
                 with --accounts-dir and --socket-mode 0666 of the server. To admit a group on the host, use \
                 --socket-group GROUP, and make gid=NUMBER,profile=redacted the first --allow rule. Connecting needs \
                 write permission on the socket, but a read-only mount of its directory is enough"
            .to_owned(),
    }
}

/// Returns the directory above `path` that this user may not search. `None` if there is none.
fn closed_directory(path: &Path) -> Option<&Path> {
    let is_denied = |path: &Path| {
        path.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
    };
    // The metadata of a closed directory can be read, but not that of anything below it.
    if is_denied(path) { path.ancestors().find(|directory| !is_denied(directory)) } else { None }
}

/// Formats each socket with the reason why it cannot be used, and what to do.
fn no_server(failures: &[(PathBuf, io::Error)]) -> String {
    // The kubelet's socket refuses everyone but root, so this does not show why pods-api cannot be reached.
    let is_denied = |(socket, error): &&(PathBuf, io::Error)| {
        error.kind() == io::ErrorKind::PermissionDenied && socket != Path::new(KUBELET_SOCKET)
    };
    let denied = failures.iter().find(is_denied);
    let summary =
        if denied.is_some() { "this user may not connect" } else { "no server answers on this machine" };
    let mut text = summary.to_owned();
    for (socket, error) in failures {
        text.push_str(&format!("\n  {}: {error}", socket.display()));
    }
    let advice = match denied {
        Some((socket, _)) => permission_advice(socket),
        None => {
            "start pods-api serve, or name its socket with --socket or PODS_API_SOCKET; in a pod, mount the \
                 socket's directory"
                .to_owned()
        }
    };
    format!("{text}\n{advice}")
}

/// Formats a gRPC status, and what to do.
fn explain(status: &Status) -> String {
    let message = match status.message() {
        "" => status.code().description(),
        message => message,
    };
    match status.code() {
        Code::FailedPrecondition => match message.strip_prefix(NOT_READY) {
            Some(reason) => format!("the server is not ready: {reason}\npods-api doctor says what to do"),
            None => message.to_owned(),
        },
        Code::ResourceExhausted => match status.get_details_retry_info().and_then(|info| info.retry_delay) {
            Some(delay) => format!("{message}\ntry again in {} ms", delay.as_millis().max(1)),
            None => message.to_owned(),
        },
        Code::OutOfRange => {
            format!("{message}\nask for fewer pods, or watch them: a watch sends one at a time")
        }
        Code::Unimplemented => {
            format!(
                "the server does not know this operation: {message}\nthe socket belongs to another program, such as \
                 the kubelet or the container runtime; name the socket of pods-api with --socket"
            )
        }
        // Only a status that comes from the transport has a source. The server's own message needs no
        // explanation.
        Code::Unavailable if std::error::Error::source(status).is_some() => {
            format!("the server went away: {message}")
        }
        _ => message.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use tonic_types::ErrorDetails;

    use super::*;

    #[test]
    fn rate_limit_error_says_when_to_try_again() {
        let details = ErrorDetails::with_retry_info(Some(Duration::from_millis(90)));
        let status = Status::with_error_details(Code::ResourceExhausted, "rejected by rate limit", details);
        assert_eq!(ClientError::from(status).to_string(), "rejected by rate limit\ntry again in 90 ms");
    }

    #[test]
    fn only_a_server_that_is_not_ready_is_reported_as_such() {
        let text = |message: &str| ClientError::from(Status::failed_precondition(message)).to_string();
        let initializing = text("Kubelet is initializing: pods-api is waiting for cri");
        assert!(initializing.starts_with("the server is not ready: waiting for cri\n"), "{initializing}");
        assert_eq!(text("2 pods share the address 10.0.0.1"), "2 pods share the address 10.0.0.1");
    }

    #[test]
    fn unreachable_servers_are_listed_with_the_fix_for_their_reasons() {
        let failure = |kind: io::ErrorKind| ("/run/x.sock".into(), kind.into());
        let text_for = |kinds: &[io::ErrorKind]| {
            ClientError::NoServer(kinds.iter().copied().map(failure).collect()).to_string()
        };
        assert!(text_for(&[io::ErrorKind::NotFound; 2]).contains("\nstart pods-api serve"));
        assert!(
            text_for(&[io::ErrorKind::NotFound, io::ErrorKind::PermissionDenied])
                .contains("\nto admit a pod")
        );
        let kubelet = (KUBELET_SOCKET.into(), io::ErrorKind::PermissionDenied.into());
        let stopped = ClientError::NoServer(vec![failure(io::ErrorKind::NotFound), kubelet]).to_string();
        assert!(stopped.contains("\nstart pods-api serve"), "{stopped}");
    }

    #[test]
    fn permission_error_names_write_permission_and_the_flags() {
        let error =
            ClientError::of_socket("/run/x.sock".into(), io::ErrorKind::PermissionDenied.into()).to_string();
        assert!(error.contains("write permission") && error.contains("--socket-group"), "{error}");
        assert!(
            error.contains("access.accounts") && !error.contains("root") && !error.contains("uid=0"),
            "{error}"
        );
    }

    #[test]
    fn missing_socket_and_missing_listener_are_distinguished() {
        let missing = ClientError::of_socket("/run/x.sock".into(), io::ErrorKind::NotFound.into());
        let refused = ClientError::of_socket("/run/x.sock".into(), io::ErrorKind::ConnectionRefused.into());
        assert!(matches!(missing, ClientError::NoSocket(_)), "{missing}");
        assert!(matches!(refused, ClientError::NoListener(_)), "{refused}");
        let directory = ClientError::of_socket("/".into(), io::ErrorKind::ConnectionRefused.into());
        assert!(matches!(directory, ClientError::Directory(_)), "{directory}");
    }
}
