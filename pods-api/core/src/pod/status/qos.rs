//! Computes a pod's QoS class from its spec.

use pods_api_wire::Quantity;

use super::facts::{PodFacts, Role};
use super::v1;

const GUARANTEED: &str = "Guaranteed";
const BURSTABLE: &str = "Burstable";
const BEST_EFFORT: &str = "BestEffort";

/// Returns the class of the pod's own resources, if these name CPU or memory. Otherwise, returns the class
/// that all containers except ephemeral ones have, or `Burstable` if they differ.
pub(super) fn class(facts: &PodFacts<'_>) -> &'static str {
    if let Some(resources) = facts.spec.resources.as_ref().filter(|resources| names_cpu_or_memory(resources))
    {
        return class_of(Some(resources));
    }
    let mut classes = facts
        .containers
        .iter()
        .filter(|container| container.role != Role::Ephemeral)
        .map(|container| class_of(container.resources));
    let first = classes.next().unwrap_or(BEST_EFFORT);
    if classes.all(|class| class == first) { first } else { BURSTABLE }
}

fn names_cpu_or_memory(resources: &v1::ResourceRequirements) -> bool {
    ["cpu", "memory"]
        .iter()
        .any(|name| resources.requests.contains_key(*name) || resources.limits.contains_key(*name))
}

/// Returns the class of the resources of one container or of a pod. The default of a request is the limit.
fn class_of(resources: Option<&v1::ResourceRequirements>) -> &'static str {
    let pairs = ["cpu", "memory"].map(|name| {
        let quantity = |list: &super::ResourceList| list.get(name).and_then(positive);
        let limit = resources.and_then(|resources| quantity(&resources.limits));
        let request = resources.and_then(|resources| quantity(&resources.requests)).or_else(|| limit.clone());
        (request, limit)
    });
    if pairs.iter().all(|(request, limit)| request.is_none() && limit.is_none()) {
        BEST_EFFORT
    } else if pairs.iter().all(|(request, limit)| limit.is_some() && request == limit) {
        GUARANTEED
    } else {
        BURSTABLE
    }
}

/// Parses a quantity. `None` if it is invalid or not positive: zero counts as not set.
fn positive(quantity: &super::ApiQuantity) -> Option<Quantity> {
    Quantity::parse(quantity.string()).ok().filter(|value| !value.is_zero() && !value.is_negative())
}

#[cfg(test)]
mod tests {
    use super::super::testing::{self, PodBuilder};
    use super::*;

    fn class_for(build: impl FnOnce(PodBuilder) -> PodBuilder) -> &'static str {
        let pod = build(testing::pod()).build();
        class(&PodFacts::new(&pod))
    }

    #[test]
    fn class_follows_requests_and_limits() {
        type Row = (&'static str, &'static [(&'static str, &'static str)], &'static str);
        let cases: &[Row] = &[
            ("no resources", &[], BEST_EFFORT),
            ("limits alone are requests too", &[("l.cpu", "1"), ("l.memory", "1Gi")], GUARANTEED),
            (
                "equal",
                &[("l.cpu", "1"), ("l.memory", "1Gi"), ("r.cpu", "1000m"), ("r.memory", "1024Mi")],
                GUARANTEED,
            ),
            ("request below limit", &[("l.cpu", "1"), ("l.memory", "1Gi"), ("r.cpu", "500m")], BURSTABLE),
            ("cpu alone", &[("l.cpu", "1"), ("r.cpu", "1")], BURSTABLE),
            ("request alone", &[("r.memory", "64Mi")], BURSTABLE),
            ("zero counts as not set", &[("r.cpu", "0"), ("l.memory", "0")], BEST_EFFORT),
            (
                "other resources do not count",
                &[("l.nvidia.com/gpu", "1"), ("r.ephemeral-storage", "1Gi")],
                BEST_EFFORT,
            ),
        ];
        for (what, resources, expected) in cases {
            assert_eq!(class_for(|pod| pod.regular("a").resources(resources)), *expected, "{what}");
        }
    }

    #[test]
    fn pod_with_different_containers_is_burstable() {
        let full = [("l.cpu", "1"), ("l.memory", "1Gi")];
        assert_eq!(
            class_for(|pod| pod.regular("a").resources(&full).regular("b").resources(&full)),
            GUARANTEED
        );
        assert_eq!(class_for(|pod| pod.regular("a").resources(&full).regular("b")), BURSTABLE);
        // Init containers count, ephemeral ones do not.
        assert_eq!(class_for(|pod| pod.init("i").regular("a").resources(&full)), BURSTABLE);
        assert_eq!(class_for(|pod| pod.regular("a").resources(&full).ephemeral("debug")), GUARANTEED);
    }

    #[test]
    fn pod_level_resources_replace_those_of_containers() {
        let mut pod = testing::pod().regular("a").build();
        let resources = testing::requirements(&[("l.cpu", "1"), ("l.memory", "1Gi")]);
        pod.spec.as_mut().unwrap().resources = Some(resources);
        assert_eq!(class(&PodFacts::new(&pod)), GUARANTEED);
    }
}
