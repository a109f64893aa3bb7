//! Creates, changes and deletes pods at random, through the API server and in the manifests directory.
//! Also changes the labels of their namespace and of the Node.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use pods_api_testnode::{NODE_NAME, TEST_IMAGE, TestNode};
use pods_bench::random::Random;
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{sleep, timeout};

use super::clients::ExpectedMetadata;
use super::pods::{PodState, PodStates};
use crate::load::{API_SERVER, ApiConnection, ClientKind, TlsEndpoint};

/// The pods that are never deleted. They are moved agents, with these service accounts and views.
pub(super) const LASTING: [&str; 4] =
    ["lasting-node", "lasting-cluster", "lasting-reader", "lasting-starter"];
const AGENTS: [(&str, &str); 4] =
    [("agent", "node"), ("agent", "cluster"), ("reader", "node"), ("agent", "node")];

const PODS: &str = "/api/v1/namespaces/default/pods";
const NAMESPACE: &str = "/api/v1/namespaces/default";
const SYSTEM_NAMESPACE: &str = "/api/v1/namespaces/kube-system";
/// The names that other pods take turns with. So a new pod can have the name of one that still terminates.
const NAMES: usize = 12;
const PAUSE: Duration = Duration::from_millis(400);
/// The time limit for one step. The API server can be frozen.
const TIMEOUT: Duration = Duration::from_secs(10);
/// So many changes at once, each of this size, make slow clients fall behind, and fill the server's history.
const BURST: usize = 40;
const ANNOTATION_BYTES: usize = 16 << 10;

/// The restart policies and scripts of the pods that come and go.
const PROGRAMS: [(&str, &str); 4] = [
    ("Always", RUNS),
    (
        "Always",
        "[ -e /state/ran ] || { touch /state/ran; sleep 2; exit 3; }; trap exit TERM; sleep infinity & wait",
    ),
    ("Never", "sleep 1"),
    ("Never", "sleep 2; exit 7"),
];
const RUNS: &str = "trap exit TERM; sleep infinity & wait";

/// The task that changes pods. It begins paused.
pub(super) struct Churn {
    api: ApiServer,
    /// The task holds it for each step, and the main thread during a pause.
    changer: Arc<Mutex<Changer>>,
    pause: Option<OwnedMutexGuard<Changer>>,
}

/// The tokens of the moved agents.
#[derive(Clone)]
pub(super) struct AgentTokens {
    /// It has the view `node`. It may write pods, so it is in pass-through.
    pub(super) writer: String,
    /// It has the view `cluster`.
    pub(super) forwarded: String,
    /// It has the view `node`, and may only read pods. So it reads from the cache.
    pub(super) reader: String,
    /// It is like `writer`, but has no watch, so it stands for an agent that starts. A watch can give an agent
    /// newer pods than the cache has, and pods-api then refuses its lists in an outage.
    pub(super) starter: String,
}

#[derive(Clone)]
struct ApiServer {
    endpoint: TlsEndpoint,
    token: String,
}

struct Changer {
    api: ApiServer,
    manifest: PathBuf,
    /// The manifest changes once between two pauses. After several quick edits, the kubelet can leave the old
    /// mirror in the API server for minutes.
    may_change_manifest: bool,
    random: Random,
    version: u64,
}

impl Churn {
    /// Creates the lasting pods. Also returns a token of each agent.
    pub(super) fn start(
        node: &TestNode,
        runtime: &Runtime,
        seed: u64,
        duration: Duration,
    ) -> anyhow::Result<(Self, AgentTokens)> {
        node.kubectl(&["create", "serviceaccount", "agent"])?;
        node.kubectl(&[
            "create",
            "clusterrolebinding",
            "soak",
            "--clusterrole=cluster-admin",
            "--serviceaccount=default:default",
            "--serviceaccount=default:agent",
        ])?;
        node.kubectl(&["create", "serviceaccount", "reader"])?;
        node.kubectl(&["create", "clusterrole", "reader", "--verb=get,list,watch", "--resource=pods"])?;
        node.kubectl(&[
            "create",
            "clusterrolebinding",
            "reader",
            "--clusterrole=reader",
            "--serviceaccount=default:reader",
        ])?;
        // The server has the kubelet's credentials, which may not read namespaces.
        node.kubectl(&["create", "clusterrole", "namespaces", "--verb=list,watch", "--resource=namespaces"])?;
        node.kubectl(&[
            "create",
            "clusterrolebinding",
            "nodes",
            "--clusterrole=namespaces",
            "--group=system:nodes",
        ])?;
        let lifetime = format!("--duration={}s", duration.as_secs() + 3_600);
        let token = |of: &[&str]| {
            node.kubectl(&[&["create", "token", &lifetime], of].concat()).map(|token| token.trim().to_owned())
        };
        let endpoint = TlsEndpoint::new(API_SERVER, node.path("/etc/kubernetes/pki/ca.crt"))?;
        let api = ApiServer { endpoint, token: token(&["default"])? };
        runtime.block_on(async {
            let mut connection = api.connect().await?;
            for (name, (account, view)) in LASTING.into_iter().zip(AGENTS) {
                let mut pod = pod(name, "Always", RUNS);
                pod["metadata"]["labels"] = json!({"pods-api/view": view});
                pod["spec"]["serviceAccountName"] = account.into();
                connection.create(PODS, &pod).await?;
            }
            anyhow::Ok(())
        })?;
        let agent_token = |index: usize| {
            token(&[AGENTS[index].0, "--bound-object-kind=Pod", "--bound-object-name", LASTING[index]])
        };
        let tokens = AgentTokens {
            writer: agent_token(0)?,
            forwarded: agent_token(1)?,
            reader: agent_token(2)?,
            starter: agent_token(3)?,
        };

        let manifest = node.path("/etc/kubernetes/manifests/static.json");
        let changer = Changer {
            api: api.clone(),
            manifest,
            may_change_manifest: false,
            random: Random::new(!seed),
            version: 0,
        };
        let changer = Arc::new(Mutex::new(changer));
        let churn = Self { api, changer: changer.clone(), pause: Some(changer.clone().try_lock_owned()?) };
        runtime.spawn(async move {
            loop {
                sleep(PAUSE).await;
                let mut changer = changer.lock().await;
                // Steps fail during faults.
                let _ = timeout(TIMEOUT, changer.step()).await;
            }
        });
        Ok((churn, tokens))
    }

    pub(super) fn resume(&mut self) {
        if let Some(mut changer) = self.pause.take() {
            changer.may_change_manifest = true;
        }
    }

    /// Waits for the end of the current step.
    pub(super) async fn pause(&mut self) {
        self.pause = Some(self.changer.clone().lock_owned().await);
    }

    /// The pods of the API server.
    pub(super) async fn list(&self) -> anyhow::Result<PodStates> {
        let list = timeout(TIMEOUT, async { self.api.connect().await?.get(PODS).await }).await??;
        Ok(PodState::read_list(&serde_json::from_slice(&list)?))
    }

    /// The Node and the namespace of the pods, as the API server has them.
    pub(super) async fn metadata(&self) -> anyhow::Result<ExpectedMetadata> {
        let read = async {
            let mut api = self.api.connect().await?;
            let mut get = async |path: &str| anyhow::Ok(serde_json::from_slice(&api.get(path).await?)?);
            Ok(ExpectedMetadata::new(&[
                get(&node_path()).await?,
                get(NAMESPACE).await?,
                get(SYSTEM_NAMESPACE).await?,
            ]))
        };
        timeout(TIMEOUT, read).await?
    }
}

impl ApiServer {
    async fn connect(&self) -> anyhow::Result<ApiConnection> {
        self.endpoint.connect(ClientKind::Json, &self.token).await
    }
}

impl Changer {
    async fn step(&mut self) -> anyhow::Result<()> {
        self.version += 1;
        let kind = self.random.below(20);
        let name = format!("pod-{}", self.random.below(NAMES));
        if kind == 0 && std::mem::take(&mut self.may_change_manifest) {
            return self.change_manifest();
        }
        let mut api = self.api.connect().await?;
        let path = format!("{PODS}/{name}");
        match kind {
            0..=7 => {
                let (policy, script) = PROGRAMS[self.random.below(PROGRAMS.len())];
                api.create(PODS, &pod(&name, policy, script)).await?;
                Ok(())
            }
            8..=11 => api.delete(&path).await,
            12..=13 => api.delete(&format!("{path}?gracePeriodSeconds=0")).await,
            14..=18 => {
                let labels = json!({"metadata": {"labels": {"version": self.version.to_string()}}});
                match kind {
                    17 => api.patch(NAMESPACE, &labels).await?,
                    18 => api.patch(&node_path(), &labels).await?,
                    _ => {}
                }
                api.patch(&path, &labels).await
            }
            _ => {
                for number in 0..BURST {
                    let text = format!("{} {number} {}", self.version, "x".repeat(ANNOTATION_BYTES));
                    let path = format!("{PODS}/{}", LASTING[number % LASTING.len()]);
                    api.patch(&path, &json!({"metadata": {"annotations": {"text": text}}})).await?;
                }
                Ok(())
            }
        }
    }

    /// Adds, edits or removes the static pod.
    fn change_manifest(&mut self) -> anyhow::Result<()> {
        if self.random.below(3) == 0 {
            return Ok(fs::remove_file(&self.manifest)?);
        }
        let mut pod = pod("static", "Always", RUNS);
        pod["metadata"]["labels"] = json!({"version": self.version.to_string()});
        let hidden = self.manifest.with_file_name(".new");
        fs::write(&hidden, pod.to_string())?;
        Ok(fs::rename(hidden, &self.manifest)?)
    }
}

fn node_path() -> String {
    format!("/api/v1/nodes/{NODE_NAME}")
}

fn pod(name: &str, restart_policy: &str, script: &str) -> Value {
    let container = json!({
        "name": "main", "image": TEST_IMAGE, "command": ["sh", "-c", format!("httpd -h /state; {script}")],
        "readinessProbe": {"tcpSocket": {"port": 80}, "periodSeconds": 1, "timeoutSeconds": 10},
        "volumeMounts": [{"name": "state", "mountPath": "/state"}]
    });
    let spec = json!({
        "nodeName": NODE_NAME, "restartPolicy": restart_policy, "terminationGracePeriodSeconds": 2,
        "automountServiceAccountToken": false, "containers": [container], "volumes": [{"name": "state", "emptyDir": {}}]
    });
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "default"}, "spec": spec})
}
