//! `allocatedResources` and `resources` of a container status.
//!
//! A resize can restart a container. The kubelet's last report then has the size of the old container, and
//! the spec has what the user wants, which the kubelet may not have granted. The runtime knows only some
//! values: it has no memory request, for example. So both fields come whole from a report or from the spec,
//! and the runtime's values decide from which.
//!
//! The kubelet rounds when it converts a size for the runtime: `0.1Gi` becomes 107,374,183 bytes. So a size
//! is converted in the same way before it is compared. For a running container, the kubelet reports the
//! runtime's values, and so does this module.

use pods_api_proto::runtime::v1::LinuxContainerResources;
use pods_api_wire::Quantity;

use super::entry;
use super::facts::{Role, SpecContainer};
use super::view::Container;
use super::{ApiQuantity, Context, ResourceList, conditions, v1};

/// The smallest CPU limit that a cgroup can express, in thousandths of a CPU.
const MIN_CPU_LIMIT_MILLI: i128 = 10;
/// The smallest number of CPU shares of a cgroup. They stand for about the same number of thousandths of a
/// CPU.
const MIN_CPU_SHARES: i128 = 2;
const MAX_CPU_SHARES: i128 = 262_144;
const SHARES_PER_CPU: i128 = 1024;
/// The smallest CPU quota of a cgroup, in microseconds.
const MIN_CPU_QUOTA: i128 = 1000;

/// The resources of a container, as one source has them.
#[derive(Debug, Default, Clone)]
pub(super) struct ContainerSize {
    /// `allocatedResources`.
    pub(super) allocated: ResourceList,
    pub(super) resources: Option<v1::ResourceRequirements>,
}

impl ContainerSize {
    /// `None` if the entry has neither field.
    fn of_entry(entry: &v1::ContainerStatus) -> Option<Self> {
        if entry.resources.is_none() && entry.allocated_resources.is_empty() {
            return None;
        }
        Some(Self { allocated: entry.allocated_resources.clone(), resources: entry.resources.clone() })
    }

    fn of_spec(container: &SpecContainer<'_>) -> Self {
        let allocated = match container.resources {
            Some(resources) if container.role != Role::Ephemeral => resources.requests.clone(),
            _ => ResourceList::new(),
        };
        Self { allocated, resources: container.resources.cloned() }
    }

    /// Whether the runtime has no value that contradicts this size. `of_pod` is `spec.resources` of the pod.
    fn fits(&self, container: &Container, of_pod: Option<&v1::ResourceRequirements>) -> bool {
        let Some((resources, actual)) = self.resources.as_ref().zip(container.resources.as_ref()) else {
            return true;
        };
        // A container without a limit gets that of its pod, and one without a CPU request gets its limit.
        let limit = |name| {
            let own = quantity(&resources.limits, name).filter(|limit| !limit.is_zero());
            own.or_else(|| quantity(&of_pod?.limits, name))
        };
        let milli =
            |amount: Option<Quantity>| i128::from(amount.and_then(|it| it.thousandths()).unwrap_or(0));
        let request = quantity(&resources.requests, "cpu").or_else(|| limit("cpu"));

        let bytes = limit("memory").and_then(|limit| limit.whole_units());
        let quota = (milli(limit("cpu")) * i128::from(actual.cpu_period) / 1000).max(MIN_CPU_QUOTA);
        let shares = (milli(request) * SHARES_PER_CPU / 1000).clamp(MIN_CPU_SHARES, MAX_CPU_SHARES);

        // The runtime has 0 or -1 for a value that is not set.
        let memory_fits = actual.memory_limit_in_bytes <= 0 || Some(actual.memory_limit_in_bytes) == bytes;
        let quota_fits =
            actual.cpu_quota <= 0 || actual.cpu_period <= 0 || i128::from(actual.cpu_quota) == quota;
        let shares_fit = actual.cpu_shares <= 0 || i128::from(actual.cpu_shares) == shares;

        // The kubelet reports none of the runtime's values in a list that the spec lacks.
        let limits_fit = resources.limits.is_empty() || (memory_fits && quota_fits);
        let requests_fit = resources.requests.is_empty() || shares_fit;
        limits_fit && requests_fit
    }

    /// The size as the kubelet reports it for `container`: with the runtime's values while it runs.
    fn reported_for(mut self, container: &Container, is_running: bool) -> Self {
        if is_running {
            self.resources = self.resources.map(|resources| with_actual_values(&resources, container));
        }
        self
    }

    /// Whether the kubelet has granted the requests of `wanted`, and has not applied them yet.
    fn is_changing_to(&self, wanted: &Self) -> bool {
        let is_applied = self.resources.as_ref().is_none_or(|resources| resources.requests == self.allocated);
        self.allocated == wanted.allocated && !is_applied
    }
}

/// Returns the size, that is `resources` and `allocatedResources`, for the status of `newest`, which is the
/// runtime's newest container for `spec`.
///
/// The runtime knows only some of the values. So the size is taken whole from a status or from the spec, and
/// the runtime's values decide from which. The result is empty while no size is known.
pub(super) fn size(
    context: &Context<'_>,
    spec: &SpecContainer<'_>,
    newest: &Container,
    is_running: bool,
) -> ContainerSize {
    let spec_size = ContainerSize::of_spec(spec);
    if !context.follows_kubelet() {
        // No report will come, so do what a kubelet does.
        return spec_size.reported_for(newest, is_running);
    }

    let reported = entry::find(context.inputs.base, spec.name);
    let last_served = entry::find(context.inputs.previous, spec.name);
    let size_of_newest_in = |entry: Option<&v1::ContainerStatus>| {
        entry.filter(|entry| entry::is_about(entry, newest)).and_then(ContainerSize::of_entry)
    };

    // If the kubelet has reported a size for this very container, it counts even if the runtime's values
    // differ. Those can be older, because the runtime's lists do not show a resize.
    if let Some(size) = size_of_newest_in(reported) {
        return size;
    }

    // Otherwise, the container has the size of the one before, or that of the spec. Take the first candidate
    // that the runtime's values do not contradict.
    let candidates = candidate_sizes(context, spec, spec_size, reported);
    let of_pod = context.facts.spec.resources.as_ref();
    if let Some(size) = candidates.into_iter().find(|size| size.fits(newest, of_pod)) {
        return size.reported_for(newest, is_running);
    }

    // If none fits, the container keeps the size that clients got for it, or else that of the last report.
    let last_size = || context.entries_of(spec.name).find_map(ContainerSize::of_entry);
    size_of_newest_in(last_served).or_else(last_size).unwrap_or_default()
}

/// The sizes that a new container can have, the likeliest first: those that were reported and shown for its
/// name, and `wanted`, which is that of the spec.
fn candidate_sizes(
    context: &Context<'_>,
    spec: &SpecContainer<'_>,
    wanted: ContainerSize,
    reported: Option<&v1::ContainerStatus>,
) -> Vec<ContainerSize> {
    let mut sizes: Vec<_> = context.entries_of(spec.name).filter_map(ContainerSize::of_entry).collect();
    match sizes.first() {
        Some(last) if last.is_changing_to(&wanted) => sizes.insert(0, wanted),
        Some(_) => sizes.push(wanted),
        None if may_predict_size(context, reported) => sizes.push(wanted),
        None => {}
    }
    sizes
}

/// Whether the spec counts although the kubelet has reported no size for this container name.
fn may_predict_size(context: &Context<'_>, reported: Option<&v1::ContainerStatus>) -> bool {
    let kubelet_has_no_sizes = reported.is_some_and(|entry| !entry.container_id().is_empty());
    let pending = context.inputs.base.and_then(|base| conditions::find(&base.conditions, "PodResizePending"));
    context.may_predict_settings() && !kubelet_has_no_sizes && pending.is_none()
}

/// Returns `resources` with the runtime's values where they differ.
fn with_actual_values(
    resources: &v1::ResourceRequirements,
    container: &Container,
) -> v1::ResourceRequirements {
    let mut changed = resources.clone();
    if let Some(actual) = &container.resources {
        replace(&mut changed.limits, "cpu", cpu_limit(actual, resources));
        replace(&mut changed.limits, "memory", memory_limit(actual));
        replace(&mut changed.requests, "cpu", cpu_request(actual, resources));
    }
    changed
}

/// Replaces one value, unless the list is empty. An equal value keeps the list's notation.
fn replace(list: &mut ResourceList, name: &str, actual: Option<Quantity>) {
    let Some(actual) = actual else { return };
    if list.is_empty() || quantity(list, name).is_some_and(|listed| listed == actual) {
        return;
    }
    list.insert(name.to_owned(), ApiQuantity { string: Some(actual.to_string()) });
}

/// `None` if the runtime has no value, or only approximates one that is too small for a cgroup.
fn cpu_limit(actual: &LinuxContainerResources, spec: &v1::ResourceRequirements) -> Option<Quantity> {
    if actual.cpu_quota <= 0 || actual.cpu_period <= 0 {
        return None;
    }
    let milli = i128::from(actual.cpu_quota) * 1000 / i128::from(actual.cpu_period);
    if milli <= MIN_CPU_LIMIT_MILLI && is_at_most(&spec.limits, MIN_CPU_LIMIT_MILLI) {
        return None;
    }
    Quantity::parse(&format!("{milli}m")).ok()
}

fn memory_limit(actual: &LinuxContainerResources) -> Option<Quantity> {
    // Memory is written with a binary suffix.
    let text = match actual.memory_limit_in_bytes {
        ..=0 => return None,
        bytes if bytes % 1024 == 0 => format!("{}Ki", bytes / 1024),
        bytes => bytes.to_string(),
    };
    Quantity::parse(&text).ok()
}

/// `None` in the same cases as for [`cpu_limit`].
fn cpu_request(actual: &LinuxContainerResources, spec: &v1::ResourceRequirements) -> Option<Quantity> {
    if actual.cpu_shares <= 0 {
        return None;
    }
    let shares = i128::from(actual.cpu_shares);
    if shares <= MIN_CPU_SHARES && is_at_most(&spec.requests, MIN_CPU_SHARES) {
        return None;
    }
    // The kubelet rounds down when it converts the request to shares. Rounding up gives the request again.
    Quantity::parse(&format!("{}m", (shares * 1000 + SHARES_PER_CPU - 1) / SHARES_PER_CPU)).ok()
}

fn quantity(list: &ResourceList, name: &str) -> Option<Quantity> {
    Quantity::parse(list.get(name)?.string()).ok()
}

fn is_at_most(list: &ResourceList, milli: i128) -> bool {
    let bound = Quantity::parse(&format!("{milli}m")).ok();
    quantity(list, "cpu").is_none_or(|value| bound.is_some_and(|bound| value <= bound))
}
