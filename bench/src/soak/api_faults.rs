//! The faults of an API server that still runs, and what a moved agent can expect during them.

use std::fs;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use pods_api_testnode::{NODE_NAME, TestNode};
use serde_json::json;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::churn::{AgentTokens, LASTING};
use super::clients::is_from_cache;
use super::pods::PodState;
use super::relay::{Failure, Relay};
use super::server::{SoakServer, TLS_ADDRESS};
use crate::load::{API_SERVER, ClientKind, TlsEndpoint};

/// client-go closes a silent connection within 45 s. The rest is for a busy machine.
pub(super) const SILENCE_TIMEOUT: Duration = Duration::from_secs(65);
/// Allows for a server that starts without its sources.
const TIMEOUT: Duration = Duration::from_secs(45);
/// The cache waits only briefly for an access review. The rest is for a busy machine.
const CACHE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(500);

/// As if the first name server were dead, with `options timeout:2`.
const DNS_DELAY: Duration = Duration::from_secs(2);
/// How many polls of the agent come before the change of the address, and how many after it.
const POLLS: usize = 30;

const FORWARDED: &str = "/api/v1/namespaces/default/configmaps";
const AGENT: &str = "system:serviceaccount:default:agent";
const READER: &str = "system:serviceaccount:default:reader";
const FLOW_CONTROL: &str = "/etc/kubernetes/overload.json";

pub(super) struct ApiFaults {
    runtime: Handle,
    relay: Relay,
    pods_api: TlsEndpoint,
    api_server: TlsEndpoint,
    tokens: AgentTokens,
    /// The requests that cause an overload. They end with the node at the latest.
    endless: Vec<Child>,
}

impl ApiFaults {
    pub(super) fn new(
        node: &TestNode,
        runtime: Handle,
        server: &SoakServer,
        relay: Relay,
        tokens: AgentTokens,
    ) -> anyhow::Result<Self> {
        let pods_api = TlsEndpoint::new(TLS_ADDRESS.parse()?, server.authority())?;
        let api_server = TlsEndpoint::new(API_SERVER, node.path("/etc/kubernetes/pki/ca.crt"))?;
        Ok(Self { runtime, relay, pods_api, api_server, tokens, endless: Vec::new() })
    }

    /// Silences the open connections. Fails unless the server gives up those on which it misses something.
    pub(super) fn silence_connections(&self) -> anyhow::Result<()> {
        self.relay.fail(Failure::Silence);
        let mut has_lost = false;
        retry(SILENCE_TIMEOUT, || {
            let losing = self.relay.losing_connections();
            if losing > 0 {
                has_lost = true;
            }
            ensure!(has_lost, "no connection of the server passes the load balancer");
            ensure!(losing == 0, "the server still waits on {losing} silent connections");
            Ok(())
        })
    }

    /// Closes the open connections, one of them under a forwarded get. Fails if the agent notices that.
    pub(super) fn close_connections(&self) -> anyhow::Result<()> {
        retry(TIMEOUT, || self.get(&self.pods_api, FORWARDED))?;
        self.relay.fail(Failure::Close);
        self.get(&self.pods_api, FORWARDED).context("a get was not repeated after its connection closed")
    }

    /// Makes DNS slow while an agent polls, and changes the API server's address. Fails unless the agent
    /// keeps getting answers, and the server reconnects meanwhile.
    pub(super) fn begin_slow_dns(&self, node: &TestNode) -> anyhow::Result<()> {
        retry(TIMEOUT, || self.get(&self.pods_api, FORWARDED))?;
        self.relay.delay_dns(DNS_DELAY);
        let mut earlier = JoinSet::new();
        for _ in 0..POLLS {
            self.poll(&mut earlier);
            std::thread::sleep(POLL);
        }

        self.relay.change_address();
        let mut later = JoinSet::new();
        for _ in 0..POLLS {
            self.poll(&mut later);
            std::thread::sleep(POLL);
        }

        // The review of a new token needs the server's own connection. Pods would also come from the kubelet.
        let token = new_token(node)?;
        let reconnected = retry(TIMEOUT, || {
            self.poll(&mut earlier);
            self.runtime.block_on(fetch(self.pods_api.clone(), token.clone(), "/api/v1/pods"))?;
            Ok(())
        });

        let polls = self.runtime.block_on(later.join_all());
        let errors: Vec<_> = polls.into_iter().filter_map(Result::err).collect();
        // The closed connections and a busy machine can cost a few.
        if errors.len() > POLLS / 5 {
            bail!("with slow DNS, {} of {POLLS} polls got no answer: {:#}", errors.len(), errors[0]);
        }
        reconnected.context("with slow DNS, an agent cannot start with a new token")
    }

    pub(super) fn end_slow_dns(&self) {
        self.relay.delay_dns(Duration::ZERO);
    }

    /// Starts a forwarded get on a new connection.
    fn poll(&self, polls: &mut JoinSet<anyhow::Result<Bytes>>) {
        polls.spawn_on(fetch(self.pods_api.clone(), self.tokens.starter.clone(), FORWARDED), &self.runtime);
    }

    /// Makes the API server answer new requests of the node and of the agents with 429, for up to a minute.
    /// Fails if the read-only agent then lacks its pods.
    pub(super) fn begin_overload(&mut self, node: &TestNode) -> anyhow::Result<()> {
        // The server may just have restarted.
        retry(TIMEOUT, || self.check_reader())?;
        fs::write(node.path(FLOW_CONTROL), flow_control())?;
        node.kubectl(&["create", "--validate=false", "--filename", FLOW_CONTROL])?;
        retry(TIMEOUT, || {
            // A priority level without seats still runs one request. This one takes that place: its body
            // never ends.
            let mut kubectl = node.command("kubectl")?;
            kubectl.args(["create", "--as", AGENT, "--raw", FORWARDED, "--filename=-"]);
            self.endless.push(kubectl.stdin(Stdio::piped()).stderr(Stdio::null()).spawn()?);
            retry(4 * POLL, || {
                let answer = self.get(&self.api_server, FORWARDED);
                ensure!(
                    answer.is_err_and(|error| error.to_string().contains(": 429 ")),
                    "the API server is not overloaded"
                );
                Ok(())
            })
        })?;
        self.check_reader()
    }

    pub(super) fn end_overload(&mut self, node: &TestNode) -> anyhow::Result<()> {
        for mut request in self.endless.drain(..) {
            request.kill()?;
            request.wait()?;
        }
        node.kubectl(&["delete", "--wait=false", "--filename", FLOW_CONTROL])?;
        Ok(())
    }

    /// Waits until the API server says that it is ready, or that it is not.
    pub(super) fn wait_for_readiness(&self, is_ready: bool) -> anyhow::Result<()> {
        retry(2 * TIMEOUT, || {
            let answer = self.get(&self.api_server, "/readyz");
            ensure!(answer.is_ok() == is_ready, "the API server answers /readyz with {answer:?}");
            Ok(())
        })
    }

    /// Fails if an agent could not start now.
    pub(super) fn check_agent(&self) -> anyhow::Result<()> {
        let start = || {
            self.get(&self.pods_api, "/livez")?;
            self.get(&self.pods_api, "/api/v1/pods")
        };
        retry(TIMEOUT, start).context("an agent cannot start")
    }

    /// Fails if an agent could not start with a token that the server has not seen.
    pub(super) fn check_new_token(&mut self, node: &TestNode) -> anyhow::Result<()> {
        let old = std::mem::replace(&mut self.tokens.starter, new_token(node)?);
        let checked = self.check_agent().context("with a new token");
        self.tokens.starter = old;
        checked
    }

    /// Fails unless the read-only agent gets its pods from the cache, at the first attempt.
    pub(super) fn check_reader(&self) -> anyhow::Result<()> {
        let list = async {
            self.pods_api.connect(ClientKind::Json, &self.tokens.reader).await?.get("/api/v1/pods").await
        };
        let list = self.runtime.block_on(async { timeout(CACHE_TIMEOUT, list).await? });
        let list = serde_json::from_slice(&list.context("the read-only agent gets no pods")?)?;
        ensure!(is_from_cache(&list), "the read-only agent does not read from the cache");
        let pods = PodState::read_list(&list);
        for name in LASTING {
            ensure!(pods.values().any(|pod| pod.name == name), "the read-only agent lacks the pod {name}");
        }
        Ok(())
    }

    /// Fails if the port is closed, or if an agent that starts now gets less there than from the API server.
    pub(super) fn check_agent_is_no_worse_off(&self) -> anyhow::Result<()> {
        let start = || {
            let connect = self.pods_api.connect(ClientKind::Json, &self.tokens.starter);
            self.runtime.block_on(async { timeout(TIMEOUT / 2, connect).await.context("connecting")? })?;
            for path in ["/version", "/api/v1/pods?resourceVersion=0"] {
                if self.get(&self.api_server, path).is_err() {
                    break;
                }
                self.get(&self.pods_api, path)?;
            }
            anyhow::Ok(())
        };
        retry(TIMEOUT, start).context("an agent is worse off than without pods-api")
    }

    fn get(&self, server: &TlsEndpoint, path: &str) -> anyhow::Result<()> {
        self.runtime.block_on(fetch(server.clone(), self.tokens.starter.clone(), path))?;
        Ok(())
    }
}

/// Creates another token of the agent that starts.
fn new_token(node: &TestNode) -> anyhow::Result<String> {
    let create = ["create", "token", "agent", "--bound-object-kind=Pod", "--bound-object-name", LASTING[3]];
    Ok(node.kubectl(&create)?.trim().to_owned())
}

/// Gets a path on a new connection.
async fn fetch(server: TlsEndpoint, token: String, path: &str) -> anyhow::Result<Bytes> {
    let get = async { server.connect(ClientKind::Json, &token).await?.get(path).await };
    timeout(TIMEOUT / 2, get).await.with_context(|| format!("GET {path}"))?
}

/// A priority level that rejects what it cannot run at once, and the flow schema that leads to it.
fn flow_control() -> String {
    let limited = json!({"nominalConcurrencyShares": 0, "borrowingLimitPercent": 0, "limitResponse": {"type": "Reject"}});
    let users = [AGENT, READER, &format!("system:node:{NODE_NAME}")]
        .map(|name| json!({"kind": "User", "user": {"name": name}}));
    let all = json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"], "clusterScope": true});
    let schema = json!({
        "matchingPrecedence": 50, "priorityLevelConfiguration": {"name": "overload"},
        "rules": [{"subjects": users, "resourceRules": [all]}]
    });
    let specs = [
        ("PriorityLevelConfiguration", json!({"type": "Limited", "limited": limited})),
        ("FlowSchema", schema),
    ];
    let items = specs.map(|(kind, spec)| {
        let metadata = json!({"name": "overload"});
        json!({"apiVersion": "flowcontrol.apiserver.k8s.io/v1", "kind": kind, "metadata": metadata, "spec": spec})
    });
    json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string()
}

fn retry(limit: Duration, mut attempt: impl FnMut() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let start = Instant::now();
    loop {
        match attempt() {
            Err(_) if start.elapsed() < limit => std::thread::sleep(POLL),
            result => return result,
        }
    }
}
