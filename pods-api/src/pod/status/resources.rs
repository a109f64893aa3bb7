//! `allocatedResources` and `resources` of a container status.

use pods_api_proto::runtime::v1::LinuxContainerResources;

use super::entry;
use super::facts::{Role, SpecContainer};
use super::view::Container;
use super::{ApiQuantity, Context, ResourceList, conditions, v1};
use crate::wire::Quantity;

/// The smallest CPU limit that a cgroup can express, in thousandths of a CPU.
const MIN_CPU_LIMIT_MILLI: i128 = 10;
/// The smallest number of CPU shares of a cgroup. They stand for about the same number of thousandths of a CPU.
const MIN_CPU_SHARES: i128 = 2;
const SHARES_PER_CPU: i128 = 1024;

/// The resources that the kubelet has granted to a container.
#[derive(Debug, Default)]
pub(super) struct Granted<'a> {
    /// `allocatedResources`.
    pub(super) allocated: ResourceList,
    pub(super) resources: Option<&'a v1::ResourceRequirements>,
}

/// Finds what the kubelet has granted. After a resize, the spec has only what the user wants. So the spec counts only until
/// the kubelet has reported the container.
pub(super) fn granted<'a>(context: &Context<'a>, container: &SpecContainer<'a>) -> Granted<'a> {
    let mut entries = context.entries_of(container.name).filter(|_| context.follows_kubelet());
    if let Some(entry) =
        entries.find(|entry| entry.resources.is_some() || !entry.allocated_resources.is_empty())
    {
        return Granted { allocated: entry.allocated_resources.clone(), resources: entry.resources.as_ref() };
    }
    let base = context.inputs.base;
    let is_reported = entry::find(base, container.name).is_some_and(|entry| !entry.container_id().is_empty());
    let is_resized =
        base.is_some_and(|base| conditions::find(&base.conditions, "PodResizePending").is_some());
    if is_reported || is_resized || !context.may_predict_settings() {
        return Granted::default();
    }
    let requests =
        container.resources.filter(|_| container.role != Role::Ephemeral).map(|it| it.requests.clone());
    Granted { allocated: requests.unwrap_or_default(), resources: container.resources }
}

/// `resources`: the granted ones. For a running container, the runtime's values replace them where they differ.
pub(super) fn effective(
    granted: &Granted<'_>,
    newest: &Container,
    is_running: bool,
    last: Option<&v1::ContainerStatus>,
) -> Option<v1::ResourceRequirements> {
    let spec = granted.resources?;
    let mut resources = spec.clone();
    if !is_running {
        return Some(resources);
    }
    // If the runtime reports no value, the one that was shown for this container stays.
    let shown = last
        .filter(|last| entry::is_running(last) && entry::is_about(last, newest))
        .and_then(|last| last.resources.as_ref());
    let actual = newest.resources.clone().unwrap_or_default();
    let (shown_limits, shown_requests) = (shown.map(|it| &it.limits), shown.map(|it| &it.requests));
    replace(&mut resources.limits, "cpu", cpu_limit(&actual, spec), shown_limits);
    replace(&mut resources.limits, "memory", memory_limit(&actual), shown_limits);
    replace(&mut resources.requests, "cpu", cpu_request(&actual, spec), shown_requests);
    Some(resources)
}

/// A value that the runtime reports.
enum ActualValue {
    Known(Quantity),
    /// The spec's value is too small for a cgroup, so the runtime's value is only an approximation of it.
    AsInSpec,
    Unknown,
}

/// Replaces one value of the spec, unless the list is empty. A value equal to the spec's keeps the spec's notation.
fn replace(list: &mut ResourceList, name: &str, actual: ActualValue, shown: Option<&ResourceList>) {
    if list.is_empty() {
        return;
    }
    let value = match actual {
        ActualValue::AsInSpec => return,
        ActualValue::Unknown => match shown.and_then(|shown| shown.get(name)) {
            Some(shown) => shown.clone(),
            None => return,
        },
        ActualValue::Known(value) if quantity(list, name).is_some_and(|spec| spec == value) => return,
        ActualValue::Known(value) => ApiQuantity { string: Some(value.to_string()) },
    };
    list.insert(name.to_owned(), value);
}

fn cpu_limit(actual: &LinuxContainerResources, spec: &v1::ResourceRequirements) -> ActualValue {
    if actual.cpu_quota <= 0 || actual.cpu_period <= 0 {
        return ActualValue::Unknown;
    }
    let milli = i128::from(actual.cpu_quota) * 1000 / i128::from(actual.cpu_period);
    if milli <= MIN_CPU_LIMIT_MILLI && is_at_most(&spec.limits, MIN_CPU_LIMIT_MILLI) {
        return ActualValue::AsInSpec;
    }
    known(&format!("{milli}m"))
}

fn memory_limit(actual: &LinuxContainerResources) -> ActualValue {
    if actual.memory_limit_in_bytes <= 0 {
        return ActualValue::Unknown;
    }
    // Memory is written with a binary suffix.
    match actual.memory_limit_in_bytes {
        bytes if bytes % 1024 == 0 => known(&format!("{}Ki", bytes / 1024)),
        bytes => known(&bytes.to_string()),
    }
}

fn cpu_request(actual: &LinuxContainerResources, spec: &v1::ResourceRequirements) -> ActualValue {
    if actual.cpu_shares <= 0 {
        return ActualValue::Unknown;
    }
    let shares = i128::from(actual.cpu_shares);
    if shares <= MIN_CPU_SHARES && is_at_most(&spec.requests, MIN_CPU_SHARES) {
        return ActualValue::AsInSpec;
    }
    // The kubelet rounds down when it converts the request to shares. Rounding up gives the request again.
    known(&format!("{}m", (shares * 1000 + SHARES_PER_CPU - 1) / SHARES_PER_CPU))
}

fn known(quantity: &str) -> ActualValue {
    Quantity::parse(quantity).map_or(ActualValue::Unknown, ActualValue::Known)
}

fn quantity(list: &ResourceList, name: &str) -> Option<Quantity> {
    Quantity::parse(list.get(name)?.string()).ok()
}

fn is_at_most(list: &ResourceList, milli: i128) -> bool {
    let bound = Quantity::parse(&format!("{milli}m")).ok();
    quantity(list, "cpu").is_none_or(|value| bound.is_some_and(|bound| value <= bound))
}
