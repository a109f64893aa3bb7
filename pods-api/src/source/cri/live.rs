//! Derives a pod's status from the runtime's view, whenever the store asks for it.
//!
//! Decodes the pod and the statuses, applies the status rules, and encodes the result. Runs on the store's thread,
//! which shares only the report and the hint queue with the `runtime` thread.

use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use pods_api_proto::k8s::io::api::core::v1;
use prost::Message as _;

use super::hints::RuntimeHints;
use super::report::RuntimeStatus;
use crate::pod::status::{RuntimePod, StatusInputs, derive, divergence, needs_list, runs_unknown_container};
use crate::pod::{
    ContainerId, ContainerRef, KubeletIdentity, LiveInputs, LiveStatus, ReportedStatus, RuntimeHint,
    status_of,
};
use crate::wire::with_future_fields;

/// What all pods of one connection to the runtime share.
#[derive(Debug, Clone)]
pub(super) struct LiveContext {
    /// The scheme of `containerID`.
    pub(super) runtime_name: String,
    pub(super) status: Arc<RuntimeStatus>,
    pub(super) hints: RuntimeHints,
}

impl LiveContext {
    /// Wraps the view of a pod for the store. `None` is a pod of which every read has failed.
    pub(super) fn wrap(self: &Arc<Self>, pod: Option<RuntimePod>) -> Arc<dyn LiveStatus> {
        match pod {
            Some(pod) => Arc::new(LivePod::new(pod, self.clone())),
            None => Arc::new(UnreadPod),
        }
    }
}

/// The runtime's view of a pod, from which the store gets the pod's status.
#[derive(Debug)]
struct LivePod {
    runtime: RuntimePod,
    context: Arc<LiveContext>,
}

impl LivePod {
    fn new(runtime: RuntimePod, context: Arc<LiveContext>) -> Self {
        Self { runtime, context }
    }
}

impl LiveStatus for LivePod {
    fn status(&self, inputs: &LiveInputs<'_>) -> Option<Bytes> {
        // A status without the kubelet's part would be wrong, so the pod then keeps the status of its source.
        let decoded = v1::Pod::decode(inputs.pod).and_then(|pod| {
            let base = inputs.base.and_then(|base| status_of(&base.pod));
            Ok((pod, base.map(v1::PodStatus::decode).transpose()?))
        });
        let (pod, base) = self.context.status.undecodable_pods.check(inputs.pod, decoded).ok()?;
        let previous = inputs.previous.and_then(|pod| v1::PodStatus::decode(status_of(pod)?).ok());
        let base_bytes = inputs.base.and_then(|base| status_of(&base.pod)).unwrap_or_default();
        let received = inputs.base.map(|base| base.received);
        let inputs = StatusInputs {
            pod: &pod,
            base: base.as_ref(),
            origin: inputs.origin,
            is_base_newer: received > Some(self.runtime.listed_at()),
            previous: previous.as_ref(),
            runtime: &self.runtime,
            runtime_name: &self.context.runtime_name,
            node_addresses: inputs.node_addresses,
            now: inputs.now.unix_seconds,
        };
        let status = derive(&inputs);
        if needs_list(&inputs, &status) {
            // The kubelet may know a new container, or one that the runtime has removed. A new read shows which.
            let uid = pod.metadata.as_ref().map_or("", |metadata| metadata.uid());
            self.context.hints.send(RuntimeHint::UnknownContainer(uid.into()));
        }
        // Compares only a status that has just arrived: the runtime's view is usually newer than the kubelet's status.
        if received > Some(self.runtime.requested_at())
            && let Some(fields) = divergence(&inputs)
        {
            self.context.status.update(|report| {
                report.counts.comparisons += 1;
                for (name, differs) in fields {
                    *report.differences.entry(name).or_default() += u64::from(differs);
                }
            });
        }
        if base.as_ref() == Some(&status) {
            return Some(Bytes::copy_from_slice(base_bytes));
        }
        let encoded = status.encode_to_vec();
        let is_all_known = base.is_none_or(|base| base.encoded_len() == base_bytes.len());
        Some(if is_all_known { encoded } else { with_future_fields(&encoded, base_bytes) }.into())
    }

    fn is_running(&self) -> bool {
        self.runtime.is_running()
    }

    fn has_missed_start(&self, reported: &ReportedStatus) -> bool {
        reported.received > self.runtime.listed_at()
            && status_of(&reported.pod)
                .and_then(|status| v1::PodStatus::decode(status).ok())
                .is_some_and(|status| runs_unknown_container(&status, &self.runtime))
    }

    fn containers(&self) -> Vec<ContainerRef> {
        let sandboxes = self.runtime.sandboxes().iter();
        let sandboxes = sandboxes.map(|it| ContainerRef { id: it.id.as_str().into(), name: None });
        let containers = self.runtime.containers().iter();
        let containers = containers.map(|it| ContainerRef { id: it.id.clone(), name: Some(it.name.clone()) });
        sandboxes.chain(containers).collect()
    }

    fn last_exits(&self) -> Vec<(&ContainerId, SystemTime)> {
        self.runtime.last_exits()
    }

    fn kubelet_identity(&self) -> Option<&KubeletIdentity> {
        self.runtime.sandboxes().first()?.kubelet_identity.as_deref()
    }
}

/// A pod that the runtime has, but of which every read has failed. It keeps the status from its source, and counts as
/// running, so that it is not removed.
#[derive(Debug)]
struct UnreadPod;

impl LiveStatus for UnreadPod {
    fn status(&self, _: &LiveInputs<'_>) -> Option<Bytes> {
        None
    }

    fn is_running(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;
    use crate::pod::status::testing::{RuntimeView, pod, status, view};
    use crate::pod::{BaseOrigin, Now, ReportedStatus};

    fn live(view: RuntimeView) -> LivePod {
        let status = Arc::<RuntimeStatus>::default();
        let hints = RuntimeHints::new(status.clone()).0;
        let context = LiveContext { runtime_name: "containerd".to_owned(), status, hints };
        LivePod::new(view.build(), Arc::new(context))
    }

    fn derive_status(live: &LivePod, base: Option<(&v1::PodStatus, &[u8], Instant)>) -> Vec<u8> {
        let pod = pod().regular("a").build();
        let base = base.map(|(status, unknown, received)| {
            let mut status = status.encode_to_vec();
            status.extend_from_slice(unknown);
            let mut pod = pod.encode_to_vec();
            crate::wire::varint::put_length_field(&mut pod, crate::wire::number::POD_STATUS, &status);
            ReportedStatus { pod: pod.into(), received }
        });
        let pod = pod.encode_to_vec();
        live.status(&LiveInputs { base: base.as_ref(), ..inputs(&pod) }).unwrap().to_vec()
    }

    fn inputs(pod: &[u8]) -> LiveInputs<'_> {
        LiveInputs {
            pod,
            base: None,
            last_base: None,
            origin: BaseOrigin::LastKnown,
            previous: None,
            node_addresses: &[],
            now: Now { instant: Instant::now(), unix_seconds: 1 },
        }
    }

    fn running() -> RuntimeView {
        view().ready("s").running("a", "a0")
    }

    #[test]
    fn unknown_fields_of_the_kubelets_status_survive() {
        let unknown = [0xfa, 0x3e, 0x01, b'x'];
        let base = status("Running").running("a", "a0").ready().pod_ips(&["10.0.0.1"]).build();
        let received = Instant::now();
        let kept = derive_status(&live(running()), Some((&base, &unknown, received)));
        assert_eq!(kept, [&base.encode_to_vec()[..], &unknown].concat(), "the kubelet's own bytes");
        let ended = view().ready("s").exited("a", "a0", 1);
        let changed = derive_status(&live(ended), Some((&base, &unknown, received)));
        assert!(changed.ends_with(&unknown));
        assert!(!v1::PodStatus::decode(&*changed).unwrap().container_statuses[0].ready());
    }

    #[test]
    fn divergence_is_counted_if_the_kubelets_status_is_newer_than_the_read() {
        let base = status("Pending").running("a", "a0").ready().pod_ips(&["10.0.0.1"]).build();
        let live = live(running());
        let phases = || live.context.status.report().differences.get("phase").copied();
        let before = live.runtime.requested_at().checked_sub(Duration::from_secs(1)).unwrap();
        derive_status(&live, Some((&base, &[], before)));
        assert_eq!(phases(), None, "the runtime's view is newer");
        derive_status(&live, Some((&base, &[], live.runtime.requested_at() + Duration::from_secs(1))));
        assert_eq!(phases(), Some(1));
    }

    #[test]
    fn equal_statuses_count_as_a_comparison() {
        let base = status("Running").running("a", "a0").ready().pod_ips(&["10.0.0.1"]).build();
        let live = live(running());
        derive_status(&live, None);
        assert_eq!(
            live.context.status.report().counts.comparisons,
            0,
            "the kubelet has not reported a status"
        );
        derive_status(&live, Some((&base, &[], live.runtime.requested_at() + Duration::from_secs(1))));
        assert_eq!(live.context.status.report().counts.comparisons, 1);
    }

    #[test]
    fn start_is_missed_if_the_kubelet_reports_a_running_container_after_a_read_without_it() {
        let has_missed = |view, status: &v1::PodStatus, is_newer: bool| {
            let live = live(view);
            let pod = v1::Pod { status: Some(status.clone()), ..Default::default() };
            let received = live.runtime.requested_at() + Duration::from_secs(is_newer.into());
            live.has_missed_start(&ReportedStatus { pod: pod.encode_to_vec().into(), received })
        };
        let runs = status("Running").running("a", "a0").build();
        assert!(has_missed(view(), &runs, true));
        assert!(has_missed(view().ready("s"), &runs, true));
        assert!(!has_missed(view(), &runs, false), "the runtime has removed it since");
        assert!(!has_missed(running(), &runs, true));
        assert!(!has_missed(view(), &status("Pending").build(), true));
    }

    #[test]
    fn invalid_pod_has_no_status() {
        let live = live(running());
        assert_eq!(live.status(&inputs(&[0x0a, 0xff])), None);
        let base = ReportedStatus { pod: Bytes::from_static(b"\x1a\x02\x0a\xff"), received: Instant::now() };
        assert_eq!(live.status(&LiveInputs { base: Some(&base), ..inputs(&[]) }), None);
        assert_eq!(live.context.status.undecodable_pods.total(), 2);
    }

    #[test]
    fn readiness_stays_when_the_source_of_the_kubelets_status_drops_the_pod() {
        let pod = pod().regular("a").readiness_probe().startup_probe().build();
        let reported = status("Running").running("a", "a0").ready().build();
        let base = v1::Pod { status: Some(reported), ..pod.clone() };
        let base = ReportedStatus { pod: base.encode_to_vec().into(), received: Instant::now() };
        let ready = |view, base| {
            let pod = pod.encode_to_vec();
            let inputs = LiveInputs { base, ..inputs(&pod) };
            let status = live(view).status(&inputs).unwrap();
            let entry = v1::PodStatus::decode(status).unwrap().container_statuses.remove(0);
            (entry.started(), entry.ready())
        };
        assert_eq!(ready(running(), Some(&base)), (true, true));
        assert_eq!(ready(running(), None), (false, false));
        let replaced = view().ready("s").running("a", "a1");
        assert_eq!(ready(replaced, Some(&base)), (false, false), "a new container does not inherit it");
        assert_eq!(ready(view().ready("s").exited("a", "a0", 0), Some(&base)), (false, false));
    }
}
