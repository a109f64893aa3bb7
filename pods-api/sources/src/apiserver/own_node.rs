//! Applies the answers to the requests for the own Node: its readiness, its addresses, and which cluster it
//! is in.

use std::net::IpAddr;

use pods_api_core::apiserver::ApiServerError;
use pods_api_core::pod::outage::NodeReadiness;
use pods_api_core::pod::{ClusterSign, Update};

use super::node::{NodeAnswer, NodeFacts};
use super::{ApiServerConfig, ApiServerReport};

/// What the source knows about its Node.
#[derive(Default)]
pub(super) struct OwnNode {
    /// The addresses that were sent last.
    addresses: Vec<IpAddr>,
    /// Whether the last request has returned the Node.
    pub(super) is_found: bool,
}

impl OwnNode {
    /// Applies the answer to a request for the Node. Returns whether the cluster may be another one than
    /// before.
    pub(super) fn apply(
        &mut self,
        answer: NodeAnswer,
        config: &ApiServerConfig,
        report: &mut ApiServerReport,
        sink: &mut impl FnMut(Update),
    ) -> Result<bool, ApiServerError> {
        report.restriction = None;
        self.is_found = answer.is_ok();
        // Pods were listed for this name before, so an empty list would not mean that it is wrong.
        let is_name_known = report.is_synced() || config.saved_pods.is_some();

        if let Some(link) = &config.node_readiness {
            let readiness = answer.as_ref().map_or(NodeReadiness::Unread, |node| node.readiness);
            link.send(readiness);
        }

        let node = match answer {
            Ok(NodeFacts { uid, addresses, minor_version, .. }) => {
                report.kubelet_minor_version = minor_version;
                config.facts.send_modify(|facts| facts.node_uid.clone_from(&uid));
                if addresses != self.addresses {
                    self.addresses.clone_from(&addresses);
                    sink(Update::NodeAddresses(addresses));
                }
                Some(ClusterSign::Node(uid))
            }
            Err(ApiServerError::Forbidden { action, .. }) => {
                report.restriction =
                    Some(format!("not allowed to {action}, so the node's addresses are unknown"));
                None
            }
            // The node existed before, so it was deleted. The list shows which of its pods remain.
            Err(ApiServerError::UnknownNode { .. } | ApiServerError::UnregisteredNode(_))
                if is_name_known =>
            {
                report.restriction = Some(format!("the cluster no longer has the node {}", config.node_name));
                Some(ClusterSign::Node(None))
            }
            // The pods do not depend on the addresses, so go on, unless the API server asks for a pause.
            Err(error @ (ApiServerError::Refused { .. } | ApiServerError::Malformed(_)))
                if is_name_known && error.retry_after().is_none() =>
            {
                tracing::debug!(%error, "cannot get the node's addresses");
                None
            }
            Err(error) => return Err(error),
        };
        Ok(observe_cluster(node, config, sink))
    }
}

/// Publishes the signs of this connection. If they may be those of another cluster, also tells the store, and
/// returns `true`.
fn observe_cluster(
    node: Option<ClusterSign>,
    config: &ApiServerConfig,
    sink: &mut impl FnMut(Update),
) -> bool {
    let authorities = ClusterSign::Authorities(*config.authorities.load_full());
    let mut is_other_cluster = false;
    config
        .facts
        .send_modify(|facts| is_other_cluster = facts.cluster.observe(node.into_iter().chain([authorities])));
    if is_other_cluster {
        tracing::info!("the CA or the Node has changed, so this may be another cluster; listing again");
        let epoch = config.facts.borrow().cluster.epoch();
        sink(Update::OtherCluster(epoch));
    }
    is_other_cluster
}
