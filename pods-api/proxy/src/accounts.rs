//! Which pods are agents, with their views and service accounts.
//!
//! The first request of a pod fixes its view, because the resource versions of one view mean nothing in the
//! other.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use http::HeaderValue;
use pods_api_core::objects::ObjectKind;
use pods_api_core::pod::{NodeName, PodUid, Record, Snapshot};
use pods_api_core::state::saved_file::{SavedFile, shared_values};
use pods_api_wire::number;
use pods_api_wire::varint::text_of;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::account::Account;
use super::attributes::Attributes;
use super::mode::{AgentMode, MODE_ANNOTATION, ModeAnnotation};
use super::own_writes::OwnWrites;
use super::restart::AgentRun;
use super::token_verdicts::{TokenDigest, TokenVerdicts};
use super::transport::{AgentPool, LogPool};
use super::{VIEW_LABEL, lock};
use pods_api_kubernetes::status::KubernetesStatus;
use pods_api_kubernetes::tokens::{ServiceAccountToken, TokenAccount};

/// Which pods an agent gets if it asks for all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum AgentView {
    /// Those of this node.
    Node,
    /// Those of the cluster.
    Cluster,
}

/// The sender of a request.
#[derive(Clone)]
pub(super) struct Agent {
    pub(super) uid: PodUid,
    pub(super) view: AgentView,
    pub(super) node: NodeName,
    pub(super) account: Arc<Account>,
    pub(super) pod: Arc<AgentPod>,
    /// The header with its verified token.
    pub(super) authorization: HeaderValue,
    pub(super) token: TokenDigest,
    pub(super) token_expires: SystemTime,
    pub(super) address: IpAddr,
}

/// What the requests of one agent share. Only the thread `http` changes its parts.
#[derive(Default)]
pub(super) struct AgentPod {
    pub(super) pool: Arc<AgentPool>,
    pub(super) logs: LogPool,
    /// Its open watches wait for changes.
    pub(super) mode: watch::Sender<AgentMode>,
    /// Whether an access rule has decided its last request, for the report.
    pub(super) has_rule: AtomicBool,
    /// Whether it has the view `node` and writes a Lease, for the report.
    pub(super) may_lead: AtomicBool,
    /// Whether it has asked for each [`ObjectKind`], for the report.
    pub(super) reads_objects: [AtomicBool; ObjectKind::ALL.len()],
    pub(super) tokens: Mutex<TokenVerdicts>,
    pub(super) writes: Mutex<OwnWrites>,
}

/// The agents of this node, and their accounts.
pub(super) struct Accounts {
    /// Locked for each request with a pod's token, and for a report.
    known: Mutex<KnownAgents>,
    pub(super) file: SavedFile,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct KnownAgents {
    /// By the UID of the pod.
    pods: BTreeMap<String, KnownPod>,
    #[serde(with = "shared_values")]
    accounts: Vec<Arc<Account>>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(from = "SavedPod", into = "SavedPod")]
struct KnownPod {
    view: AgentView,
    account_uid: String,
    shared: Arc<AgentPod>,
}

/// A [`KnownPod`] in the file. Releases up to 0.2.0 write and read only the first two fields.
#[derive(Serialize, Deserialize)]
struct SavedPod {
    view: AgentView,
    account_uid: String,
    #[serde(default)]
    mode: AgentMode,
    #[serde(default)]
    tokens: TokenVerdicts,
}

impl Agent {
    /// The namespace of its pod.
    pub(super) fn namespace(&self) -> &str {
        self.account.name.split('/').next().unwrap_or_default()
    }

    pub(super) fn is_token_rejected(&self) -> bool {
        lock(&self.pod.tokens).is_rejected(self.token)
    }

    /// Whether the last RBAC decision allows this.
    pub(super) fn had_permission(&self, wanted: &Attributes) -> bool {
        lock(&self.account.permissions).in_outage(wanted) == Some(true)
    }

    /// Whether it has shown a permission that a pod without roles lacks, and still has that.
    pub(super) fn has_any_permission(&self) -> bool {
        lock(&self.account.permissions).has_any() && !self.is_token_rejected()
    }
}

impl AgentPod {
    /// Stores the annotation of the pod. Notifies its watches only of a new value.
    fn set_annotation(&self, annotation: ModeAnnotation) {
        self.mode.send_if_modified(|mode| {
            let has_changed = mode.annotation != annotation;
            mode.annotation = annotation;
            has_changed
        });
    }

    /// Records a restart if the status of `pod` shows that the run that was ahead of the cache has ended.
    fn detect_restart(&self, pod: &Record) {
        self.mode.send_if_modified(|mode| {
            let is_new_restart = mode.is_ahead && !mode.has_restarted && mode.run_ahead.has_ended(pod);
            if is_new_restart {
                mode.has_restarted = true;
            }
            is_new_restart
        });
    }
}

impl From<SavedPod> for KnownPod {
    fn from(SavedPod { view, account_uid, mode, tokens }: SavedPod) -> Self {
        let pod = AgentPod { mode: watch::Sender::new(mode), tokens: tokens.into(), ..AgentPod::default() };
        Self { view, account_uid, shared: pod.into() }
    }
}

impl From<KnownPod> for SavedPod {
    fn from(KnownPod { view, account_uid, shared }: KnownPod) -> Self {
        let mode = shared.mode.borrow().clone();
        Self { view, account_uid, mode, tokens: lock(&shared.tokens).clone() }
    }
}

impl Accounts {
    pub(super) fn new(state_directory: &Path) -> Self {
        Self { known: Mutex::default(), file: SavedFile::new(state_directory, "agents") }
    }

    pub(super) fn restore(&self) {
        *lock(&self.known) = self.file.load();
    }

    /// Returns the agent that has sent a verified token. An agent is a pod with the label [`VIEW_LABEL`]. Its
    /// first request registers it, and later changes of the label have no effect.
    ///
    /// Returns `None` if the token's pod is not among `pods` or is no agent, or if the token names no service
    /// account or cannot be sent in a header.
    ///
    /// `has_all_pods` is false in the standby, whose `pods` are only those that have called.
    ///
    /// # Errors
    /// The label has an unknown value.
    pub(super) fn identify(
        &self,
        token: &ServiceAccountToken<'_>,
        pods: &Snapshot,
        has_all_pods: bool,
        address: IpAddr,
    ) -> Result<Option<Agent>, KubernetesStatus> {
        let Some(pod) = pods.get(token.pod.as_str()) else { return Ok(None) };
        let Some(claimed) = &token.account else { return Ok(None) };
        let Some(authorization) = token.header() else { return Ok(None) };

        let mut known = lock(&self.known);
        let KnownPod { view, shared, .. } = match known.pods.get(token.pod.as_str()) {
            Some(known_pod) => known_pod.clone(),
            None => {
                let Some(label) = pod.labels().get(VIEW_LABEL) else { return Ok(None) };
                let view = AgentView::parse(label)?;
                let new = KnownPod { view, account_uid: claimed.uid.clone(), shared: Arc::default() };
                known.pods.insert(token.pod.to_string(), new.clone());

                // Drop the agents that are not among `pods`. In the standby, such an agent may still run and
                // only has not called yet, so there they stay until there are too many.
                let has_too_many = known.pods.len() > super::standby::MAX_CALLERS;
                if has_all_pods || has_too_many {
                    known.keep_only(pods);
                }
                self.file.mark_changed();
                new
            }
        };
        let account = known.get_or_add_account(claimed);

        // The annotation and the status of the pod can change between two requests.
        let fields = pod.view();
        shared.set_annotation(ModeAnnotation::parse(fields.annotation(MODE_ANNOTATION).as_deref()));
        shared.detect_restart(pod);

        Ok(Some(Agent {
            uid: token.pod.clone(),
            view,
            // Take the node's name from the pod, because this server may only know the host name.
            node: text_of(fields.spec, number::SPEC_NODE_NAME).into(),
            account,
            pod: shared,
            authorization,
            token: TokenDigest(token.digest()),
            token_expires: token.expires_at(),
            address,
        }))
    }

    pub(super) fn contains(&self, account_uid: &str) -> bool {
        lock(&self.known).accounts.iter().any(|account| account.uid == account_uid)
    }

    /// `None` if the pod has never called.
    pub(super) fn pod(&self, uid: &PodUid) -> Option<Arc<AgentPod>> {
        lock(&self.known).pods.get(uid.as_str()).map(|known| known.shared.clone())
    }

    pub(super) fn pods(&self) -> Vec<Arc<AgentPod>> {
        lock(&self.known).pods.values().map(|known| known.shared.clone()).collect()
    }

    /// Marks this run of an agent as ahead of the cache. `None` ends that.
    pub(super) fn set_ahead(&self, pod: &AgentPod, run: Option<AgentRun>) {
        let is_ahead = run.is_some();
        let run_ahead = run.unwrap_or_default();
        let has_changed = pod.mode.send_if_modified(|mode| {
            let differs = mode.is_ahead != is_ahead || mode.run_ahead != run_ahead || mode.has_restarted;
            mode.is_ahead = is_ahead;
            mode.run_ahead = run_ahead;
            mode.has_restarted = false;
            differs
        });
        if has_changed {
            self.file.mark_changed();
        }
    }

    pub(super) fn all(&self) -> Vec<Arc<Account>> {
        lock(&self.known).accounts.clone()
    }

    pub(super) async fn keep_saved(&self, stopped: impl Future<Output = ()>) {
        self.file.keep_saved(|| lock(&self.known).clone(), stopped).await;
    }
}

impl KnownAgents {
    fn get_or_add_account(&mut self, claimed: &TokenAccount) -> Arc<Account> {
        if let Some(known) = self.accounts.iter().find(|account| account.uid == claimed.uid) {
            return known.clone();
        }
        let new = Arc::new(Account::new(claimed));
        self.accounts.push(new.clone());
        new
    }

    /// Drops the pods that have left the node, and the accounts without a pod.
    fn keep_only(&mut self, current: &Snapshot) {
        let Self { pods, accounts } = self;
        pods.retain(|uid, _| current.get(uid).is_some());
        accounts.retain(|account| pods.values().any(|pod| pod.account_uid == account.uid));
    }
}

impl AgentView {
    pub(super) fn parse(label: &str) -> Result<Self, KubernetesStatus> {
        match label {
            "node" => Ok(Self::Node),
            "cluster" => Ok(Self::Cluster),
            other => Err(KubernetesStatus::forbidden(format!(
                "the label {VIEW_LABEL} of this pod is {other:?}; set it to node or cluster"
            ))),
        }
    }
}
