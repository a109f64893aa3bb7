//! Plays the part of the kubelet: creates sandboxes and containers with its labels and annotations.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pods_api_proto::runtime::v1 as cri;
use pods_api_proto::runtime::v1::runtime_service_client::RuntimeServiceClient;
use tokio::runtime::Runtime;
use tonic::Status;
use tonic::transport::Channel;

use super::{IMAGE, client};

/// The timeout of a call. Much longer than a successful one takes.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Options of a container.
#[derive(Debug, Clone)]
pub(crate) struct ContainerOptions<'a> {
    pub(crate) name: &'a str,
    /// Its restart count.
    pub(crate) attempt: u32,
    pub(crate) command: &'a [&'a str],
    pub(crate) memory_limit: i64,
    /// Files of this machine that the container has at the same paths.
    pub(crate) files: &'a [PathBuf],
}

impl<'a> ContainerOptions<'a> {
    /// A container that runs a command.
    pub(crate) fn new(name: &'a str, command: &'a [&'a str]) -> Self {
        Self { name, attempt: 0, command, memory_limit: 0, files: &[] }
    }
}

/// Options of a sandbox.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SandboxOptions<'a> {
    pub(crate) is_host_network: bool,
    /// Whether the containers share one PID namespace.
    pub(crate) shares_processes: bool,
    pub(crate) annotations: &'a [(&'a str, &'a str)],
}

/// The configurations of all sandboxes by ID. A request to create a container repeats the configuration of
/// its sandbox.
pub(crate) type Sandboxes = Arc<Mutex<BTreeMap<String, cri::PodSandboxConfig>>>;

/// Does what the kubelet does, over a connection to the runtime. For one thread.
pub(crate) struct Kubelet {
    client: RuntimeServiceClient<Channel>,
    executor: Runtime,
    directory: PathBuf,
    cgroup_root: PathBuf,
    sandboxes: Sandboxes,
}

impl Kubelet {
    /// Connects. Returns `None` while the runtime does not answer. Logs and message files go below
    /// `directory`, and the cgroups of pods below `cgroup_root`.
    pub(crate) fn connect(
        socket: &Path,
        directory: &Path,
        cgroup_root: &Path,
        sandboxes: &Sandboxes,
    ) -> Option<Self> {
        let executor = client::executor();
        let client = executor.block_on(async {
            let channel = client::connect(socket).await.ok()?;
            let mut client = RuntimeServiceClient::new(channel).max_decoding_message_size(16 << 20);
            client.list_containers(cri::ListContainersRequest::default()).await.ok()?;
            Some(client)
        })?;
        let (directory, cgroup_root) = (directory.to_owned(), cgroup_root.to_owned());
        Some(Self { client, executor, directory, cgroup_root, sandboxes: sandboxes.clone() })
    }

    fn call<T>(
        &mut self,
        call: impl AsyncFnOnce(&mut RuntimeServiceClient<Channel>) -> Result<tonic::Response<T>, Status>,
    ) -> Result<T, Status> {
        let bounded = async { tokio::time::timeout(CALL_TIMEOUT, call(&mut self.client)).await };
        match self.executor.block_on(bounded) {
            Ok(answer) => answer.map(tonic::Response::into_inner),
            Err(_) => Err(Status::deadline_exceeded("the runtime does not answer")),
        }
    }

    /// Returns the version of the runtime.
    pub(crate) fn version(&mut self) -> Result<String, Status> {
        let request = cri::VersionRequest { version: "v1".to_owned() };
        Ok(self.call(async |client| client.version(request).await)?.runtime_version)
    }

    /// Creates a sandbox. Returns its ID.
    pub(crate) fn run_sandbox(
        &mut self,
        uid: &str,
        name: &str,
        attempt: u32,
        options: SandboxOptions<'_>,
    ) -> Result<String, Status> {
        let annotations =
            options.annotations.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let mode = if options.is_host_network { cri::NamespaceMode::Node } else { cri::NamespaceMode::Pod };
        // If the containers share a PID namespace, the shim runs runc before it reports an exit, which takes
        // 15 ms.
        let pid =
            if options.shares_processes { cri::NamespaceMode::Pod } else { cri::NamespaceMode::Container };
        let logs = self.directory.join("logs").join(uid);
        let config = cri::PodSandboxConfig {
            metadata: Some(cri::PodSandboxMetadata {
                name: name.to_owned(),
                uid: uid.to_owned(),
                namespace: "default".to_owned(),
                attempt,
            }),
            log_directory: logs.to_str().unwrap().to_owned(),
            labels: labels(uid, name),
            annotations,
            linux: Some(cri::LinuxPodSandboxConfig {
                cgroup_parent: format!("{}/kubepods/burstable/pod{uid}", self.cgroup_root.display()),
                security_context: Some(cri::LinuxSandboxSecurityContext {
                    namespace_options: Some(cri::NamespaceOption {
                        network: mode as i32,
                        pid: pid as i32,
                        ..Default::default()
                    }),
                    ..Default::default()
                }),
                ..Default::default()
            }),
            ..Default::default()
        };
        // The runtime creates log files, but not their directory.
        fs::create_dir_all(&logs).unwrap();
        let request = cri::RunPodSandboxRequest { config: Some(config.clone()), ..Default::default() };
        let id = self.call(async |client| client.run_pod_sandbox(request).await)?.pod_sandbox_id;
        self.sandboxes.lock().unwrap().insert(id.clone(), config);
        Ok(id)
    }

    /// Creates a container. Returns its ID.
    pub(crate) fn create_container(
        &mut self,
        sandbox: &str,
        options: &ContainerOptions<'_>,
    ) -> Result<String, Status> {
        let sandbox_config = self.sandboxes.lock().unwrap()[sandbox].clone();
        let mut labels = sandbox_config.labels.clone();
        labels.insert("io.kubernetes.container.name".to_owned(), options.name.to_owned());
        let message_file = self.message_file(sandbox, options);
        File::create(&message_file).unwrap();
        let annotations = [
            ("restartCount", options.attempt.to_string()),
            ("terminationMessagePath", "/dev/termination-log".to_owned()),
            ("terminationMessagePolicy", "File".to_owned()),
            ("hash", "1234abcd".to_owned()),
        ];
        let mount = |inside: &Path, outside: &Path| cri::Mount {
            container_path: inside.to_str().unwrap().to_owned(),
            host_path: outside.to_str().unwrap().to_owned(),
            ..Default::default()
        };
        let mut mounts = vec![mount("/dev/termination-log".as_ref(), &message_file)];
        mounts.extend(options.files.iter().map(|file| cri::Mount { readonly: true, ..mount(file, file) }));
        let config = cri::ContainerConfig {
            metadata: Some(cri::ContainerMetadata {
                name: options.name.to_owned(),
                attempt: options.attempt,
            }),
            image: Some(cri::ImageSpec {
                image: IMAGE.to_owned(),
                user_specified_image: IMAGE.to_owned(),
                ..Default::default()
            }),
            command: options.command.iter().map(|part| (*part).to_owned()).collect(),
            mounts,
            labels,
            annotations: annotations
                .map(|(key, value)| (format!("io.kubernetes.container.{key}"), value))
                .into(),
            log_path: format!("{}-{}.log", options.name, options.attempt),
            linux: Some(cri::LinuxContainerConfig {
                resources: Some(without_swap(options.memory_limit)),
                // The runtime does not copy the namespace options from the sandbox.
                security_context: Some(cri::LinuxContainerSecurityContext {
                    namespace_options: namespace_options(&sandbox_config),
                    ..Default::default()
                }),
            }),
            ..Default::default()
        };
        let request = cri::CreateContainerRequest {
            pod_sandbox_id: sandbox.to_owned(),
            config: Some(config),
            sandbox_config: Some(sandbox_config),
        };
        Ok(self.call(async |client| client.create_container(request).await)?.container_id)
    }

    /// The path on this host of the container's `/dev/termination-log`.
    pub(crate) fn message_file(&self, sandbox: &str, options: &ContainerOptions<'_>) -> PathBuf {
        self.directory.join(format!("message-{sandbox}-{}-{}", options.name, options.attempt))
    }

    /// Starts a container.
    pub(crate) fn start_container(&mut self, container: &str) -> Result<(), Status> {
        let request = cri::StartContainerRequest { container_id: container.to_owned() };
        self.call(async |client| client.start_container(request).await).map(drop)
    }

    /// Kills a container.
    pub(crate) fn kill_container(&mut self, container: &str) -> Result<(), Status> {
        let request = cri::StopContainerRequest { container_id: container.to_owned(), timeout: 0 };
        self.call(async |client| client.stop_container(request).await).map(drop)
    }

    /// The exit code and reason of a container. `None` while the runtime does not report its exit.
    pub(crate) fn exit_of(&mut self, container: &str) -> Result<Option<(i32, String)>, Status> {
        let request = cri::ContainerStatusRequest { container_id: container.to_owned(), verbose: false };
        let status = self.call(async |client| client.container_status(request).await)?.status;
        let status = status.filter(|status| status.state() == cri::ContainerState::ContainerExited);
        Ok(status.map(|status| (status.exit_code, status.reason)))
    }

    /// Changes the memory limit of a running container.
    pub(crate) fn resize(&mut self, container: &str, memory_limit: i64) -> Result<(), Status> {
        let request = cri::UpdateContainerResourcesRequest {
            container_id: container.to_owned(),
            linux: Some(without_swap(memory_limit)),
            ..Default::default()
        };
        self.call(async |client| client.update_container_resources(request).await).map(drop)
    }

    /// Removes an ended container.
    pub(crate) fn remove_container(&mut self, container: &str) -> Result<(), Status> {
        let request = cri::RemoveContainerRequest { container_id: container.to_owned() };
        self.call(async |client| client.remove_container(request).await).map(drop)
    }

    pub(crate) fn stop_sandbox(&mut self, sandbox: &str) -> Result<(), Status> {
        let request = cri::StopPodSandboxRequest { pod_sandbox_id: sandbox.to_owned() };
        self.call(async |client| client.stop_pod_sandbox(request).await).map(drop)
    }

    /// Stops a sandbox and removes it with its containers.
    pub(crate) fn remove_sandbox(&mut self, sandbox: &str) -> Result<(), Status> {
        self.stop_sandbox(sandbox)?;
        let request = cri::RemovePodSandboxRequest { pod_sandbox_id: sandbox.to_owned() };
        self.call(async |client| client.remove_pod_sandbox(request).await).map(drop)
    }

    /// Returns the IDs of all sandboxes of a pod.
    pub(crate) fn sandboxes_of(&mut self, uid: &str) -> Result<Vec<String>, Status> {
        let request = cri::ListPodSandboxRequest::default();
        let items = self.call(async |client| client.list_pod_sandbox(request).await)?.items;
        let is_of_pod = |sandbox: &cri::PodSandbox| {
            sandbox.labels.get("io.kubernetes.pod.uid").map(String::as_str) == Some(uid)
        };
        Ok(items.into_iter().filter(is_of_pod).map(|sandbox| sandbox.id).collect())
    }

    /// The first address of a sandbox.
    pub(crate) fn ip(&mut self, sandbox: &str) -> Result<String, Status> {
        let request = cri::PodSandboxStatusRequest { pod_sandbox_id: sandbox.to_owned(), verbose: false };
        let answer = self.call(async |client| client.pod_sandbox_status(request).await)?;
        Ok(answer.status.and_then(|status| status.network).map(|network| network.ip).unwrap_or_default())
    }
}

fn namespace_options(sandbox: &cri::PodSandboxConfig) -> Option<cri::NamespaceOption> {
    sandbox.linux.as_ref()?.security_context.as_ref()?.namespace_options.clone()
}

fn labels(uid: &str, name: &str) -> BTreeMap<String, String> {
    [("uid", uid), ("name", name), ("namespace", "default")]
        .map(|(key, value)| (format!("io.kubernetes.pod.{key}"), value.to_owned()))
        .into()
}

/// A memory limit as the kubelet sets it by default. With swap, a container would not be OOM-killed at it.
fn without_swap(limit_bytes: i64) -> cri::LinuxContainerResources {
    cri::LinuxContainerResources {
        memory_limit_in_bytes: limit_bytes,
        // This is the limit of memory and swap together.
        memory_swap_limit_in_bytes: limit_bytes,
        ..Default::default()
    }
}
