//! Requests the status of the server, from its admin listener or through its socket.
//!
//! The admin listener comes first: every user of the node can ask it, and it answers even if the socket does
//! not. Only the socket can be reached from another network namespace, such as that of a pod.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use pods_api_core::defaults::{DEFAULT_ADMIN, DEFAULT_SOCKET};
use pods_api_core::service::{CheckState, ServerStatus};
use pods_api_proto::podsapi::v1::node_client::NodeClient;
use pods_api_proto::podsapi::v1::{StatusRequest, WhoAmIRequest};
use tokio::time::timeout;
use tonic::transport::Channel;

use super::ServerAddress;
use super::connect::{connect_to_pods_api, quick_call};
use super::error::ClientError;
use super::output::print_note;
use super::socket_parser;

const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a command waits for the state of the sources.
const NOTE_TIMEOUT: Duration = Duration::from_secs(1);
/// Far above what the listener sends.
const MAX_ANSWER_BYTES: u64 = 16 << 20;

/// What PODS_API_ADMIN is if the server has no admin listener.
const NO_LISTENER: [&str; 2] = ["none", "off"];

/// Where to ask for the status.
#[derive(Debug, Args)]
pub(super) struct StatusAddress {
    /// The server's admin listener [default: 127.0.0.1:9477 with the default socket]. Without one, the
    /// command asks through the socket
    #[arg(long = "admin", env = "PODS_API_ADMIN", value_name = "ADDRESS", value_parser = parse_address)]
    address: Option<String>,
    /// UNIX socket of the server
    #[arg(long, env = "PODS_API_SOCKET", default_value = DEFAULT_SOCKET, value_name = "PATH",
          value_parser = socket_parser())]
    pub(super) socket: PathBuf,
}

/// Accepts what the server accepts, because both read `PODS_API_ADMIN`, and host names.
pub(super) fn parse_address(text: &str) -> Result<String, &'static str> {
    let has_port = text.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    if NO_LISTENER.contains(&text) || has_port {
        Ok(text.to_owned())
    } else {
        Err("not an address and port; give one like 127.0.0.1:9477")
    }
}

impl StatusAddress {
    /// Requests the status.
    pub(super) fn status(&self) -> Result<ServerStatus, ClientError> {
        self.ask(ask_listener)
    }

    /// Requests the status, with the details that only root may see.
    pub(super) fn detailed_status(&self) -> Result<ServerStatus, ClientError> {
        self.ask(|address| self.ask_with_details(address))
    }

    fn ask(
        &self,
        ask_listener: impl Fn(&str) -> io::Result<ServerStatus>,
    ) -> Result<ServerStatus, ClientError> {
        // A server with another socket has no admin listener by default.
        let default = (self.socket == Path::new(DEFAULT_SOCKET)).then_some(DEFAULT_ADMIN);
        match self.address.as_deref().or(default) {
            // Pods with their own network cannot reach this address.
            Some(DEFAULT_ADMIN) => ask_listener(DEFAULT_ADMIN).or_else(|error| {
                if error.kind() != io::ErrorKind::ConnectionRefused {
                    print_note(&format!("no status at {DEFAULT_ADMIN}: {error}; asking through the socket"))?;
                }
                self.ask_socket()
            }),
            Some(address) if !NO_LISTENER.contains(&address) => ask_listener(address)
                .map_err(|source| ClientError::Admin { address: address.to_owned(), source }),
            _ => self.ask_socket(),
        }
    }

    /// Asks the admin listener. That leaves out the details of the check `access`, so root takes this check from
    /// the socket, if the same server answers there.
    fn ask_with_details(&self, address: &str) -> io::Result<ServerStatus> {
        let mut status = ask_listener(address)?;
        let is_local = address.to_socket_addrs()?.any(|address| UdpSocket::bind((address.ip(), 0)).is_ok());
        let expected = format!("accepting connections at {}", self.socket.display());
        let has_socket = status.check("listener").is_some_and(|check| check.detail.starts_with(&expected));
        if is_local
            && has_socket
            && rustix::process::geteuid().is_root()
            && let Ok(Some(of_socket)) = self.ask_socket_if_admitted()
            && let Some(access) = of_socket.check("access").filter(|check| !check.detail.is_empty())
        {
            status.replace_check(access.clone());
        }
        Ok(status)
    }

    /// Returns `None` if no rule admits this process. The server would count its call as refused, which
    /// raises an alert.
    fn ask_socket_if_admitted(&self) -> Result<Option<ServerStatus>, ClientError> {
        let address = ServerAddress { socket: Some(self.socket.clone()) };
        let caller = super::in_runtime(async {
            let mut client = NodeClient::new(connect_to_pods_api(&address).await?);
            quick_call(async || client.who_am_i(WhoAmIRequest {}).await).await
        })?;
        if caller.rule.is_empty() {
            return Ok(None);
        }
        self.ask_socket().map(Some)
    }

    fn ask_socket(&self) -> Result<ServerStatus, ClientError> {
        let address = ServerAddress { socket: Some(self.socket.clone()) };
        super::in_runtime(async {
            let mut client = NodeClient::new(connect_to_pods_api(&address).await?);
            Ok(quick_call(async || client.status(StatusRequest {}).await).await?.into())
        })
    }
}

/// Prints a note for each source that does not answer the server, because pods can then be out of date.
pub(super) async fn note_failing_sources(channel: Channel) -> Result<(), ClientError> {
    // The notes are optional, so the command does not wait for the rate limit. The kubelet does not have this
    // call.
    let answer = timeout(NOTE_TIMEOUT, NodeClient::new(channel).status(StatusRequest {})).await;
    let Ok(Ok(answer)) = answer else { return Ok(()) };
    let status: ServerStatus = answer.into_inner().into();
    for note in notes(&status) {
        print_note(note)?;
    }
    Ok(())
}

/// Says for each failing source what can be wrong in the pods.
fn notes(status: &ServerStatus) -> impl Iterator<Item = &'static str> {
    let failing = status.checks.iter().filter(|check| check.state != CheckState::Ok);
    failing.filter_map(|check| match &*check.name {
        "source/apiserver" if status.is_kubelet_connected => {
            Some("no changes arrive from the API server; pods can be missing, and their labels out of date")
        }
        "source/apiserver" => Some(
            "no changes arrive from the API server; pods can be missing. READY can be wrong for containers that pods-api \
             cannot probe itself, and CrashLoopBackOff can be missing",
        ),
        "source/upstream" => Some("the kubelet's Pods API does not answer; results of probes can be out of date"),
        "source/cri" => Some("the container runtime does not answer; states of containers can be out of date"),
        _ => None,
    })
}

pub(super) fn ask_listener(address: &str) -> io::Result<ServerStatus> {
    let get = || -> io::Result<ServerStatus> {
        let mut stream = connect(address)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        write!(stream, "GET /status HTTP/1.0\r\nHost: {address}\r\n\r\n")?;
        Ok(serde_json::from_str(&read_answer(stream)?)?)
    };
    get().map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => io::Error::other("it accepts the connection, but does not respond"),
        _ => error,
    })
}

/// Connects to the first address of the host that answers.
fn connect(address: &str) -> io::Result<TcpStream> {
    let mut stream = Err(io::Error::other("the host has no address"));
    for address in address.to_socket_addrs()? {
        stream = TcpStream::connect_timeout(&address, TIMEOUT);
        if stream.is_ok() {
            break;
        }
    }
    stream
}

/// Reads an HTTP response until the connection ends. Returns the body.
fn read_answer(stream: impl io::Read) -> io::Result<String> {
    let mut answer = String::new();
    stream.take(MAX_ANSWER_BYTES).read_to_string(&mut answer)?;
    match answer.split_once("\r\n\r\n") {
        Some((head, body)) if head.starts_with("HTTP/1.") => Ok(body.to_owned()),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "what answers there is no HTTP server")),
    }
}

#[cfg(test)]
mod tests {
    use pods_api_core::service::ReadinessCheck;

    use super::*;

    #[test]
    fn note_warns_of_readiness_only_if_the_kubelet_does_not_replace_the_api_server() {
        for is_kubelet_connected in [false, true] {
            let (name, detail) = ("source/apiserver".to_owned(), String::new());
            let checks = vec![ReadinessCheck { name, state: CheckState::Degraded, detail }];
            let status =
                ServerStatus { version: String::new(), commit: String::new(), checks, is_kubelet_connected };
            let notes: String = notes(&status).collect();
            assert_eq!(notes.contains("READY can be wrong"), !is_kubelet_connected, "{notes}");
        }
    }

    #[test]
    fn answer_is_read_to_its_end_whatever_it_is() {
        let read = |text: &str| read_answer(text.as_bytes()).map_err(|error| error.kind());
        let answer = "HTTP/1.1 503 Service Unavailable\r\ncontent-type: text/plain\r\n\r\nline\n\nline\n";
        assert_eq!(read(answer), Ok("line\n\nline\n".to_owned()));
        for no_http in ["", "SSH-2.0-x\r\n", "SSH-2.0-x\r\n\r\n", "HTTP/1.0 200 OK\r\n"] {
            assert_eq!(read(no_http), Err(io::ErrorKind::InvalidData), "{no_http:?}");
        }
    }

    #[test]
    fn address_can_have_a_host_name() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let address = parse_address(&format!("localhost:{port}")).unwrap();
        // The name can also have an IPv6 address, on which nothing listens.
        assert_eq!(connect(&address).unwrap().peer_addr().unwrap().port(), port);
    }

    #[test]
    fn address_is_written_as_for_the_server() {
        for valid in ["none", "off", "127.0.0.1:9477", "[::1]:9477"] {
            assert_eq!(parse_address(valid).as_deref(), Ok(valid));
        }
        for invalid in ["localhost", "127.0.0.1", ""] {
            assert!(parse_address(invalid).is_err(), "{invalid:?}");
        }
    }
}
