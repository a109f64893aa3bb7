//! What agents have asked, for metrics and `pods-api doctor`. Runs on the thread `pods-admin` and the control
//! thread.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::injection::Injection;
use pods_api_core::objects::{FollowProblem, ObjectCache, ObjectKind, ObjectsState};
use pods_api_core::pod::{Record, Snapshot};
use pods_api_core::service::{CheckState, ReadinessCheck};

use super::account::{Account, AnswerPlace, Traffic};
use super::accounts::{AgentPod, AgentView};
use super::host_aliases::AliasFailure;
use super::mode::{MODE_ANNOTATION, ModeAnnotation};
use super::plan::{CacheState, Read, Reason, Source, Subject};
use super::{AgentProxy, VIEW_LABEL, lock};

/// How many pods that have not called the report names.
const MAX_UNMOVED: usize = 20;

/// A pod that has the label, but has never called.
struct UnmovedPod {
    /// The line for the report.
    description: String,
    /// Whether it runs without the injection. The report counts that as a problem.
    lacks_injection: bool,
}

impl AgentProxy {
    /// The traffic of each account by its name, in the order of [`AnswerPlace::ALL`].
    pub fn traffic(&self) -> BTreeMap<String, [Traffic; 2]> {
        let accounts = self.accounts.all().into_iter();
        accounts
            .map(|account| (account.name.clone(), AnswerPlace::ALL.map(|it| account.traffic(it))))
            .collect()
    }

    /// Returns the check `agents` of `pods-api doctor`: a description of the service accounts and the pods of
    /// agents, and then the problems. The check is degraded if there is a problem.
    ///
    /// `None` on a node without moved agents. The TLS listener always has a proxy, also if only callers with an
    /// entry use it.
    pub fn check(&self, pods: &Snapshot) -> Option<ReadinessCheck> {
        let mut accounts = self.accounts.all();
        if accounts.is_empty() && pods.agents().next().is_none() {
            return None;
        }
        accounts.sort_by(|one, other| one.name.cmp(&other.name));

        // These pods have the label, but have never called. That is a problem only if they were not injected.
        let (not_injected, silent): (Vec<_>, Vec<_>) =
            self.unmoved(pods).partition(|pod| pod.lacks_injection);
        // At the host alias of these pods, this server was not reached. That is no problem if the node has no
        // route to the alias, because the pods can still have one.
        let (broken_aliases, unchecked_aliases): (Vec<_>, Vec<_>) =
            self.host_aliases.failures(pods).into_iter().partition(AliasFailure::is_problem);

        let mut lines = describe_accounts(&accounts);
        for pod in pods.iter() {
            if let Some(agent) = self.accounts.pod(pod.uid()) {
                lines.push(self.describe_mode(pod, &agent));
            }
        }
        lines.extend(silent.into_iter().take(MAX_UNMOVED).map(|pod| pod.description));
        if let Some(note) = self.directory.note() {
            lines.push(note);
        }
        lines.extend(unchecked_aliases.iter().map(AliasFailure::to_string));

        let mut problems = self.own_problems();
        problems.extend(ObjectKind::ALL.into_iter().filter_map(|kind| self.object_problem(kind, pods)));
        problems.extend(accounts.iter().filter_map(|account| self.review_problem(account)));
        problems.extend(not_injected.into_iter().take(MAX_UNMOVED).map(|pod| pod.description));
        problems.extend(broken_aliases.iter().map(AliasFailure::to_string));

        let state = if problems.is_empty() { CheckState::Ok } else { CheckState::Degraded };
        lines.extend(problems);
        Some(ReadinessCheck { name: "agents".to_owned(), state, detail: lines.join("\n    ") })
    }

    /// The problems that concern all agents.
    fn own_problems(&self) -> Vec<String> {
        let is_stale = *self.cache.borrow() == CacheState::Stale;
        let problems = [
            self.api_server.health().problem(),
            is_stale.then(|| "the cache is stale; see the check source/apiserver".to_owned()),
            self.directory.problem(),
        ];
        problems.into_iter().flatten().collect()
    }

    /// Says why the cached objects are not current, if an agent that has asked for them is still on the node.
    /// gRPC clients can start the cache, too, and have the check `metadata`.
    fn object_problem(&self, kind: ObjectKind, pods: &Snapshot) -> Option<String> {
        let problem = objects_problem(self.objects.get(kind))?;
        let mut agents = pods.iter().filter_map(|pod| self.accounts.pod(pod.uid()));
        agents.any(|agent| agent.reads_objects[kind as usize].load(Ordering::Relaxed)).then_some(problem)
    }

    /// Describes why the access reviews of an account fail, unless the API server is unreachable.
    fn review_problem(&self, account: &Account) -> Option<String> {
        let reason = account.reviews.problem()?;
        if self.api_server.is_unreachable() {
            return None;
        }
        Some(format!(
            "cannot check the RBAC permissions of {}, so the last decisions hold for a while: {reason}",
            account.name
        ))
    }

    /// Returns the line of `pods-api doctor` that says where an agent would get a list of pods now, and why:
    /// from the cache, or from the API server (pass-through). Adds advice if its settings look wrong.
    fn describe_mode(&self, pod: &Record, agent: &AgentPod) -> String {
        let subject = if agent.has_rule.load(Ordering::Relaxed) { Subject::RuledPods } else { Subject::Pods };
        let plan = self.plan(Read { subject, ..Read::LIST }, agent);
        let mode = agent.mode.borrow();
        let (_, reason_for_mode) = mode.mode();

        let name = if plan.source == Source::Cache { "cache" } else { "pass-through" };
        let reason = match plan.reason {
            Reason::AccessRule => "an access rule applies to it",
            Reason::Ahead => "it has read pods that the cache may lack",
            Reason::Stale => "the cache is stale",
            Reason::Unhealthy => "the API server is unhealthy or unreachable",
            _ => reason_for_mode,
        };
        let mut line =
            format!("the pod {}/{} has the mode {name}, because {reason}", pod.namespace(), pod.name());

        if mode.annotation == ModeAnnotation::Invalid {
            line +=
                &format!("; its annotation {MODE_ANNOTATION} is ignored: set it to cache or pass-through");
        }
        if agent.may_lead.load(Ordering::Relaxed) {
            line += &format!(
                "; it writes a Lease, but gets only the pods of this node: if its leader reports for the whole \
                 cluster, set its label {VIEW_LABEL} to cluster"
            );
        }
        line
    }

    /// Returns the pods that have the label and have not finished, but have never called.
    fn unmoved(&self, pods: &Snapshot) -> impl Iterator<Item = UnmovedPod> {
        let has_called = |pod: &Record| self.accounts.pod(pod.uid()).is_some();
        pods.agents().filter(move |pod| !has_called(pod)).filter_map(|pod| UnmovedPod::of(pod))
    }
}

impl UnmovedPod {
    /// Describes a pod that has the label of agents but has never called this server, with the likely reason.
    /// `None` if it has finished, or lacks the label.
    fn of(pod: &Record) -> Option<Self> {
        let label = pod.labels().get(VIEW_LABEL)?;
        let view = pod.view();
        if matches!(&*view.phase, "Succeeded" | "Failed") {
            return None;
        }

        let is_running = view.phase == "Running";
        // The injection is the change of the spec that points a pod's client at pods-api.
        let lacks_injection = is_running && !view.is_static() && Injection::of(view.spec).is_none();
        let advice = if AgentView::parse(label).is_err() {
            "set the label to node or cluster"
        } else if lacks_injection {
            "it was not injected, so it uses the API server without a view; recreate the pod, or see \
             docs/proxy/injection.md"
        } else if is_running {
            "a NetworkPolicy or a firewall may block the node IP and the port of pods-api, or it may still \
             ask the API server; see docs/proxy/injection.md"
        } else {
            "it does not run yet"
        };
        let description = format!(
            "the pod {}/{} has the label {VIEW_LABEL}, but has not called: {advice}",
            pod.namespace(),
            pod.name()
        );
        Some(Self { description, lacks_injection })
    }
}

/// Describes the number of accounts, and the traffic of each.
fn describe_accounts(accounts: &[Arc<Account>]) -> Vec<String> {
    let mut lines = vec![match accounts.len() {
        0 => format!("no pod with the label {VIEW_LABEL} has called"),
        count => format!("service accounts of pods with the label {VIEW_LABEL}: {count}"),
    }];
    for account in accounts {
        let here = describe_traffic(account.traffic(AnswerPlace::Here));
        let forwarded = describe_traffic(account.traffic(AnswerPlace::Forwarded));
        let mut line = format!("{}: answered here: {here}; forwarded: {forwarded}", account.name);
        let resources = account.forwarded_resources().join(", ");
        if !resources.is_empty() {
            line += &format!(" ({resources})");
        }
        lines.push(line);

        for resource in lock(&account.permissions).restricted() {
            lines.push(format!(
                "{} was denied some {resource}, so in an outage it gets only those that it has read before; this \
                 ends when these requests are allowed, or when the account has no pod on this node",
                account.name
            ));
        }
        if account.watches_all_pods() {
            lines.push(format!(
                "{} watches all pods of the cluster at the API server; if it needs only those of its node, set \
                 its label {VIEW_LABEL} to node",
                account.name
            ));
        }
    }
    lines
}

fn describe_traffic(Traffic { requests, bytes }: Traffic) -> String {
    let plural = if requests == 1 { "" } else { "s" };
    match bytes {
        0..10_000 => format!("{requests} request{plural}, {bytes} B"),
        10_000..10_000_000 => format!("{requests} request{plural}, {} kB", bytes / 1000),
        _ => format!("{requests} request{plural}, {} MB", bytes / 1_000_000),
    }
}

/// Why the cached objects are not current.
fn objects_problem(cache: &ObjectCache) -> Option<String> {
    let resource = cache.kind.resource();
    match &cache.borrow().state {
        ObjectsState::Behind(reason) => Some(format!("the cached {resource} may be outdated: {reason}")),
        ObjectsState::Stale(FollowProblem { reason, .. }) => {
            Some(format!("requests for {resource} are forwarded: {reason}"))
        }
        _ => None,
    }
}
