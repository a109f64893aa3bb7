//! Compares the verdicts of this prober with those of the kubelet's own.
//!
//! A Go program starts a server for each behaviour, runs the kubelet's prober against it, and prints the
//! verdicts. Its servers keep running, and this test probes them, too.

use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader};
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};
use std::time::Duration;

use futures_util::future::join_all;
use pods_api_core::pod::outage::{ProbeOutcome, ProbeTally, ProbeTarget};
use pods_api_core::pod::status::{ContainerProbe, ProbeAction};
use pods_api_testnode::Clients;
use serde::Deserialize;

use super::protocols::send;
use super::tests::probe;

/// Only a server that never answers gets the short timeout, so a slow machine changes no verdict.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
const LONG_TIMEOUT: Duration = Duration::from_secs(60);

/// One behaviour of a server, from the start or after a success.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Case {
    name: String,
    kind: Kind,
    port: u16,
    /// The server that the probe passes first. `None` if the behaviour is there from the start.
    healthy_port: Option<u16>,
    is_silent: bool,
    /// Whether the kubelet's probe has passed. `None` if the kubelet discards the run.
    kubelet: Option<bool>,
    /// Whether this prober is known to have no verdict.
    is_frozen: bool,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Kind {
    Tcp,
    Http,
    Https,
    H2c,
    Grpc,
    GrpcTls,
}

impl Case {
    fn probe(&self, port: u16) -> ContainerProbe {
        let get = |has_tls, is_http2| ProbeAction::Http {
            path: "/ready".into(),
            headers: Vec::new(),
            has_tls,
            is_http2,
        };
        let check = |has_tls| ProbeAction::Grpc { service: "shop".into(), has_tls };
        let action = match self.kind {
            Kind::Tcp => ProbeAction::Tcp,
            Kind::Http => get(false, false),
            Kind::Https => get(true, false),
            Kind::H2c => get(false, true),
            Kind::Grpc => check(false),
            Kind::GrpcTls => check(true),
        };
        ContainerProbe { action, ..probe((Ipv4Addr::LOCALHOST, port).into(), &[]) }
    }

    /// Returns the outcome of one run, and the verdict that follows from it. `None` is what `doctor` counts
    /// as frozen.
    async fn run(&self) -> (ProbeOutcome, Option<bool>) {
        let probe = self.probe(self.port);
        let mut tally = ProbeTally::new(ProbeTarget { pod: "p".into(), probe: probe.clone() });
        if let Some(port) = self.healthy_port {
            let outcome = send(&self.probe(port), tokio::time::sleep(LONG_TIMEOUT)).await;
            assert_eq!(outcome, ProbeOutcome::Success, "the healthy server of {self:?}");
            tally.record(outcome);
        }

        let timeout = if self.is_silent { SHORT_TIMEOUT } else { LONG_TIMEOUT };
        let outcome = send(&probe, async { tokio::time::sleep(timeout).await }).await;
        tally.record(outcome);
        if tally.is_frozen() {
            return (outcome, None);
        }
        (outcome, tally.result().map(|result| result.has_passed))
    }

    fn problem_with(&self, ours: Option<bool>) -> Option<&'static str> {
        match (self.kubelet, ours) {
            (Some(kubelet), Some(ours)) if kubelet != ours => Some("the verdicts are opposite"),
            // Whether the beginning of an answer arrives before the short timeout depends on the machine.
            (None | Some(false), None | Some(false)) if self.is_silent && self.is_frozen => None,
            (None, Some(_)) => Some("only pods-api has a verdict"),
            (Some(_), None) if !self.is_frozen => Some("pods-api has no verdict"),
            (Some(_), Some(_)) if self.is_frozen => Some("pods-api is no longer frozen"),
            _ => None,
        }
    }
}

#[tokio::test]
async fn no_verdict_is_the_opposite_of_the_kubelets() {
    let Some(programs) = Clients::KubeletProber.find() else { return };
    let program = programs.join("prober");
    // The program ends when its input is closed, so also if this test panics.
    let mut servers = Command::new(program).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(servers.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let cases: Vec<Case> = serde_json::from_str(&line).unwrap();
    assert!(cases.len() >= 2 * 40, "{cases:?}");

    let runs = join_all(cases.iter().map(Case::run)).await;
    servers.wait().unwrap();

    let mut problems = String::new();
    for (case, (outcome, ours)) in cases.iter().zip(runs) {
        let when = if case.healthy_port.is_some() { "after a success" } else { "from the start" };
        let Case { kind, name, kubelet, .. } = case;
        let row = format!("{kind:?}: {name}, {when}: kubelet {kubelet:?}, pods-api {ours:?} ({outcome:?})");
        println!("{row}");
        if let Some(problem) = case.problem_with(ours) {
            writeln!(problems, "{problem}: {row}").unwrap();
        }
    }
    assert!(problems.is_empty(), "\n{problems}");
}
