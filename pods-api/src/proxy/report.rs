//! What agents have asked, for metrics and `pods-api doctor`. Runs on the thread `pods-admin` and the control thread.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use super::account::{AnswerPlace, Traffic};
use super::accounts::AgentView;
use super::mode::{MODE_ANNOTATION, ModeAnnotation};
use super::plan::{CacheState, Read, Reason, Source, Subject};
use super::{AgentProxy, VIEW_LABEL};
use crate::pod::Snapshot;
use crate::pod::injection::Injection;
use crate::service::{CheckState, ReadinessCheck};

/// How many pods that have not called the report names.
const MAX_UNMOVED: usize = 20;

impl AgentProxy {
    /// The traffic of each account by its name, in the order of [`AnswerPlace::ALL`].
    pub(crate) fn traffic(&self) -> BTreeMap<String, [Traffic; 2]> {
        let accounts = self.accounts.all().into_iter();
        accounts
            .map(|account| (account.name.clone(), AnswerPlace::ALL.map(|it| account.traffic(it))))
            .collect()
    }

    /// The check `agents`.
    pub(crate) fn check(&self, pods: &Snapshot) -> ReadinessCheck {
        let mut accounts = self.accounts.all();
        accounts.sort_by(|one, other| one.name.cmp(&other.name));
        let mut lines = vec![match accounts.len() {
            0 => format!("no pod with the label {VIEW_LABEL} has called"),
            count => format!("service accounts of pods with the label {VIEW_LABEL}: {count}"),
        }];
        for account in &accounts {
            let [here, forwarded] = AnswerPlace::ALL.map(|place| describe(account.traffic(place)));
            let resources = account.forwarded_resources().join(", ");
            let resources = if resources.is_empty() { resources } else { format!(" ({resources})") };
            lines.push(format!("{}: answered here: {here}; forwarded: {forwarded}{resources}", account.name));
            if account.watches_all_pods() {
                lines.push(format!(
                    "{} watches all pods of the cluster at the API server; if it needs only those of its node, set \
                     its label {VIEW_LABEL} to node",
                    account.name
                ));
            }
        }
        lines.extend(self.modes(pods));
        let (not_injected, silent): (Vec<_>, Vec<_>) =
            self.unmoved(pods).partition(|(_, is_problem)| *is_problem);
        let [not_injected, silent] =
            [not_injected, silent].map(|pods| pods.into_iter().map(|(line, _)| line).take(MAX_UNMOVED));
        lines.extend(silent.chain(self.directory.note()).chain(self.host_aliases.findings(pods, false)));
        let reviews = accounts.iter().map(|account| {
            let reason = account.reviews.problem().filter(|_| !self.api_server.is_unreachable())?;
            Some(format!(
                "cannot check the RBAC permissions of {}, so the last decisions hold for a while: {reason}",
                account.name
            ))
        });
        let own = [
            self.api_server.health().problem(),
            (*self.cache.borrow() == CacheState::Stale)
                .then(|| "the cache is stale; see the check source/apiserver".to_owned()),
            self.directory.problem(),
            self.node.problem(),
            self.namespaces.problem(),
        ];
        let problems: Vec<_> = own
            .into_iter()
            .chain(reviews)
            .flatten()
            .chain(not_injected)
            .chain(self.host_aliases.findings(pods, true))
            .collect();
        let state = if problems.is_empty() { CheckState::Ok } else { CheckState::Degraded };
        lines.extend(problems);
        ReadinessCheck { name: "agents".to_owned(), state, detail: lines.join("\n    ") }
    }

    /// Describes where each agent gets its pods, and why.
    fn modes(&self, pods: &Snapshot) -> impl Iterator<Item = String> {
        pods.iter().filter_map(move |pod| {
            let agent = self.accounts.pod(pod.uid())?;
            let subject = if agent.has_rule.load(Ordering::Relaxed) { Subject::RuledPods } else { Subject::Pods };
            let (plan, mode) = (self.plan(Read { subject, ..Read::LIST }, &agent), agent.mode.borrow());
            let name = if plan.source == Source::Cache { "cache" } else { "pass-through" };
            let reason = match plan.reason {
                Reason::AccessRule => "an access rule applies to it",
                Reason::Ahead => "it has read pods that the cache may lack",
                Reason::Stale => "the cache is stale",
                Reason::Unhealthy => "the API server is unhealthy or unreachable",
                _ => mode.mode().1,
            };
            let mut line =
                format!("the pod {}/{} has the mode {name}, because {reason}", pod.namespace(), pod.name());
            if mode.annotation == ModeAnnotation::Invalid {
                line += &format!(
                    "; its annotation {MODE_ANNOTATION} is ignored: set it to cache or pass-through"
                );
            }
            if agent.may_lead.load(Ordering::Relaxed) {
                line += &format!(
                    "; it writes a Lease, but gets only the pods of this node: if its leader reports for the whole \
                     cluster, set its label {VIEW_LABEL} to cluster"
                );
            }
            Some(line)
        })
    }

    /// Describes the pods that have the label, but have never called. Also says whether each lacks the injection.
    fn unmoved(&self, pods: &Snapshot) -> impl Iterator<Item = (String, bool)> {
        pods.agents().filter_map(|pod| {
            let label = pod.labels().get(VIEW_LABEL).filter(|_| self.accounts.pod(pod.uid()).is_none())?;
            let view = pod.view();
            let lacks_injection = view.phase == "Running" && !view.is_static() && Injection::of(view.spec).is_none();
            let advice = match (AgentView::parse(label), &*view.phase) {
                (_, "Succeeded" | "Failed") => return None,
                (Err(_), _) => "set the label to node or cluster",
                _ if lacks_injection => "it was not injected, so it uses the API server without a view; recreate the pod, or see docs/injection.md",
                (Ok(_), "Running") => "a NetworkPolicy or a firewall may block the node IP and the port of pods-api, or it may still ask the API server; see docs/injection.md",
                (Ok(_), _) => "it does not run yet",
            };
            let (namespace, name) = (pod.namespace(), pod.name());
Some((format!("the pod {namespace}/{name} has the label {VIEW_LABEL}, but has not called: {advice}"), lacks_injection))
        })
    }
}

fn describe(Traffic { requests, bytes }: Traffic) -> String {
    let plural = if requests == 1 { "" } else { "s" };
    match bytes {
        0..10_000 => format!("{requests} request{plural}, {bytes} B"),
        10_000..10_000_000 => format!("{requests} request{plural}, {} kB", bytes / 1000),
        _ => format!("{requests} request{plural}, {} MB", bytes / 1_000_000),
    }
}
