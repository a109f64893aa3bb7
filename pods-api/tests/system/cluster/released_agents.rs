//! Prometheus, vmagent and OpenTelemetry's processor run as `docs/guides/released-agents.md` prints them, in
//! pods without RBAC permissions.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use pods_api_testnode::{Clients, Component, Image, NODE_NAME, Options, TEST_IMAGE, TestNode};
use serde_json::{Value, json};

use super::agent::KUBECTL_TIMEOUT;
use super::deployed;
use super::helm::helm_and_wait;
use super::moved::agents::{output, retry};
use crate::chart;
use crate::clients::installed;
use crate::harness::{cannot_run, root};
use crate::support::documents::{code_blocks, commands};

const GUIDE: &str = "docs/guides/released-agents.md";
const IMAGE: &str = "localhost/released:1";
const ZONE: &str = "north";

const PROMETHEUS: Recipe = Recipe {
    name: "prometheus",
    heading: "## Prometheus",
    arguments: "--config.file=/config/prometheus --storage.tsdb.path=/data --web.listen-address=:8080",
};
const VMAGENT: Recipe = Recipe {
    name: "vmagent",
    heading: "## vmagent",
    // Nothing in the pod takes the samples.
    arguments: "-promscrape.config=/config/vmagent -promscrape.kubernetesSDCheckInterval=1s -httpListenAddr=:8080 \
                -remoteWrite.url=http://127.0.0.1:9/ -remoteWrite.tmpDataPath=/data",
};
const COLLECTOR: Recipe =
    Recipe { name: "collector", heading: "## OpenTelemetry's collector", arguments: "/config/collector" };
const RECIPES: [Recipe; 3] = [PROMETHEUS, VMAGENT, COLLECTOR];

/// The same processor at the API server.
const TWIN: &str = "twin";

/// A section of the guide.
struct Recipe {
    /// The name of the program, of its pod and of its service account.
    name: &'static str,
    heading: &'static str,
    arguments: &'static str,
}

/// A node with the chart and the agents.
struct Agents {
    node: TestNode,
    /// The IP of each agent's pod.
    addresses: BTreeMap<&'static str, String>,
}

impl Recipe {
    fn entry(&self) -> Value {
        serde_saphyr::from_str(&code_blocks(GUIDE, self.heading, "yaml")[0]).unwrap()
    }

    fn settings(&self) -> String {
        code_blocks(GUIDE, self.heading, "yaml").remove(1)
    }
}

impl Agents {
    /// `None` if this machine cannot run the test.
    fn start() -> Option<Self> {
        let programs = find_programs()?;
        // The kubelet's Pods API would tell the server about pods in an outage.
        let node = super::start(Options { kubelet_pods_api: false, ..Options::default() })?;
        deployed::load_image(&node);
        node.load_image(image(&programs)).unwrap();
        let mut agents = Self { node, addresses: BTreeMap::new() };
        agents.run(&format!("kubectl label node {NODE_NAME} topology.kubernetes.io/zone={ZONE}"));
        helm_and_wait(&agents.node, &["install", "pods-api", chart::path().to_str().unwrap()]);
        agents.admit();

        agents.run("kubectl create namespace monitoring");
        for Recipe { name, arguments, .. } in RECIPES {
            agents.start_pod(name, &format!("/bin/{name} {arguments}"));
        }
        agents.run(&format!("kubectl create clusterrole {TWIN} --verb=get,list,watch --resource=pods,namespaces,nodes,replicasets,jobs"));
        agents.run(&format!(
            "kubectl create clusterrolebinding {TWIN} --clusterrole={TWIN} --serviceaccount=monitoring:{TWIN}"
        ));
        agents.start_pod(TWIN, "/bin/collector /config/twin");
        Some(agents)
    }

    /// Runs the guide's command once, with the entries of all recipes.
    fn admit(&self) {
        let accounts: serde_json::Map<_, _> = RECIPES
            .iter()
            .flat_map(|recipe| recipe.entry()["access"]["accounts"].as_object().unwrap().clone())
            .collect();
        let clone = tempfile::tempdir().unwrap();
        symlink(root().join("deploy"), clone.path().join("deploy")).unwrap();
        fs::write(clone.path().join("entry.yaml"), json!({"access": {"accounts": accounts}}).to_string())
            .unwrap();
        self.run(&format!("cd '{}'; {}", clone.path().display(), commands(GUIDE, "## Admit the agent")));
        deployed::wait_until_ready(&self.node);
    }

    /// Starts a pod with the guide's spec, and with a service account of its name.
    fn start_pod(&mut self, name: &'static str, command: &str) {
        let mut pod: Value =
            serde_saphyr::from_str(&code_blocks(GUIDE, "## Mount the kubeconfig", "yaml")[0]).unwrap();
        pod["apiVersion"] = "v1".into();
        pod["kind"] = "Pod".into();
        pod["metadata"] = json!({"name": name, "namespace": "monitoring"});
        let spec = &mut pod["spec"];
        spec["serviceAccountName"] = name.into();
        spec["securityContext"] = json!({"runAsUser": 65534});
        spec["volumes"].as_array_mut().unwrap().push(json!({"name": "data", "emptyDir": {}}));
        let container = &mut spec["containers"][0];
        container["image"] = IMAGE.into();
        container["command"] = command.split(' ').collect();
        container["volumeMounts"].as_array_mut().unwrap().push(json!({"name": "data", "mountPath": "/data"}));

        self.run(&format!("kubectl create serviceaccount -n monitoring {name}"));
        self.apply(&pod.to_string());
        self.run(&format!("kubectl wait -n monitoring --for=condition=Ready pod/{name} {KUBECTL_TIMEOUT}"));
        let address =
            self.run(&format!("kubectl get pod -n monitoring {name} -o jsonpath={{.status.podIP}}"));
        self.addresses.insert(name, address);
    }

    fn shell(&self, script: &str) -> Result<String, String> {
        output(self.node.command("bash").unwrap().args(["-ec", script]))
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        self.shell(script).unwrap_or_else(|error| panic!("{script}: {error}"))
    }

    #[track_caller]
    fn apply(&self, objects: &str) {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, objects).unwrap();
        // The controller manager can create the service account `default` at the same moment.
        self.run(&format!("kubectl apply --server-side --filename {}", file.path().display()));
    }

    /// The error has the end of the agent's log.
    fn ask<T>(
        &self,
        agent: &str,
        path: &str,
        check: impl Fn(Value) -> Result<T, String>,
    ) -> Result<T, String> {
        let url = format!("http://{}:8080/{path}", self.addresses[agent]);
        let answer = self.shell(&format!("curl -sS --fail-with-body --max-time 10 --noproxy '*' {url}"));
        answer.and_then(|text| check(serde_json::from_str(&text).unwrap())).map_err(|error| {
            let log = self.shell(&format!("tail -n 5 /var/log/pods/monitoring_{agent}_*/agent/*.log"));
            format!("{error}\n{}", log.unwrap_or_default())
        })
    }

    /// Returns the UID of each pod in the namespace `shop` by its name, once the runtime has this many.
    #[track_caller]
    fn pods(&self, count: usize) -> BTreeMap<String, String> {
        retry(&format!("{count} pods"), || {
            let text = self.shell("crictl pods --namespace shop --state ready --output json")?;
            let sandboxes: Value = serde_json::from_str(&text).unwrap();
            let field = |sandbox: &Value, name: &str| sandbox["metadata"][name].as_str().unwrap().to_owned();
            let sandboxes = sandboxes["items"].as_array().into_iter().flatten();
            let pods: BTreeMap<_, _> = sandboxes.map(|it| (field(it, "name"), field(it, "uid"))).collect();
            if pods.len() == count { Ok(pods) } else { Err(format!("{pods:?}")) }
        })
    }

    /// Waits until each agent has these pods. Returns the attributes that the processor gives each of them.
    #[track_caller]
    fn expect_pods(&self, pods: &BTreeMap<String, String>) -> BTreeMap<String, Value> {
        for (agent, zone) in [(PROMETHEUS.name, Value::Null), (VMAGENT.name, ZONE.into())] {
            let expected: BTreeSet<_> = pods.keys().map(|pod| format!(r#""shop" "{pod}" {zone}"#)).collect();
            retry(&format!("the targets of {agent}"), || {
                self.ask(agent, "api/v1/targets", |answer| {
                    let targets = answer["data"]["activeTargets"].as_array().into_iter().flatten();
                    let labels = targets.map(|target| &target["labels"]);
                    let found: BTreeSet<_> = labels
                        .map(|it| format!("{} {} {}", it["namespace"], it["pod"], it["zone"]))
                        .collect();
                    if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
                })
            });
        }
        pods.iter().map(|(name, uid)| (name.clone(), self.attributes(COLLECTOR.name, name, uid))).collect()
    }

    /// Waits until a processor knows a pod, its namespace and the Node.
    #[track_caller]
    fn attributes(&self, agent: &str, name: &str, uid: &str) -> Value {
        retry(&format!("the attributes of {name} from {agent}"), || {
            self.ask(agent, uid, |attributes| {
                let values: Vec<_> = attributes.as_object().unwrap().values().collect();
                let is_complete =
                    [name, "red", ZONE].iter().all(|wanted| values.iter().any(|value| value == wanted));
                if is_complete { Ok(attributes) } else { Err(attributes.to_string()) }
            })
        })
    }
}

/// The program of each of the [`RECIPES`]. `None` if one is missing.
fn find_programs() -> Option<[PathBuf; 3]> {
    let processor = Clients::Twins.find()?.join("k8sattributes");
    let programs = [
        installed().join("prometheus/bin/prometheus"),
        pods_api_testnode::slow_tools::vmagent().join("vmagent"),
        processor,
    ];
    if !programs.iter().all(|program| program.exists()) {
        cannot_run("Prometheus or vmagent is missing");
        return None;
    }
    chart::has_helm().then_some(programs)
}

/// An image with all agents and their settings.
fn image(programs: &[PathBuf; 3]) -> Image {
    let mut image = Image::new(IMAGE, &[]);
    for (recipe, program) in RECIPES.iter().zip(programs) {
        image.program(format!("/bin/{}", recipe.name).as_ref(), program).unwrap();
        image.file(format!("/config/{}", recipe.name).as_ref(), recipe.settings().as_bytes()).unwrap();
    }
    let at_api_server = COLLECTOR.settings().replace("auth_type: kubeConfig", "auth_type: serviceAccount");
    assert_ne!(at_api_server, COLLECTOR.settings());
    image.file("/config/twin".as_ref(), at_api_server.as_bytes()).unwrap();
    image
}

#[test]
fn agents_find_new_pods_and_go_on_through_a_restart_in_an_outage() {
    let Some(mut agents) = Agents::start() else { return };
    for Recipe { name, .. } in RECIPES {
        let answer = agents
            .shell(&format!("kubectl auth can-i list pods --as=system:serviceaccount:monitoring:{name}"));
        assert!(answer.is_err_and(|answer| answer.starts_with("no")), "{name}");
    }
    agents.expect_pods(&BTreeMap::new());

    agents.apply(&include_str!("released_agents.yaml").replace("IMAGE", TEST_IMAGE));
    // The CronJob has then missed a run, and does not wait for the next minute.
    agents.run(
        r#"kubectl patch cronjob report -n shop --subresource status --type merge \
            --patch "{\"status\": {\"lastScheduleTime\": \"$(date -u -d '-2 min' +%FT%TZ)\"}}""#,
    );
    let pods = agents.pods(4);
    let before = agents.expect_pods(&pods);
    for (name, uid) in &pods {
        retry(&format!("both processors to agree about {name}"), || {
            let [ours, twins] = [COLLECTOR.name, TWIN].map(|agent| agents.attributes(agent, name, uid));
            if ours == twins { Ok(()) } else { Err(format!("{ours}\n{twins}")) }
        });
    }
    let settings: Value = serde_saphyr::from_str(&COLLECTOR.settings()).unwrap();
    for wanted in settings["processors"]["k8s_attributes"]["extract"]["metadata"].as_array().unwrap() {
        let is_set = before.values().any(|attributes| attributes.get(wanted.as_str().unwrap()).is_some());
        assert!(is_set, "{wanted}: {before:?}");
    }

    agents.node.stop_component(Component::ControllerManager);
    agents.node.kill_component(Component::ApiServer);
    agents.run("crictl stop --timeout 10 $(crictl ps --quiet --name '^pods-api$')");
    // Only a static pod can come in an outage. An agent that finds it has connected to the new server.
    let metadata =
        json!({"name": "static", "namespace": "shop", "annotations": {"prometheus.io/scrape": "true"}});
    let spec = json!({"containers": [{"name": "main", "image": TEST_IMAGE}]});
    let manifest = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
    fs::write(agents.node.path("/etc/kubernetes/manifests/static.json"), manifest.to_string()).unwrap();
    let mut after = agents.expect_pods(&agents.pods(5));
    after.remove(&format!("static-{NODE_NAME}")).unwrap();
    assert_eq!(after, before);
    assert_eq!(
        agents.run("ls /var/log/pods/monitoring_*/agent/*.log | wc -l").trim(),
        "4",
        "an agent has restarted"
    );
}
