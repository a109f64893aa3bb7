//! Ratios between servers that took turns, and how reliable they are on a machine with other load.

use pods_bench::measure::{Sample, Spread};
use pods_bench::units::significant;
use serde::Deserialize;

use super::results::{ServerResult, WorkloadResult};

/// If all rounds are within this share of their median, the ratio is reliable.
const TOLERANCE: f64 = 0.15;
/// Fewer rounds than this prove nothing.
const MIN_ROUNDS: usize = 3;

/// The figures of a workload that can be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ComparedFigure {
    Cpu,
    P50,
    P99,
}

impl ComparedFigure {
    pub(crate) const ALL: [Self; 3] = [Self::Cpu, Self::P50, Self::P99];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Cpu => "CPU",
            Self::P50 => "p50",
            Self::P99 => "p99",
        }
    }

    pub(super) fn micros(self, sample: &Sample) -> f64 {
        match self {
            Self::Cpu => sample.cpu_micros,
            Self::P50 => sample.latency.p50 as f64 / 1e3,
            Self::P99 => sample.latency.p99 as f64 / 1e3,
        }
    }
}

/// How much a server takes, divided by how much another one takes.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Ratio {
    /// One for each round. A slow round of the machine affects both servers, and cancels out.
    pub(crate) rounds: Vec<f64>,
    pub(crate) spread: Spread,
}

impl Ratio {
    pub(crate) fn new(of: &ServerResult, to: &ServerResult, compared: ComparedFigure) -> Option<Self> {
        let pairs = of.samples.iter().zip(&to.samples);
        let rounds: Vec<f64> = pairs.map(|(of, to)| compared.micros(of) / compared.micros(to)).collect();
        Some(Self { spread: Spread::of(&rounds)?, rounds })
    }

    /// What to write after the ratio: nothing if it is reliable, `~` if all rounds agree only which server
    /// takes less, and `noise` if they do not.
    fn mark(&self) -> &'static str {
        let Spread { median, min, max } = self.spread;
        let is_near = |value: f64| (value / median - 1.0).abs() <= TOLERANCE;
        match self.rounds.len() >= MIN_ROUNDS {
            // A cost from which another one was subtracted can be negative.
            _ if min <= 0.0 => " noise",
            true if is_near(min) && is_near(max) => "",
            true if min > 1.0 || max < 1.0 => " ~",
            _ => " noise",
        }
    }
}

impl std::fmt::Display for Ratio {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}{}", significant(self.spread.median), self.mark())
    }
}

impl WorkloadResult {
    /// The ratio between two servers by name.
    pub(crate) fn ratio(&self, of: &str, to: &str, compared: ComparedFigure) -> Option<Ratio> {
        let server = |name: &str| self.servers.iter().find(|result| result.server == name);
        Ratio::new(server(of)?, server(to)?, compared)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ratio(of: &[f64], to: &[f64]) -> Option<Ratio> {
        let server = |cpu: &[f64]| {
            let sample = |cpu: &f64| Sample { cpu_micros: *cpu, ..Sample::default() };
            ServerResult { samples: cpu.iter().map(sample).collect(), ..ServerResult::default() }
        };
        Ratio::new(&server(of), &server(to), ComparedFigure::Cpu)
    }

    #[test]
    fn slow_rounds_of_the_machine_cancel_out() {
        let ratio = ratio(&[10.0, 20.0, 40.0], &[5.0, 10.0, 20.0]).unwrap();
        assert_eq!((ratio.spread.min, ratio.spread.max, ratio.to_string()), (2.0, 2.0, "2.00".to_owned()));
    }

    #[test]
    fn mark_shows_how_reliable_a_ratio_is() {
        let mark = |rounds: &[f64]| ratio(rounds, &vec![1.0; rounds.len()]).unwrap().mark();
        assert_eq!(mark(&[1.9, 2.0, 2.1]), "");
        assert_eq!(mark(&[1.2, 2.0, 3.0]), " ~");
        assert_eq!(mark(&[0.2, 0.5, 0.9]), " ~");
        assert_eq!(mark(&[0.8, 1.0, 1.3]), " noise");
        assert_eq!(mark(&[2.0, 2.0]), " noise", "two rounds prove nothing");
        assert_eq!(mark(&[-0.1, 0.5, 0.6]), " noise", "a cost cannot be negative");
    }

    #[test]
    fn server_without_samples_has_no_ratio() {
        assert_eq!(ratio(&[], &[1.0; 3]), None);
    }
}
