//! What agents have asked, for metrics and `pods-api doctor`. Runs on the threads `admin` and `control`.

use std::collections::BTreeMap;

use super::account::{AnswerPlace, Traffic};
use super::{Agents, VIEW_LABEL};
use crate::service::{CheckState, ReadinessCheck};

impl Agents {
    /// The traffic of each account by its name, in the order of [`AnswerPlace::ALL`].
    pub(crate) fn traffic(&self) -> BTreeMap<String, [Traffic; 2]> {
        let accounts = self.accounts.all().into_iter();
        accounts
            .map(|account| (account.name.clone(), AnswerPlace::ALL.map(|it| account.traffic(it))))
            .collect()
    }

    /// The check `agents`.
    pub(crate) fn check(&self) -> ReadinessCheck {
        let mut accounts = self.accounts.all();
        accounts.sort_by(|one, other| one.name.cmp(&other.name));
        let mut lines = vec![match accounts.len() {
            0 => format!("no pod with the label {VIEW_LABEL} has called"),
            count => format!("service accounts of pods with the label {VIEW_LABEL}: {count}"),
        }];
        for account in accounts {
            let [here, forwarded] = AnswerPlace::ALL.map(|place| describe(account.traffic(place)));
            lines.push(format!("{}: answered here: {here}; forwarded: {forwarded}", account.name));
            if account.watches_all_pods() {
                lines.push(format!(
                    "{} watches all pods of the cluster at the API server; if it needs only those of its node, set \
                     its label {VIEW_LABEL} to node",
                    account.name
                ));
            }
        }
        let away = self.link.is_away().then(|| "the API server is away, so nothing is forwarded".to_owned());
        let problems = [away, self.directory.problem(), self.node.problem(), self.namespaces.problem()];
        let state = if problems.iter().any(Option::is_some) { CheckState::Degraded } else { CheckState::Ok };
        lines.extend(problems.into_iter().flatten());
        ReadinessCheck { name: "agents".to_owned(), state, detail: lines.join("\n    ") }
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
