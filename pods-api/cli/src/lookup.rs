//! `lookup`: finds one pod by its UID, name, address, container, process, cgroup or Linux namespace. Can wait
//! until the pod exists.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use pods_api_client::{Cache, LogPath, Match, Options, PodExt as _};
use pods_api_core::columns::{HIDDEN, NONE, Shown};
use pods_api_core::defaults::DEFAULT_SOCKET;
use pods_api_process::durations::parse_duration;
use pods_api_proto::k8s::io::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod};
use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use pods_api_proto::podsapi::v1::lookup_request::Key;
use pods_api_proto::podsapi::v1::node_client::NodeClient;
use pods_api_proto::podsapi::v1::{LookupRequest, LookupResponse};
use pods_api_wire::{Mask, decode, without_scheme};
use serde_json::Value;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::ServerAddress;
use super::completion::{namespace, output_format};
use super::connect::{MESSAGE_LIMIT, across_restarts, connect_to_pods_api, paced_call, wait_until_ready};
use super::container_stream::ContainerFeed;
use super::containers::short_id;
use super::error::ClientError;
use super::linux_namespace::LinuxNamespace;
use super::lookup_key::{KeyArguments, KeyParameters, container_of_path, log_path, other_meaning};
use super::output::{FORMATS, OutputFormat, Printable, Printer, TableOptions, print_note};
use super::pods::{ShownPod, full_name, note_hidden_namespaces, own_grant, pods_named};
use super::status::note_failing_sources;

/// The longest time for which a server waits in one call.
const MAX_CALL_WAIT: Duration = Duration::from_secs(60);

/// How long a call waits for a pod in one namespace, before the others are searched.
const NAMESPACE_WAIT: Duration = Duration::from_millis(500);

/// How long the lookup of a cut link waits for the pods.
const SYNC_TIME: Duration = Duration::from_secs(10);

/// The server names a container only to callers that may read these fields.
const CONTAINER_FIELDS: [&str; 2] = ["status.containerStatuses.containerID", "status.containerStatuses.name"];

/// The directory in which the kubelet creates a link to the log of each container.
const LOG_LINKS: &str = "/var/log/containers";

const EXAMPLES: &str = "\
Examples:
  pods-api lookup kube-system/etcd-node-1
  pods-api lookup kube-system/etcd-node-1 -o jsonpath='{.status.podIP}'
  pods-api lookup --pid $(pidof -s httpd)
  pods-api lookup --ip 10.244.0.7
  pods-api lookup --cgroup /proc/$(pidof -s httpd)/cgroup

The output as json is the pod. `containerName` and `containerId` in it name the container that was found.";

/// The arguments of `lookup`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Lookup {
    #[command(flatten)]
    key: KeyArguments,
    /// Namespace of the pod, if its name is given without one [default: default, else the only one with such
    /// a pod]
    #[arg(short, long, overrides_with = "namespace", add = namespace())]
    namespace: Option<String>,
    /// Has no effect: without --namespace, the lookup searches all namespaces
    #[arg(short = 'A', long = "all-namespaces", hide = true)]
    _all_namespaces: bool,
    /// Wait up to this long for a pod that does not exist yet, e.g. 5s
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
    #[command(flatten)]
    parameters: KeyParameters,
    /// Print no header line
    #[arg(long)]
    no_headers: bool,
    #[arg(short, long, value_name = "FORMAT", default_value = "table", help = FORMATS, add = output_format())]
    output: OutputFormat,
    #[command(flatten)]
    target: ServerAddress,
}

impl Lookup {
    pub(super) async fn run(self) -> Result<(), ClientError> {
        let wait = self.wait.unwrap_or_default();
        let (found, channel) =
            across_restarts(&self.target, wait, async |left| self.find(left).await).await?;
        if found.is_deleted {
            print_note("the pod has left this node; this is its last known state")?;
        } else if found.is_address_released {
            print_note("the pod has finished or lost its sandbox, and has released this address")?;
        }
        let options =
            TableOptions { with_namespace: true, without_header: self.no_headers, ..Default::default() };
        Printer::new(self.output, options).single(&found)?;
        note_failing_sources(channel).await
    }

    /// Finds the pod at one server, and returns it with the connection.
    async fn find(&self, wait: Duration) -> Result<(LookupOutput, Channel), ClientError> {
        let start = Instant::now();
        let channel = connect_to_pods_api(&self.target).await?;
        wait_until_ready(&channel).await?;
        let grant = own_grant(channel.clone()).await?;
        let word = self.key.word().map(str::to_owned);
        let linked = match word.as_deref().and_then(log_path) {
            Some(LogPath::CutLink { stem }) => Some(find_cut_link(&self.target, stem).await?),
            _ => None,
        };
        let key = match (&linked, word.as_deref().and_then(LinuxNamespace::parse)) {
            (Some(linked), _) => Some(Key::PodUid(linked.pod.uid().to_owned())),
            (None, Some(namespace)) => {
                Some(namespace.key(&ContainerFeed::new(&channel, &grant), wait).await?)
            }
            (None, None) => self.key.clone().key(self.namespace.as_deref().unwrap_or_default()),
        };
        let max = if has_any_namespace(key.as_ref()) { NAMESPACE_WAIT } else { MAX_CALL_WAIT };
        let other_key = word.as_deref().and_then(other_meaning);
        let call = async |wait| match look_up(&channel, key.clone(), self.parameters, wait).await {
            Err(error @ ClientError::NoSuchName { .. }) if other_key.is_some() => {
                look_up(&channel, other_key.clone(), self.parameters, Duration::ZERO).await.or(Err(error))
            }
            answer => answer,
        };
        let has_ended = |answer: &LookupResponse| answer.deleted || answer.address_released;
        let response = repeat(wait.saturating_sub(start.elapsed()), max, call, has_ended).await;
        if response.as_ref().is_err_and(ClientError::is_missing_pod) {
            note_hidden_namespaces(&grant)?;
        }
        let mut found = LookupOutput::new(response?, &grant.visible_fields)?;
        if let Some(linked) = linked {
            found.container_name = linked.container_name.as_deref().unwrap_or_default().to_owned();
            found.container_id = linked.container_id.as_deref().unwrap_or_default().to_owned();
        } else if let Some(path) = word.filter(|_| found.container_id.is_empty()) {
            found.find_container_in(&path);
        }
        Ok((found, channel))
    }
}

/// Finds the pod of a link whose name the kubelet has cut. It has no whole key, so this needs all pods.
async fn find_cut_link(address: &ServerAddress, stem: &str) -> Result<Match, ClientError> {
    let socket = address.socket.clone().unwrap_or_else(|| DEFAULT_SOCKET.into());
    let pods = Cache::start(Options::default().socket(socket).fields(["metadata.name"]));
    pods.wait_for_sync(SYNC_TIME).await.map_err(ClientError::Cache)?;
    let message = "the kubelet has cut the name of this link, and it fits no pod or several; \
                   look up the file that it links to";
    pods.by_log_path(&format!("{stem}.log")).ok_or_else(|| Status::not_found(message).into())
}

/// Whether the key is a name without a namespace. The lookup then tries `default`, and next all other
/// namespaces.
fn has_any_namespace(key: Option<&Key>) -> bool {
    matches!(key, Some(Key::Name(name)) if name.namespace.is_empty())
}

/// Looks up a pod in one call, which waits for it. If the server finds none, searches the other namespaces.
async fn look_up(
    channel: &Channel,
    key: Option<Key>,
    KeyParameters { former_owner, node_pid }: KeyParameters,
    wait: Duration,
) -> Result<LookupResponse, ClientError> {
    let call = |key, wait: Duration| {
        let mut client = NodeClient::new(channel.clone()).max_decoding_message_size(MESSAGE_LIMIT);
        let request = LookupRequest { key, wait: wait.try_into().ok(), former_owner, node_pid };
        paced_call(async move || client.lookup(request.clone()).await)
    };
    let status = match call(key.clone(), wait).await {
        Ok(response) => return Ok(response),
        Err(status) => status,
    };
    let has_namespace = !has_any_namespace(key.as_ref());
    let message = status.message().to_owned();
    Err(match (status.code(), key) {
        (Code::NotFound, Some(Key::Name(name))) => {
            let pods = pods_named(channel.clone(), [&*name.name]).await;
            match &*pods {
                [] => ClientError::NoSuchName { message, has_namespace },
                [only] if !has_namespace => {
                    let uid = Some(Key::PodUid(only.uid().to_owned()));
                    return Ok(call(uid, Duration::ZERO).await?);
                }
                several if !has_namespace => {
                    ClientError::SeveralPods(several.iter().map(full_name).collect())
                }
                others => {
                    ClientError::OtherNamespaces { message, pods: others.iter().map(full_name).collect() }
                }
            }
        }
        (Code::NotFound, Some(Key::ContainerId(_))) => ClientError::NoSuchContainer(message),
        (Code::NotFound, Some(Key::Pid(_))) => ClientError::NoSuchProcess(message),
        (Code::NotFound, Some(Key::PodIp(_))) => ClientError::NoSuchAddress(message),
        (Code::NotFound, Some(Key::PodUid(_))) => ClientError::NoSuchUid(message),
        _ => status.into(),
    })
}

/// Repeats a call that waits for a pod, until it finds one or `wait` is over. Each call waits for at most
/// `max`, and then returns the last pod with the same name or address, if that has ended.
async fn repeat<T, C: Future<Output = Result<T, ClientError>>>(
    wait: Duration,
    max: Duration,
    mut call: impl FnMut(Duration) -> C,
    has_ended: impl Fn(&T) -> bool,
) -> Result<T, ClientError> {
    let start = Instant::now();
    loop {
        let called = Instant::now();
        let left = wait.saturating_sub(start.elapsed());
        let answer = call(left.min(max)).await;
        let has_found = match &answer {
            Ok(found) => !has_ended(found),
            Err(error) => !error.is_missing_pod(),
        };
        // If the server answers long before the time is up, waiting does not help: the process has ended, for
        // example.
        if has_found || left <= max || called.elapsed() < max / 2 {
            return answer;
        }
    }
}

/// The result of a lookup: the pod, and its container if the key identifies one.
struct LookupOutput {
    pod: ShownPod,
    container_name: String,
    container_id: String,
    /// Whether the caller's access rule shows containers.
    shows_container: bool,
    is_deleted: bool,
    is_address_released: bool,
}

impl LookupOutput {
    fn new(response: LookupResponse, visible: &Mask) -> Result<Self, ClientError> {
        let mut pod = ShownPod::new(response.pod.clone(), decode::pod(&response.pod)?, visible);
        if response.deleted {
            pod = pod.deleted();
        }
        Ok(Self {
            pod,
            container_name: response.container_name,
            container_id: response.container_id,
            shows_container: CONTAINER_FIELDS.iter().all(|field| visible.contains(field)),
            is_deleted: response.deleted,
            is_address_released: response.address_released,
        })
    }

    /// Sets the container to which the path of a log or a directory belongs.
    fn find_container_in(&mut self, path: &str) {
        let Some((name, run)) = container_of_path(path) else { return };
        let Ok(Pod { status: Some(status), .. }) = self.pod.decode() else { return };
        let lists = [
            &status.container_statuses,
            &status.init_container_statuses,
            &status.ephemeral_container_statuses,
        ];
        let mut containers = lists.into_iter().flatten();
        if let Some(found) = containers.find(|container| container.name() == name) {
            found.name().clone_into(&mut self.container_name);
            let meta = self.pod.metadata.as_ref();
            let newest_run = meta.and_then(|meta| run_of_log_link(Path::new(LOG_LINKS), meta, found));
            let id = id_of_run(found, newest_run.unwrap_or(found.restart_count()), run);
            without_scheme(id).clone_into(&mut self.container_id);
        }
    }
}

/// Returns the run whose log the newest container writes. It is lower than `restartCount` after the kubelet
/// has begun to count from zero again.
fn run_of_log_link(links: &Path, pod: &ObjectMeta, container: &ContainerStatus) -> Option<i32> {
    let id = without_scheme(container.container_id());
    let link = links.join(format!("{}_{}_{}-{id}.log", pod.name(), pod.namespace(), container.name()));
    link.read_link().ok()?.file_stem()?.to_str()?.parse().ok()
}

/// Returns the ID that a container had in a run, or its newest ID if `run` is `None`. Empty if the pod no
/// longer has it.
fn id_of_run(container: &ContainerStatus, newest_run: i32, run: Option<i32>) -> &str {
    let last = container.last_state.as_ref().and_then(|state| state.terminated.as_ref());
    // While the container waits for its next run, both IDs are those of the last one.
    let last = last.map(ContainerStateTerminated::container_id).filter(|id| *id != container.container_id());
    match newest_run.saturating_sub(run.unwrap_or(newest_run)) {
        0 => container.container_id(),
        1 => last.unwrap_or_default(),
        _ => "",
    }
}

impl Printable for LookupOutput {
    fn columns() -> Vec<(&'static str, Shown)> {
        let mut columns = ShownPod::columns();
        columns.extend([("CONTAINER", Shown::Always), ("CONTAINER ID", Shown::Wide)]);
        columns
    }

    fn cells(&self) -> Vec<String> {
        let mut cells = self.pod.cells();
        let none = if self.shows_container { NONE } else { HIDDEN };
        let or_none = |text: &String| if text.is_empty() { none.to_owned() } else { text.clone() };
        let has_name = !self.container_name.is_empty();
        cells.push(if has_name {
            self.container_name.clone()
        } else {
            or_none(&short_id(&self.container_id))
        });
        cells.push(or_none(&self.container_id));
        cells
    }

    fn json(&self) -> Result<Value, ClientError> {
        let mut pod = self.pod.json()?;
        pod["containerName"] = (&*self.container_name).into();
        pod["containerId"] = (&*self.container_id).into();
        pod["deleted"] = self.is_deleted.into();
        if self.is_address_released {
            pod["addressReleased"] = true.into();
        }
        Ok(pod)
    }

    fn name(&self) -> Option<String> {
        self.pod.name()
    }
}

#[cfg(test)]
mod tests {
    use pods_api_proto::k8s::io::api::core::v1::ContainerState;

    use super::*;

    #[test]
    fn log_leads_to_the_run_that_has_written_it() {
        let id = |id: &str| Some(id.to_owned());
        let last = ContainerStateTerminated { container_id: id("c2"), ..Default::default() };
        let running = ContainerStatus {
            container_id: id("c3"),
            last_state: Some(ContainerState { terminated: Some(last), ..Default::default() }),
            ..Default::default()
        };
        let runs = [None, Some(3), Some(2), Some(1)];
        assert_eq!(runs.map(|run| id_of_run(&running, 3, run)), ["c3", "c3", "c2", ""]);
        let waiting = ContainerStatus { container_id: id("c2"), ..running };
        assert_eq!(runs.map(|run| id_of_run(&waiting, 2, run)), ["c2", "", "c2", ""]);
    }

    #[test]
    fn link_of_the_kubelet_shows_the_newest_run() {
        let links = tempfile::tempdir().unwrap();
        let pod =
            ObjectMeta { name: Some("web".into()), namespace: Some("shop".into()), ..Default::default() };
        let container = ContainerStatus {
            name: Some("main".into()),
            container_id: Some("containerd://c1".into()),
            ..Default::default()
        };
        assert_eq!(run_of_log_link(links.path(), &pod, &container), None);
        let link = links.path().join("web_shop_main-c1.log");
        std::os::unix::fs::symlink("/var/log/pods/shop_web_UID/main/4.log", link).unwrap();
        assert_eq!(run_of_log_link(links.path(), &pod, &container), Some(4));
    }

    #[tokio::test(start_paused = true)]
    async fn calls_are_repeated_until_the_wait_is_over() {
        const MAX: Duration = Duration::from_millis(10);
        let calls = |wait, server_waits| async move {
            let mut waits = Vec::new();
            let call = |wait| {
                waits.push(wait);
                async move {
                    tokio::time::sleep(if server_waits { wait } else { Duration::ZERO }).await;
                    Err::<(), _>(Status::not_found("no pod").into())
                }
            };
            let answer = repeat(wait, MAX, call, |()| false);
            assert!(answer.await.unwrap_err().is_missing_pod());
            waits
        };
        let waits = calls(MAX * 5 / 2, true).await;
        assert!(waits[0] == MAX && waits.len() > 1 && *waits.last().unwrap() < MAX, "{waits:?}");
        assert_eq!(calls(MAX * 5, false).await, [MAX], "the first answer is final");
        assert_eq!(calls(Duration::ZERO, true).await, [Duration::ZERO]);
    }
}
