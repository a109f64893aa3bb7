//! An agent as the manual makes it: a pod with an ordinary CPU request, whose service account has a default
//! entry. A client of the bench becomes that agent by joining the cgroups of its container.

use std::fs;
use std::path::Path;

use anyhow::Context as _;
use pods_api_testnode::{TEST_IMAGE, TestNode};
use serde_json::json;

use super::latencies::pod_cgroup;

/// The name of the pod and of its service account, in the namespace `default`.
const NAME: &str = "admitted";
/// The value of the chart that admits the agent.
pub(crate) const CHART_ENTRY: &str = "access.accounts.admitted.serviceAccount=default/admitted";
const ACCOUNTS_DIRECTORY: &str = "/var/lib/pods-api/accounts";
/// The command of the container, by which its process is found.
const COMMAND: [&str; 2] = ["sleep", "86399"];

pub(super) struct AgentPod {
    /// The flag with which the client in Go joins the container.
    pub(super) join: String,
}

impl AgentPod {
    pub(super) fn start(node: &TestNode) -> anyhow::Result<Self> {
        let resources = json!({"requests": {"cpu": "100m"}});
        let container =
            json!({"name": NAME, "image": TEST_IMAGE, "command": COMMAND, "resources": resources});
        let overrides = json!({"spec": {"serviceAccountName": NAME, "containers": [container]}});
        node.kubectl(&["create", "serviceaccount", NAME])?;
        node.kubectl(&["run", NAME, "--image", TEST_IMAGE, &format!("--overrides={overrides}")])?;
        node.kubectl(&["wait", "--for=condition=Ready", "--timeout=120s", "pod", NAME])?;

        let command = COMMAND.map(|word| format!("{word}\0")).concat();
        let mut pids = node.processes().into_iter().map(|pid| pid.as_raw_pid().unsigned_abs());
        let pid = pids
            .find(|pid| fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line == command))
            .context("the agent's container has no process")?;
        Ok(Self { join: format!("--join={}", cgroup_directories(pid)?.join(",")) })
    }

    /// Writes the entry for a server that is not from the chart. Returns that server's flag.
    pub(super) fn write_entry(node: &TestNode) -> anyhow::Result<String> {
        let directory = node.path(ACCOUNTS_DIRECTORY);
        fs::create_dir_all(&directory)?;
        fs::write(directory.join("admitted.yaml"), format!("serviceAccount: default/{NAME}\n"))?;
        Ok(format!("--accounts-dir={ACCOUNTS_DIRECTORY}"))
    }

    /// Lets the agent read pods at the API server, too. Returns the flag with its token.
    pub(super) fn authorize(node: &TestNode) -> anyhow::Result<String> {
        let [role, account] = [format!("--clusterrole={NAME}"), format!("--serviceaccount=default:{NAME}")];
        node.kubectl(&["create", "clusterrole", NAME, "--verb=get,list,watch", "--resource=pods"])?;
        node.kubectl(&["create", "clusterrolebinding", NAME, &role, &account])?;
        let pod = format!("--bound-object-name={NAME}");
        let token = node.kubectl(&["create", "token", NAME, "--bound-object-kind=Pod", &pod])?;
        Ok(format!("--token={}", token.trim()))
    }
}

/// The cgroup of a process in a container, in each mounted hierarchy.
fn cgroup_directories(pid: u32) -> anyhow::Result<Vec<String>> {
    let root = Path::new("/sys/fs/cgroup");
    let cgroup = pod_cgroup(pid)?;
    let cgroup = cgroup.strip_prefix("/")?;
    let mounts = fs::read_dir(root)?.flatten().map(|entry| entry.path()).chain([root.to_owned()]);
    let directories = mounts.map(|mount| mount.join(cgroup)).filter(|directory| directory.is_dir());
    Ok(directories.map(|directory| directory.display().to_string()).collect())
}
