//! What the API server and the kubelet report about their clients.

use anyhow::Context as _;
use pods_api_testnode::{NODE_NAME, TestNode};

const KUBELET_LISTS: &str = "kubelet_pod_requests_list_total";
const ANSWERED: &str = "apiserver_request_total{";
const LONG_RUNNING: &str = "apiserver_longrunning_requests{";

/// The number of watches of pods that are open at the API server, from all clients.
pub(super) fn pod_watches(node: &TestNode) -> anyhow::Result<i64> {
    Ok(count_pod_watches(&node.kubectl(&["get", "--raw=/metrics"])?))
}

/// The number of requests about these resources that the API server has answered or is answering.
pub(super) fn requests(node: &TestNode, resources: &[&str]) -> anyhow::Result<f64> {
    let metrics = node.kubectl(&["get", "--raw=/metrics"])?;
    let is_request = |line: &&str| line.starts_with(ANSWERED) || line.starts_with(LONG_RUNNING);
    let is_wanted =
        |line: &&str| resources.iter().any(|name| line.contains(&format!(",resource=\"{name}\",")));
    let lines = metrics.lines().filter(is_request).filter(is_wanted);
    Ok(lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum())
}

/// The number of calls of ListPods that the kubelet has answered.
pub(super) fn kubelet_lists(node: &TestNode) -> anyhow::Result<f64> {
    let metrics = node.kubectl(&["get", &format!("--raw=/api/v1/nodes/{NODE_NAME}/proxy/metrics")])?;
    let lines = metrics.lines().filter(|line| line.starts_with(KUBELET_LISTS));
    let lists =
        lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).reduce(|sum, more| sum + more);
    lists.with_context(|| format!("the kubelet has no metric {KUBELET_LISTS}"))
}

fn count_pod_watches(metrics: &str) -> i64 {
    let requests = metrics.lines().filter_map(|line| line.strip_prefix(LONG_RUNNING)?.split_once("} "));
    let watches = requests.filter(|(labels, _)| {
        let has = |label| labels.split(',').any(|other| other == label);
        has("resource=\"pods\"") && has("verb=\"WATCH\"")
    });
    watches.filter_map(|(_, count)| count.trim().parse::<i64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watches_of_pods_are_counted_in_every_scope() {
        let line = |resource: &str, scope: &str, verb: &str, count: u32| {
            format!(
                "apiserver_longrunning_requests{{component=\"apiserver\",group=\"\",resource=\"{resource}\",\
                 scope=\"{scope}\",subresource=\"\",verb=\"{verb}\",version=\"v1\"}} {count}\n"
            )
        };
        let metrics = [
            "# TYPE apiserver_longrunning_requests gauge\n".to_owned(),
            line("pods", "cluster", "WATCH", 3),
            line("pods", "namespace", "WATCH", 1),
            line("pods", "namespace", "CONNECT", 10),
            line("nodes", "cluster", "WATCH", 100),
        ];
        assert_eq!(count_pod_watches(&metrics.concat()), 4);
    }
}
