//! Starts the server as a child process with a temporary directory. Dropping a [`Server`] ends the process
//! and removes the directory. If the test failed, this also prints the server's log. The process also ends
//! with the thread that started it.

mod process;

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output, Stdio};
use std::sync::Arc;
use std::thread;

use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};
use serde_json::{Value, json};
use tempfile::TempDir;

pub(crate) use pods_api_testnode::{Need, can_run, cannot_run};
pub(crate) use process::{BINARY, ChildGuard, binary, command_without_flags, stderr};

pub(crate) use crate::support::runtime::node::{TIMEOUT, eventually, root, succeed};

/// Cargo's target directory.
pub(crate) fn target() -> &'static Path {
    Path::new(BINARY).ancestors().nth(2).unwrap()
}

/// The arguments that select each driver of the transport that works here. Reports if io_uring does not.
pub(crate) fn transports() -> &'static [&'static str] {
    let all = &["--transport=io_uring", "--transport=epoll"];
    if can_run(&[Need::IoUring]) { all } else { &all[1..] }
}

/// The manifest of a pod with one container.
pub(crate) fn pod_manifest(metadata: &Value) -> String {
    let spec = json!({"containers": [{"name": "main", "image": "registry.example/main:1"}]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}).to_string()
}

/// The files and arguments of a server that has not started yet.
pub(crate) struct Setup {
    directory: TempDir,
    arguments: Vec<String>,
    /// A command that executes the server.
    wrapper: Vec<String>,
    serves_kubernetes: bool,
}

impl Setup {
    /// Creates an empty manifest directory.
    pub(crate) fn new() -> Self {
        let directory = tempfile::Builder::new().prefix("pods-api-test-").tempdir().unwrap();
        fs::create_dir(directory.path().join("manifests")).unwrap();
        Self { directory, arguments: Vec::new(), wrapper: Vec::new(), serves_kubernetes: false }
    }

    /// Adds the example manifests.
    pub(crate) fn examples(self) -> Self {
        for entry in fs::read_dir(root().join("examples/manifests")).unwrap() {
            let entry = entry.unwrap();
            fs::copy(entry.path(), self.directory.path().join("manifests").join(entry.file_name())).unwrap();
        }
        self
    }

    /// Adds one manifest.
    pub(crate) fn manifest(self, file: &str, text: &str) -> Self {
        fs::write(self.directory.path().join("manifests").join(file), text).unwrap();
        self
    }

    /// Replaces the manifest directory by a device, so that the source never becomes ready.
    pub(crate) fn device_as_manifests(self) -> Self {
        fs::remove_dir(self.directory.path().join("manifests")).unwrap();
        std::os::unix::fs::symlink("/dev/null", self.directory.path().join("manifests")).unwrap();
        self
    }

    /// Adds an argument of `serve`.
    pub(crate) fn argument(mut self, argument: &str) -> Self {
        self.arguments.push(argument.to_owned());
        self
    }

    pub(crate) fn arguments(self, arguments: &[&str]) -> Self {
        arguments.iter().fold(self, |setup, argument| setup.argument(argument))
    }

    /// Sets rate limits that no test reaches.
    pub(crate) fn without_rate_limit(self) -> Self {
        self.arguments(&["--rate-limit-qps=1000000", "--rate-limit-burst=1000000"])
    }

    /// Adds the socket of the Kubernetes API.
    pub(crate) fn kubernetes(mut self) -> Self {
        self.serves_kubernetes = true;
        self
    }

    /// Executes the server through another command. A signal to that command must end the server.
    pub(crate) fn within(mut self, wrapper: &[&str]) -> Self {
        self.wrapper = wrapper.iter().map(|part| (*part).to_owned()).collect();
        self
    }

    /// Starts the server and does not wait.
    pub(crate) fn spawn(self) -> Server {
        let path = self.directory.path();
        let log = path.join("server.log");
        let program: Vec<_> = self.wrapper.iter().map(String::as_str).chain([BINARY]).collect();
        let mut server = command_without_flags(program[0]);
        server.args(&program[1..]);
        let socket = path.join("socket/kubernetes.sock");
        let kubernetes = self.serves_kubernetes.then(|| format!("--kubernetes-socket={}", socket.display()));
        // A test must not use a runtime or an API server of this machine, unless it names one.
        let names_runtime = self.arguments.iter().any(|argument| argument.starts_with("--cri-socket"));
        let child = ending_with_this_thread(&mut server)
            .args(["serve", "--node-name", "node-1", "--admin", "127.0.0.1:0"])
            .env("PODS_API_SOURCES", if names_runtime { "manifest,cri" } else { "manifest" })
            .env("PODS_API_EBPF", "off")
            // As in the chart. So each test shows that the filter allows what the server needs.
            .env("PODS_API_SECCOMP", "true")
            // This server is in the machine's network, and a fake runtime makes up its pod IPs.
            .env("PODS_API_OUTAGE_PROBES", "off")
            .arg("--socket")
            .arg(path.join("socket/pods-api.sock"))
            .arg("--manifests")
            .arg(path.join("manifests"))
            .args(&self.arguments)
            .args(kubernetes)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&log).unwrap())
            .spawn()
            .unwrap();
        Server {
            child: ChildGuard(child),
            command: server,
            directory: Arc::new(self.directory),
            log,
            earlier_log_bytes: 0,
        }
    }

    /// Starts the server and waits until clients can connect. It need not be ready.
    #[track_caller]
    pub(crate) fn listen(self) -> Server {
        let server = self.spawn();
        eventually("the server to listen", TIMEOUT, || server.admin());
        server
    }

    /// Starts the server and waits until it is ready.
    #[track_caller]
    pub(crate) fn start(self) -> Server {
        let mut server = self.spawn();
        eventually("the server to be ready", TIMEOUT, || {
            if let Some(status) = server.child.0.try_wait().unwrap() {
                panic!("the server ended: {status}");
            }
            server.admin().and_then(|_| (server.http("/readyz").0 == 200).then_some(()))
        });
        server
    }
}

/// If the test is killed, nothing drops the `Server`. The signal stays set while a wrapper executes the
/// server.
fn ending_with_this_thread(command: &mut Command) -> &mut Command {
    // SAFETY: between fork and exec, the closure only makes a system call.
    unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?)) }
}

/// A running server.
pub(crate) struct Server {
    child: ChildGuard,
    command: Command,
    directory: Arc<TempDir>,
    log: PathBuf,
    /// The length of the log before the last [`Server::restart`].
    earlier_log_bytes: usize,
}

impl Server {
    /// Starts another server with the same files and arguments, and does not wait. Each of `changes`, such as
    /// `--flag=value`, replaces that flag.
    pub(crate) fn beside(&self, changes: &[&str]) -> Self {
        self.beside_as("serve", changes)
    }

    /// Like [`Server::beside`], with another command in place of `serve`.
    pub(crate) fn beside_as(&self, name: &str, changes: &[&str]) -> Self {
        let mut command = command_without_flags(self.command.get_program().to_str().unwrap());
        let flags: Vec<_> = changes.iter().map(|change| change.split_once('=').unwrap().0).collect();
        let mut arguments = self.command.get_args().map(|argument| argument.to_str().unwrap());
        while let Some(argument) = arguments.next() {
            if flags.contains(&argument) {
                arguments.next();
            } else if !argument.split_once('=').is_some_and(|(flag, _)| flags.contains(&flag)) {
                command.arg(if argument == "serve" { name } else { argument });
            }
        }
        command.args(changes).envs(self.command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let (file, log) = tempfile::NamedTempFile::new_in(self.directory.path()).unwrap().keep().unwrap();
        let child = ending_with_this_thread(&mut command).stdin(Stdio::null()).stderr(file).spawn().unwrap();
        Self {
            child: ChildGuard(child),
            command,
            directory: self.directory.clone(),
            log,
            earlier_log_bytes: 0,
        }
    }

    /// Waits until the log contains a text.
    #[track_caller]
    pub(crate) fn wait_for_log(&self, text: &str) {
        eventually(&format!("{text:?} in the log"), 3 * TIMEOUT, || self.log().contains(text).then_some(()));
    }

    /// The process ID of the server.
    pub(crate) fn pid(&self) -> u32 {
        self.child.0.id()
    }

    /// The path of the server's socket.
    pub(crate) fn socket(&self) -> PathBuf {
        self.directory.path().join("socket/pods-api.sock")
    }

    /// The socket of the Kubernetes API, if the server has one.
    pub(crate) fn kubernetes_socket(&self) -> PathBuf {
        self.directory.path().join("socket/kubernetes.sock")
    }

    /// The manifest directory.
    pub(crate) fn manifests(&self) -> PathBuf {
        self.directory.path().join("manifests")
    }

    /// Replaces a manifest atomically, like an editor.
    pub(crate) fn write_manifest(&self, file: &str, text: &str) {
        let temporary = self.manifests().join(format!(".{file}.new"));
        fs::write(&temporary, text).unwrap();
        fs::rename(temporary, self.manifests().join(file)).unwrap();
    }

    /// Removes a manifest.
    pub(crate) fn remove_manifest(&self, file: &str) {
        fs::remove_file(self.manifests().join(file)).unwrap();
    }

    /// The log of the server.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// The address of the admin listener since the newest start. `None` until the server has logged it.
    pub(crate) fn admin(&self) -> Option<SocketAddr> {
        let log = self.log();
        let mut lines = log.get(self.earlier_log_bytes..)?.split_inclusive('\n');
        let line = lines.rfind(|line| line.contains(" serving version=") && line.ends_with('\n'))?;
        let (_, after) = line.split_once("admin=")?;
        after.split_whitespace().next()?.parse().ok()
    }

    /// A thread of its own writes the log, so the server can answer calls before its address is there.
    fn wait_for_admin(&self) -> SocketAddr {
        eventually("the admin address in the log", TIMEOUT, || self.admin())
    }

    /// Requests a path of the admin listener. Returns the status code and the body.
    pub(crate) fn http(&self, path: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(self.wait_for_admin()).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").expect("a response has a head");
        let code = head.split(' ').nth(1).and_then(|code| code.parse().ok()).expect("a response has a code");
        (code, body.to_owned())
    }

    /// Returns the value of a metric. `name` includes the labels.
    pub(crate) fn metric(&self, name: &str) -> Option<f64> {
        let (_, metrics) = self.http("/metrics");
        metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }

    /// Waits until the readiness report contains a text.
    #[track_caller]
    pub(crate) fn wait_for_report(&self, text: &str) {
        let what = format!("{text:?} in the readiness report");
        eventually(&what, TIMEOUT, || self.http("/readyz?verbose").1.contains(text).then_some(()));
    }

    /// Runs a client command with this server's socket, and waits until it ends.
    pub(crate) fn client(&self, arguments: &[&str]) -> Output {
        self.client_command(arguments).output().unwrap()
    }

    /// A client command with this server's socket.
    pub(crate) fn client_command(&self, arguments: &[&str]) -> Command {
        let mut command = binary();
        command.args(arguments).arg("--socket").arg(self.socket()).stdin(Stdio::null());
        command
    }

    /// Runs a client command with this server's admin listener, and waits until it ends.
    pub(crate) fn client_of_admin(&self, arguments: &[&str]) -> Output {
        let admin = self.wait_for_admin().to_string();
        binary().args(arguments).args(["--admin", &admin]).stdin(Stdio::null()).output().unwrap()
    }

    /// Waits until the server has ended.
    pub(crate) fn wait(&mut self) -> ExitStatus {
        eventually("the server to end", TIMEOUT, || self.child.0.try_wait().unwrap())
    }

    /// Starts the server again after it has ended, and does not wait.
    pub(crate) fn restart(&mut self) {
        self.earlier_log_bytes = self.log().len();
        self.child = ChildGuard(self.command.spawn().unwrap());
    }

    /// Sends SIGTERM, and does not wait.
    pub(crate) fn terminate(&self) {
        kill_process(Pid::from_child(&self.child.0), Signal::TERM).unwrap();
    }

    /// Ends the server with SIGKILL.
    pub(crate) fn kill(&mut self) {
        self.child.0.kill().unwrap();
        self.wait();
    }

    /// Stops the server with SIGTERM.
    pub(crate) fn stop(&mut self) -> ExitStatus {
        self.terminate();
        self.wait()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("the server's log:\n{}", self.log());
        }
    }
}
