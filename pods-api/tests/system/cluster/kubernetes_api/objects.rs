//! An agent without a token has informers of pods, namespaces and its Node at the socket.

use std::ffi::OsStr;
use std::process::Command;

use pods_api_testnode::{Clients, Component, NODE_NAME, Options, TEST_IMAGE, TestNode};
use serde_json::Value;

use super::SOCKET;
use crate::clients::installed;
use crate::cluster::served::TIMEOUT;
use crate::harness::{BINARY, eventually, root};
use crate::kubernetes::informers::Informer;

const USER: u32 = 48213;
const RESOURCES: [&str; 3] = ["pods", "namespaces", "nodes"];

/// The informers of an agent, each with its resource.
struct Agent(Vec<(&'static str, Informer)>);

/// The names and UIDs of the objects of each of the [`RESOURCES`].
struct Objects([Vec<(String, String)>; 3]);

impl Agent {
    /// `None` if a program is not built.
    fn start(node: &TestNode) -> Option<Self> {
        let client_go = Clients::ClientGo.find()?.join("kubernetes");
        let of_go = |resource, kind: &str, has_watch_list: bool| {
            let mut command = as_user(node, &client_go);
            command.env("KUBE_FEATURE_WatchListClient", has_watch_list.to_string());
            command.args(["-socket", SOCKET, "-node", NODE_NAME, "-resource", resource, "-informer", kind]);
            (resource, Informer::start(&format!("{resource} ({kind}, {has_watch_list})"), &mut command))
        };
        let mut of_python = as_user(node, installed().join("python/bin/python"));
        of_python.arg(root().join("pods-api/tests/clients/python/namespaces.py")).arg(SOCKET);
        Some(Self(vec![
            of_go("pods", "pods", true),
            of_go("namespaces", "pods", true),
            of_go("namespaces", "metadata", false),
            of_go("nodes", "pods", false),
            of_go("nodes", "controller-runtime", true),
            ("namespaces", Informer::start("Python", &mut of_python).without_sync_report()),
        ]))
    }

    #[track_caller]
    fn wait_for(&mut self, objects: &Objects) {
        for (resource, informer) in &mut self.0 {
            let expected: Vec<_> = objects.of(resource).iter().map(|(name, uid)| (&**name, &**uid)).collect();
            informer.wait_for_pods(&expected);
        }
    }

    /// Changes a label of one object of each resource, and waits until each informer has that change.
    #[track_caller]
    fn follow_label(&mut self, node: &TestNode, objects: &Objects, value: &str) {
        for (changed, name) in RESOURCES.into_iter().zip(["web", "shop", NODE_NAME]) {
            kubectl(node, &format!("label --namespace=shop --overwrite {changed} {name} step={value}"));
            let (_, uid) = objects.of(changed).iter().find(|(other, _)| other == name).unwrap();
            for (_, informer) in self.0.iter_mut().filter(|(resource, _)| *resource == changed) {
                informer.wait_for_update((name, uid));
            }
        }
    }
}

impl Objects {
    fn at_api_server(node: &TestNode) -> Self {
        Self(RESOURCES.map(|resource| {
            let list: Value =
                serde_json::from_str(&kubectl(node, &format!("get --raw /api/v1/{resource}"))).unwrap();
            let text = |item: &Value, member: &str| item["metadata"][member].as_str().unwrap().to_owned();
            list["items"]
                .as_array()
                .unwrap()
                .iter()
                .map(|item| (text(item, "name"), text(item, "uid")))
                .collect()
        }))
    }

    fn of(&self, resource: &str) -> &[(String, String)] {
        &self.0[RESOURCES.iter().position(|known| *known == resource).unwrap()]
    }
}

/// Runs a program as [`USER`]. The capability lets it load the program from the home directory of root.
fn as_user(node: &TestNode, program: impl AsRef<OsStr>) -> Command {
    let mut command = node.command("setpriv").unwrap();
    command.args([format!("--reuid={USER}"), format!("--regid={USER}")]).arg("--clear-groups");
    command.args(["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search"]).arg(program);
    command
}

/// Runs kubectl with arguments that contain no spaces. Repeats it while the API server or a namespace is new.
#[track_caller]
fn kubectl(node: &TestNode, arguments: &str) -> String {
    eventually(arguments, TIMEOUT, || node.kubectl(&arguments.split(' ').collect::<Vec<_>>()).ok())
}

#[test]
fn informers_of_all_resources_follow_changes_and_outlast_a_restart_in_an_outage() {
    let Some(mut node) = crate::cluster::start(Options::default()) else { return };
    node.install(BINARY.as_ref()).unwrap();
    let rule = format!("--allow=uid=0;uid={USER},profile=no-env,resources=namespaces+nodes");
    // The kubelet's credentials cannot list namespaces.
    for flag in [&rule, "--socket-mode=0666", "--kubeconfig=/etc/kubernetes/admin.conf", "--node-name=node-1"]
    {
        node.add_flag(Component::PodsApi, flag);
    }
    node.start_component(Component::PodsApi).unwrap();
    let Some(mut agent) = Agent::start(&node) else { return };
    agent.wait_for(&Objects::at_api_server(&node));

    kubectl(&node, "create namespace shop");
    kubectl(&node, &format!("run web --namespace=shop --image={TEST_IMAGE}"));
    let objects = Objects::at_api_server(&node);
    agent.wait_for(&objects);
    agent.follow_label(&node, &objects, "1");

    node.stop_component(Component::ApiServer);
    node.restart_component(Component::PodsApi).unwrap();
    Agent::start(&node).unwrap().wait_for(&objects);

    node.start_component(Component::ApiServer).unwrap();
    kubectl(&node, "create namespace bank");
    let objects = Objects::at_api_server(&node);
    agent.wait_for(&objects);
    agent.follow_label(&node, &objects, "2");
    kubectl(&node, "delete namespace bank");
    agent.wait_for(&Objects::at_api_server(&node));
}
