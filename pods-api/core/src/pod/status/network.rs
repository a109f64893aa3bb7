//! The addresses of the pod and of its node.

use std::net::IpAddr;

use super::{Context, v1};

/// Returns the pod IPs to serve. `None` means that nothing new is known, so the pod keeps the IPs that it
/// has.
pub(super) fn pod_ips(context: &Context<'_>) -> Option<Vec<IpAddr>> {
    let host_ips = host_ips(context);
    if context.facts.spec.host_network() {
        return host_network_ips(context, &host_ips);
    }

    // Without a ready sandbox, the pod has ended, or its next sandbox is being created.
    let sandbox = context.inputs.runtime.active_sandbox()?;

    // Which IPs of a sandbox the kubelet shows, and in which order, depends on its flags. So prefer the IPs
    // in its report, and then those that clients got last, as long as the sandbox has them.
    for status in [context.inputs.base, context.inputs.previous].into_iter().flatten() {
        let status_ips = ips_in(status);
        // A sandbox without addresses contradicts nothing.
        let fits_sandbox = sandbox.ips.is_empty() || status_ips.iter().all(|ip| sandbox.ips.contains(ip));
        if !status_ips.is_empty() && fits_sandbox {
            return Some(status_ips);
        }
    }

    // No status has usable IPs, so choose among those of the sandbox.
    if sandbox.ips.is_empty() {
        return None;
    }
    Some(one_per_family(&sandbox.ips, host_ips.first()))
}

/// The addresses of a pod on the node's network: those of the node.
fn host_network_ips(context: &Context<'_>, host_ips: &[IpAddr]) -> Option<Vec<IpAddr>> {
    // What was shown does not count, because the node can boot with another address.
    let mut ips = context.inputs.base.map(ips_in).unwrap_or_default();
    if ips.is_empty() {
        ips.push(*host_ips.first()?);
    }
    // On a dual-stack node, the pod also gets the address of the other family.
    if let [first] = ips.as_slice()
        && let Some(second) = host_ips.get(1)
        && first.is_ipv4() != second.is_ipv4()
    {
        ips.push(*second);
    }
    Some(ips)
}

/// The node's addresses: those that the kubelet reported, or else those that this server knows.
fn host_ips(context: &Context<'_>) -> Vec<IpAddr> {
    let reported = context.inputs.base.into_iter().flat_map(|base| &base.host_i_ps);
    let reported: Vec<IpAddr> = reported.filter_map(|host| host.ip().parse().ok()).collect();
    if reported.is_empty() { context.inputs.node_addresses.to_vec() } else { reported }
}

/// The addresses in the status that was shown last, or else in the kubelet's.
fn last_ips(context: &Context<'_>) -> Vec<IpAddr> {
    let statuses = [context.inputs.previous, context.inputs.base].into_iter().flatten();
    statuses.map(ips_in).find(|ips| !ips.is_empty()).unwrap_or_default()
}

fn ips_in(status: &v1::PodStatus) -> Vec<IpAddr> {
    status.pod_i_ps.iter().filter_map(|pod| pod.ip().parse().ok()).collect()
}

/// The first address of each family. The family of the node's first address comes first, or IPv4 if that is
/// unknown.
fn one_per_family(ips: &[IpAddr], node: Option<&IpAddr>) -> Vec<IpAddr> {
    let is_v4_first = node.is_none_or(|ip| ip.is_ipv4());
    let first_of = |is_v4: bool| ips.iter().copied().find(|ip| ip.is_ipv4() == is_v4);
    [first_of(is_v4_first), first_of(!is_v4_first)].into_iter().flatten().collect()
}

/// Whether a status shows exactly these addresses.
pub(super) fn shows(status: &v1::PodStatus, ips: &[IpAddr]) -> bool {
    let shown = status.pod_i_ps.iter().map(|pod| pod.ip().parse().ok());
    shown.eq(ips.iter().map(|ip| Some(*ip)))
}

/// Writes the addresses into a status.
pub(super) fn set(status: &mut v1::PodStatus, context: &Context<'_>, ips: Option<Vec<IpAddr>>) {
    let ips = ips.unwrap_or_else(|| last_ips(context));
    status.pod_ip = Some(ips.first().map(IpAddr::to_string).unwrap_or_default());
    status.pod_i_ps = ips.iter().map(|ip| v1::PodIp { ip: Some(ip.to_string()) }).collect();
    let node = context.inputs.node_addresses;
    if status.host_i_ps.is_empty() && !node.is_empty() {
        status.host_ip = node.first().map(IpAddr::to_string);
        status.host_i_ps = node.iter().map(|ip| v1::HostIp { ip: Some(ip.to_string()) }).collect();
    }
}
