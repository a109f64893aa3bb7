//! The checks `dns` and `credentials` of the server and the standby. They name what delays a request before
//! it leaves the node, which would otherwise look like a silent API server.

use std::time::{Duration, Instant};

use pods_api_core::apiserver::credentials::running_plugin;
use pods_api_core::apiserver::dns::{self, DnsProblem};
use pods_api_core::service::{CheckState, ReadinessCheck};
use pods_api_process::durations::format_age;

/// A review of a token waits this long for the credentials.
const SLOW_PLUGIN: Duration = Duration::from_secs(5);

/// Returns each check while it has a problem.
pub(super) fn checks() -> Vec<ReadinessCheck> {
    dns::problems().iter().map(check_dns).chain(check_plugin()).collect()
}

fn check_dns(problem: &DnsProblem) -> ReadinessCheck {
    let (state, effect) = if problem.has_address {
        (CheckState::Ok, "new connections use the last answer")
    } else {
        (CheckState::Degraded, "no known address connects")
    };
    let detail = format!("{}; {effect}; check the name servers in /etc/resolv.conf", problem.description);
    ReadinessCheck { name: "dns".to_owned(), state, detail }
}

fn check_plugin() -> Option<ReadinessCheck> {
    let plugin = running_plugin().filter(|plugin| plugin.since.elapsed() >= SLOW_PLUGIN)?;
    let detail = format!(
        "{} has been running for {}, and requests to the API server wait for it; run it on the node to see \
         what it waits for",
        plugin.name,
        format_age(plugin.since, Instant::now())
    );
    Some(ReadinessCheck { name: "credentials".to_owned(), state: CheckState::Degraded, detail })
}
