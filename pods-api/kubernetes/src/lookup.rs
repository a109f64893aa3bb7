//! Answers `GET /lookup`, which is gRPC's `Lookup` in JSON. Runs on the thread `http`.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, OnceLock};

use axum::body::Body;
use http::Response;
use pods_api_core::pod::{ContainerId, Record};
use pods_api_core::service::{Caller, FoundPod, Lookups, PodReader, Refusal, VisibleFields};
use pods_api_process::lock;
use pods_api_wire::Mask;
use serde::Serialize;

use super::answer::{KubernetesApi, RETRY_SOON, json_response};
use super::form::Form;
use super::format::PodFormat;
use super::lookup_query::LookupQuery;
use super::mirrors::Mirrors;
use super::served_pod::ServedPod;
use super::status::KubernetesStatus;
use super::timeline::PodKey;

/// The number of parsed field masks that are kept. A node has a few agents, each with its own mask.
const KEPT_MASKS: usize = 8;

/// What the lookups of all connections share.
#[derive(Debug, Default)]
pub(super) struct LookupState {
    /// Each publication wakes it, so only the first lookup that needs it creates it.
    waiting: OnceLock<Arc<Lookups>>,
    /// The last masks, the newest first. Agents send the same mask with every lookup, and compiling it takes
    /// longer than the lookup. Only the thread `http` locks it.
    masks: Mutex<VecDeque<KeptMask>>,
}

#[derive(Debug)]
struct KeptMask {
    text: Box<str>,
    /// All that the caller may see.
    allowed: VisibleFields,
    /// The part of it that `text` selects.
    fields: VisibleFields,
}

/// The members of an answer beside the pod. They have the same names in the JSON of `pods-api lookup`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct LookupMembers<'a> {
    container_name: &'a str,
    container_id: &'a str,
    deleted: bool,
    address_released: bool,
}

impl KubernetesApi {
    /// Answers a lookup of an admitted caller. Only agents have `mirrors`.
    pub(super) async fn look_up(
        &self,
        caller: &Caller,
        query: &LookupQuery,
        mirrors: Option<&Arc<Mirrors>>,
    ) -> Result<Response<Body>, KubernetesStatus> {
        let mut wait = query.wait;
        if self.service.awaits_pod(caller) {
            let arrival =
                self.unless_stopping(self.waiting_lookups().wait_for_caller(&self.service, caller, wait));
            wait = Box::pin(arrival).await.map_err(failure)?;
        }

        let reader = self.service.reader(caller)?;
        let fields = self.lookups.fields(reader, &query.fields)?;
        let found = match reader.answer_at_once(&query.key, &fields) {
            Some(answer) => answer,
            // In a box, so that other requests do not need the memory of this future.
            None => {
                Box::pin(self.unless_stopping(self.waiting_lookups().find(reader, &query.key, &fields, wait)))
                    .await
            }
        };
        let found = found.map_err(failure)?;

        let mirror_owner = mirrors.map(|mirrors| mirrors.owner());
        let format = PodFormat { visible: Mask::clone(&fields), mirror_owner, ..PodFormat::new(Form::Pod) };
        let pod = format.object(&self.served(&found.record), true);
        Ok(json_response(answer(&pod, &found).into()))
    }

    fn waiting_lookups(&self) -> &Lookups {
        self.lookups.waiting.get_or_init(|| Lookups::new(&self.service))
    }

    /// Continues a lookup that has to read `/proc` or to wait. If the client closes its connection, hyper
    /// drops this future.
    async fn unless_stopping<T>(
        &self,
        waiting: impl Future<Output = Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        tokio::select! {
            biased;
            outcome = waiting => outcome,
            () = self.notifier.closed() => Err(Refusal::ShuttingDown),
        }
    }

    /// Returns a pod with its resource version and its cached JSON. The timeline has neither for a deleted
    /// pod, nor for the second pod of one name.
    fn served(&self, record: &Arc<Record>) -> Arc<ServedPod> {
        let steps = self.timeline.load();
        match steps.newest().pods.get(&PodKey::of(record)) {
            Some(served) if Arc::ptr_eq(&served.record, record) => served.clone(),
            _ => Arc::new(ServedPod::new(record.clone(), record.revision())),
        }
    }
}

impl LookupState {
    /// Returns the fields of a mask that the caller may see. Compiles them unless they are among the last.
    fn fields(&self, reader: PodReader<'_>, text: &str) -> Result<VisibleFields, KubernetesStatus> {
        let allowed = reader.fields(&Mask::All);
        if text.is_empty() {
            return Ok(allowed);
        }
        let mut masks = lock(&self.masks);
        if let Some(kept) = masks.iter().find(|kept| *kept.text == *text && kept.allowed == allowed) {
            return Ok(kept.fields.clone());
        }

        let mask = Mask::parse(text)
            .map_err(|error| KubernetesStatus::bad_request(format!("fields: invalid field mask: {error}")))?;
        let fields = reader.fields(&mask);
        masks.truncate(KEPT_MASKS - 1);
        masks.push_front(KeptMask { text: text.into(), allowed, fields: fields.clone() });
        Ok(fields)
    }
}

/// The status of a lookup that has failed, with the reason for programs.
fn failure(refusal: Refusal) -> KubernetesStatus {
    match refusal.lookup_reason() {
        Some(reason) => KubernetesStatus::from(refusal).with_cause(reason),
        // The next server can answer.
        None if refusal == Refusal::ShuttingDown => {
            KubernetesStatus::from(refusal).with_retry_after(RETRY_SOON)
        }
        None => refusal.into(),
    }
}

/// Joins the JSON of a pod and the other members to one object.
fn answer(pod: &[u8], found: &FoundPod) -> Vec<u8> {
    let members = LookupMembers {
        container_name: found.container_name.as_deref().unwrap_or_default(),
        container_id: found.container_id.as_ref().map_or("", ContainerId::as_str),
        deleted: found.is_deleted,
        address_released: found.is_address_released,
    };
    let mut text = Vec::with_capacity(pod.len() + 256);
    serde_json::to_writer(&mut text, &members).expect("texts and booleans have a form in JSON");
    // The pod follows in place of the closing brace.
    text.pop();
    for part in [br#","pod":"#, pod, b"}\n"] {
        text.extend_from_slice(part);
    }
    text
}
