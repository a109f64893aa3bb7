//! Finds the pods of a line's keys: in the caches of the Rust library, and by lookups for what these cannot
//! have.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pods_api_client::{Cache, Client, ContainerCache, ContainerMatch, Key, Match, Options, Pod, PodExt as _};
use pods_api_core::access::{Grant, Operation};
use pods_api_core::defaults::DEFAULT_SOCKET;
use tokio::time::timeout;

use super::keys::{LineKey, LineKeys};
use super::misses::Misses;
use crate::ServerAddress;
use crate::connect::{connect_to_pods_api, wait_until_ready};
use crate::error::ClientError;
use crate::lookup_key::KeyParameters;
use crate::output::print_note;
use crate::pods::{note_hidden_namespaces, own_grant};

const SYNC_TIME: Duration = Duration::from_secs(10);
/// How long a line waits for a lookup.
const LOOKUP_TIME: Duration = Duration::from_secs(2);
/// How long answers are remembered. The kernel hardly reuses a PID within this time.
const ANSWER_TIME: Duration = Duration::from_secs(1);
const MAX_ANSWERS: usize = 16_384;
/// After a lookup has failed, none is made for this many times the duration of that lookup, or else for
/// [`ANSWER_TIME`]. So a server that hangs delays the lines for only a fifth of the time.
const PAUSE_FACTOR: u32 = 4;

/// A pod, and the name of a container if the key identifies one.
#[derive(Clone)]
struct Found(Arc<Pod>, Option<ContainerName>);

#[derive(Clone)]
enum ContainerName {
    Streamed(Arc<pods_api_client::Container>),
    Reported(Arc<str>),
}

pub(super) struct PodNames {
    /// `None` if the access rule lacks the method `watch`.
    pods: Option<Cache>,
    /// Also `None` if the rule hides the IDs of containers.
    containers: Option<ContainerCache>,
    /// `None` if it lacks the method `lookup`.
    client: Option<Client>,
    grant: Grant,
    parameters: KeyParameters,
    /// Whether the server has said that the PIDs of this pod are not those of the node.
    has_other_pids: bool,
    answers: HashMap<LineKey, Option<Found>>,
    answers_expire: Instant,
    misses: Misses,
    /// Whether a note has said that [`Misses`] had no time for a lookup.
    has_skipped: bool,
    /// When the next lookup may be made. `None` while the server answers.
    retry: Option<Instant>,
}

impl PodNames {
    /// Connects, and waits until the caches are filled.
    pub(super) async fn start(
        address: &ServerAddress,
        parameters: KeyParameters,
    ) -> Result<Self, ClientError> {
        let channel = connect_to_pods_api(address).await?;
        wait_until_ready(&channel).await?;
        let grant = own_grant(channel).await?;
        let socket = address.socket.clone().unwrap_or_else(|| DEFAULT_SOCKET.into());
        let options = Options::default().socket(socket).fields(["metadata.name"]);
        let may_watch = grant.allows(Operation::Watch);
        let may_watch_containers = may_watch && grant.require_container_ids().is_ok();
        let containers =
            if may_watch_containers { Some(ContainerCache::start(options.clone())) } else { None };
        let pods = match &containers {
            Some(containers) => Some(containers.pods().clone()),
            None if may_watch => Some(Cache::start(options.clone())),
            None => None,
        };
        let client = grant.allows(Operation::Lookup).then(|| Client::new(options));
        match (&pods, &client) {
            (None, None) => return Err(ClientError::NoMethodForKeys),
            (_, None) => print_note("the access rule lacks the method lookup, so PIDs get no pods")?,
            _ => {}
        }
        note_hidden_namespaces(&grant)?;
        if let Some(pods) = &pods {
            pods.wait_for_sync(SYNC_TIME).await.map_err(ClientError::Cache)?;
        }
        if let Some(containers) = &containers {
            // Without the stream of containers, the statuses of pods and lookups still find them.
            let _ = containers.wait_for_sync(LOOKUP_TIME).await;
        }
        Ok(Self { grant, parameters, ..Self::new(pods, containers, client) })
    }

    pub(super) fn new(
        pods: Option<Cache>,
        containers: Option<ContainerCache>,
        client: Option<Client>,
    ) -> Self {
        Self {
            grant: Grant::of_everything(""),
            parameters: KeyParameters::default(),
            has_other_pids: false,
            pods,
            containers,
            client,
            answers: HashMap::new(),
            answers_expire: Instant::now(),
            misses: Misses::default(),
            has_skipped: false,
            retry: None,
        }
    }

    /// Sets the answers to the lookups of these PIDs.
    #[cfg(test)]
    pub(super) fn with_processes(mut self, processes: impl Iterator<Item = (u32, Match)>) -> Self {
        self.answers.extend(processes.map(|(pid, found)| (LineKey::Pid(pid), Some(found.into()))));
        self.answers_expire += Duration::from_secs(3_600);
        self
    }

    /// Appends a tab and `NAMESPACE/POD/CONTAINER` to the empty `text`, if a key has a pod.
    pub(super) async fn append(&mut self, keys: &LineKeys, text: &mut String) {
        let mut first: Option<Found> = None;
        for key in &keys.lasting {
            match (&first, self.find(key).await) {
                (None, found) => first = found,
                // A container can give any name to a cgroup below its own, so a later key cannot change the
                // pod.
                (Some(Found(pod, _)), Some(found)) if pod.uid() == found.0.uid() => first = Some(found),
                _ => {}
            }
            if first.as_ref().is_some_and(|found| found.1.is_some()) {
                break;
            }
        }
        if let Some(found) = first {
            return found.append('\t', text);
        }
        // The two ends of a connection can be two pods.
        for key in &keys.reused {
            match (&first, self.find(key).await) {
                (None, Some(found)) => first.insert(found).append('\t', text),
                (Some(Found(pod, _)), Some(found)) if pod.uid() != found.0.uid() => {
                    return found.append(',', text);
                }
                _ => {}
            }
        }
    }

    async fn find(&mut self, key: &LineKey) -> Option<Found> {
        let cached = match (key, &self.pods, &self.containers) {
            (LineKey::Uid(uid) | LineKey::RequestId(uid) | LineKey::PodCgroup(uid), Some(pods), _) => {
                pods.by_uid(uid).map(Found::from)
            }
            (LineKey::CutLink(name), Some(pods), _) => return pods.by_log_path(name).map(Found::from),
            (LineKey::Ip(ip), Some(pods), _) => {
                let is_wanted = |found: &Match| self.parameters.former_owner || !found.is_address_released;
                pods.by_ip(*ip).filter(is_wanted).map(Found::from)
            }
            (LineKey::ContainerId(id), Some(pods), containers) => {
                let streamed = containers.as_ref().and_then(|containers| containers.by_id(id));
                streamed.map(Found::from).or_else(|| pods.by_container_id(id).map(Found::from))
            }
            (LineKey::CgroupId(id), _, Some(containers)) if self.client.is_none() => {
                containers.by_cgroup_id(*id).map(Found::from)
            }
            (LineKey::CgroupId(id), _, Some(containers)) => {
                return match containers.resolve(*id).await {
                    Ok(found) => found.map(Found::from),
                    Err(pods_api_client::Error::UnknownCgroup) => None,
                    Err(error) => self.note_failure(&error, Duration::ZERO),
                };
            }
            _ => return self.ask(key).await,
        };
        if cached.is_some() || self.client.is_none() || self.misses.contains(key) {
            return cached;
        }
        self.ask_within_budget(key).await
    }

    async fn ask_within_budget(&mut self, key: &LineKey) -> Option<Found> {
        let start = Instant::now();
        if !self.misses.has_time_for(key, start) {
            if !std::mem::replace(&mut self.has_skipped, true) {
                let _ = print_note(
                    "the input has too many unknown IDs to look up all, so lines about removed containers and deleted pods \
                     can lack their pod; filter it first",
                );
            }
            return self.answers.get(key)?.clone();
        }
        let found = self.ask(key).await;
        if found.is_none() && self.retry.is_none() {
            self.misses.insert(key, start, start.elapsed());
        }
        found
    }

    async fn ask(&mut self, key: &LineKey) -> Option<Found> {
        let now = Instant::now();
        if now >= self.answers_expire || self.answers.len() >= MAX_ANSWERS {
            self.answers.clear();
            self.answers_expire = now + ANSWER_TIME;
        }
        if let Some(answer) = self.answers.get(key) {
            return answer.clone();
        }
        let request = match key {
            // The server would refuse these, which raises an alert.
            LineKey::ContainerId(_) if self.grant.require_container_ids().is_err() => return None,
            LineKey::Ip(_) if self.grant.require_visible(["status.podIPs"]).is_err() => return None,
            LineKey::CutLink(_) => return None,
            LineKey::PodCgroup(uid) | LineKey::Uid(uid) | LineKey::RequestId(uid) => Key::Uid(uid),
            LineKey::ContainerId(id) => Key::ContainerId(id),
            LineKey::CgroupId(id) => Key::CgroupId(*id),
            LineKey::Pid(_) if self.has_other_pids => return None,
            LineKey::Pid(pid) if self.parameters.node_pid => Key::NodePid(*pid),
            LineKey::Pid(pid) => Key::Pid(*pid),
            LineKey::Ip(ip) if self.parameters.former_owner => Key::IpOrFormerOwner(*ip),
            LineKey::Ip(ip) => Key::Ip(*ip),
        };
        let client = self.client.as_ref().filter(|_| self.retry.is_none_or(|retry| retry <= now))?;
        let answer = match timeout(LOOKUP_TIME, client.lookup(request, Duration::ZERO)).await {
            Ok(Ok(answer)) => answer.map(Found::from),
            Ok(Err(pods_api_client::Error::Call(status)))
                if matches!(request, Key::Pid(1..)) && status.code() == tonic::Code::InvalidArgument =>
            {
                self.has_other_pids = true;
                let _ = print_note(&format!("PIDs get no pods: {}", status.message()));
                None
            }
            // The key is at fault, for example an IP of several pods.
            Ok(Err(pods_api_client::Error::Call(status))) if is_about_key(status.code()) => None,
            Ok(Err(error)) => return self.note_failure(&error, now.elapsed()),
            Err(_) => return self.note_failure(&"the server does not answer", now.elapsed()),
        };
        self.retry = None;
        self.answers.insert(key.clone(), answer.clone());
        answer
    }

    fn note_failure(&mut self, error: &dyn std::fmt::Display, took: Duration) -> Option<Found> {
        if self.retry.replace(Instant::now() + ANSWER_TIME.max(PAUSE_FACTOR * took)).is_none() {
            // The lines matter more than this note.
            let _ = print_note(&format!("some lines get no pod until lookups work again: {error}"));
        }
        None
    }
}

fn is_about_key(code: tonic::Code) -> bool {
    matches!(code, tonic::Code::InvalidArgument | tonic::Code::FailedPrecondition)
}

impl Found {
    fn append(&self, separator: char, text: &mut String) {
        let Self(pod, container) = self;
        text.push(separator);
        match pod.name() {
            // An access rule can hide the name.
            "" => text.push_str(pod.uid()),
            name => text.extend([pod.namespace(), "/", name]),
        }
        match container {
            Some(ContainerName::Streamed(container)) => text.extend(["/", &container.name]),
            Some(ContainerName::Reported(name)) => text.extend(["/", name]),
            None => {}
        }
    }
}

impl From<Match> for Found {
    fn from(found: Match) -> Self {
        Self(found.pod, found.container_name.map(ContainerName::Reported))
    }
}

impl From<ContainerMatch> for Found {
    fn from(found: ContainerMatch) -> Self {
        Self(found.pod, found.container.filter(|it| !it.name.is_empty()).map(ContainerName::Streamed))
    }
}
