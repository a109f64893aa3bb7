//! The resources of a pod as a whole: `resources` and `allocatedResources` of its status.
//!
//! The kubelet reports them from Kubernetes 1.36 on. This module computes them only for a pod without a
//! status from the kubelet.

use std::collections::BTreeMap;

use pods_api_wire::Quantity;

use super::facts::{PodFacts, Role, SpecContainer};
use super::{ApiQuantity, ResourceList, v1};

type Amounts = BTreeMap<String, Quantity>;

/// Returns the limits and requests of the pod as a whole.
///
/// For each resource, that is the greatest amount that the containers need at the same time. If
/// `spec.resources` of the pod has an amount for the resource, that one counts instead.
pub(super) fn pod_resources(facts: &PodFacts<'_>) -> v1::ResourceRequirements {
    // `list` selects either the limits or the requests.
    let total_of = |list: fn(&v1::ResourceRequirements) -> &ResourceList| {
        let mut total = needed(facts, list);
        if let Some(pod_level) = &facts.spec.resources {
            total.extend(amounts(list(pod_level)));
        }
        total
            .into_iter()
            .map(|(name, amount)| (name, ApiQuantity { string: Some(amount.to_string()) }))
            .collect()
    };
    v1::ResourceRequirements {
        limits: total_of(|resources| &resources.limits),
        requests: total_of(|resources| &resources.requests),
        ..Default::default()
    }
}

/// Returns, for each resource, the greatest amount that the containers need at the same time. `list` selects
/// either the limits or the requests of a container.
fn needed(facts: &PodFacts<'_>, list: fn(&v1::ResourceRequirements) -> &ResourceList) -> Amounts {
    let amounts_of = |container: &SpecContainer<'_>| match container.resources {
        Some(resources) => amounts(list(resources)).collect(),
        None => Amounts::new(),
    };

    // Init containers run one at a time, each together with the sidecars that precede it in the spec.
    let mut peak = Amounts::new();
    let mut sidecars = Amounts::new();
    for container in &facts.containers {
        match container.role {
            Role::Init => merge(&mut peak, sum(&sidecars, amounts_of(container)), Quantity::max),
            Role::Sidecar => sidecars = sum(&sidecars, amounts_of(container)),
            Role::Regular | Role::Ephemeral => {}
        }
    }

    // Afterwards, the regular containers run together with all sidecars.
    let mut after_init = sidecars;
    for container in facts.with_role(Role::Regular) {
        after_init = sum(&after_init, amounts_of(container));
    }
    merge(&mut peak, after_init, Quantity::max);
    peak
}

/// Parses the amounts. Skips invalid ones, which the source has rejected already.
fn amounts(list: &ResourceList) -> impl Iterator<Item = (String, Quantity)> {
    list.iter().filter_map(|(name, amount)| Some((name.clone(), Quantity::parse(amount.string()).ok()?)))
}

fn sum(total: &Amounts, more: Amounts) -> Amounts {
    let mut total = total.clone();
    merge(&mut total, more, |a, b| a.plus(&b));
    total
}

fn merge(total: &mut Amounts, more: Amounts, combine: impl Fn(Quantity, Quantity) -> Quantity) {
    for (name, amount) in more {
        let amount = match total.remove(&name) {
            Some(before) => combine(before, amount),
            None => amount,
        };
        total.insert(name, amount);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container(name: &str, requests: &[(&str, &str)], limits: &[(&str, &str)]) -> v1::Container {
        let list = |amounts: &[(&str, &str)]| {
            let amount = |text: &str| ApiQuantity { string: Some(text.to_owned()) };
            amounts.iter().map(|(name, text)| ((*name).to_owned(), amount(text))).collect()
        };
        let resources =
            v1::ResourceRequirements { requests: list(requests), limits: list(limits), ..Default::default() };
        v1::Container { name: Some(name.to_owned()), resources: Some(resources), ..Default::default() }
    }

    fn texts(list: &ResourceList) -> Vec<String> {
        list.iter().map(|(name, amount)| format!("{name}={}", amount.string())).collect()
    }

    #[test]
    fn pod_needs_the_maximum_of_its_init_and_regular_containers() {
        // A kubelet 1.37.2 reports these amounts for this pod.
        let sidecar = container("side", &[("cpu", "10m"), ("memory", "1Mi")], &[]);
        let spec = v1::PodSpec {
            init_containers: vec![
                container("i", &[("cpu", "500m"), ("memory", "32Mi")], &[("memory", "32Mi")]),
                v1::Container { restart_policy: Some("Always".to_owned()), ..sidecar },
            ],
            containers: vec![
                container("a", &[("cpu", "100m"), ("memory", "10Mi")], &[("cpu", "1"), ("memory", "64Mi")]),
                container("b", &[("cpu", "250m")], &[]),
            ],
            ..Default::default()
        };
        let mut pod = v1::Pod { spec: Some(spec), ..Default::default() };
        let resources = pod_resources(&PodFacts::new(&pod));
        assert_eq!(texts(&resources.requests), ["cpu=500m", "memory=32Mi"]);
        assert_eq!(texts(&resources.limits), ["cpu=1", "memory=64Mi"]);

        pod.spec.as_mut().unwrap().init_containers.remove(0);
        let resources = pod_resources(&PodFacts::new(&pod));
        assert_eq!(texts(&resources.requests), ["cpu=360m", "memory=11Mi"]);
    }
}
