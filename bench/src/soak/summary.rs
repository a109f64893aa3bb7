//! The result of a soak, as tables and as a plot.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use pods_bench::text::TextTable;
use pods_bench::units::count;

use super::faults::Fault;
use super::gauges::{GAUGES, Gauges};

/// By how much memory and descriptors may grow in the second half.
const MAX_GROWTH: f64 = 0.1;

/// The size of one gauge's plot, and the space around it, in units of the SVG.
const WIDTH: f64 = 560.0;
const HEIGHT: f64 = 80.0;
const MARGIN: f64 = 70.0;
const ROW: f64 = HEIGHT + 50.0;

/// A time at which every client had the pods of the API server.
pub(super) struct QuietMoment {
    /// Since the start.
    pub(super) at: Duration,
    /// Since the last change of a pod.
    pub(super) waited: Duration,
    pub(super) gauges: Gauges,
}

/// What has happened in a soak.
#[derive(Default)]
pub(super) struct SoakSummary {
    seed: u64,
    /// From when on one server has run, and must be flat. `None` in a short soak.
    flat_from: Option<Duration>,
    pub(super) faults: Vec<Fault>,
    pub(super) moments: Vec<QuietMoment>,
    /// The events that all clients together have received.
    pub(super) events: u64,
    /// What was wrong.
    pub(super) findings: Vec<String>,
}

impl SoakSummary {
    pub(super) fn new(seed: u64, flat_from: Option<Duration>) -> Self {
        Self { seed, flat_from, ..Self::default() }
    }

    /// Adds a finding for each gauge that has grown too much.
    pub(super) fn check_growth(&mut self) {
        let Some([first, last]) = self.flat_from.and(self.compared()).map(|it| it.map(|it| it.gauges.0))
        else {
            return;
        };
        for (index, (name, unit, must_be_flat)) in GAUGES.into_iter().enumerate() {
            if must_be_flat && last[index] > first[index] * (1.0 + MAX_GROWTH) {
                let [first, last] = [first, last].map(|gauges| unit.format(gauges[index]));
                self.findings.push(format!("{name}: grown from {first} to {last}"));
            }
        }
    }

    /// The first and the last quiet moment: of the second half, or of all of a short soak.
    fn compared(&self) -> Option<[&QuietMoment; 2]> {
        let from = self.flat_from.unwrap_or_default();
        Some([self.moments.iter().find(|moment| moment.at >= from)?, self.moments.last()?])
    }

    fn highest(&self, gauge: usize) -> f64 {
        self.moments.iter().map(|moment| moment.gauges.0[gauge]).fold(0.0, f64::max)
    }

    /// An SVG with the gauges at each quiet moment, one below the other.
    pub(super) fn plot(&self) -> String {
        let end = self.moments.last().map_or(Duration::ZERO, |moment| moment.at).max(Duration::from_secs(1));
        let rows = GAUGES.into_iter().enumerate().map(|(index, (name, unit, _))| {
            let highest = self.highest(index).max(1.0);
            let points = self.moments.iter().map(|moment| {
                let height = moment.gauges.0[index] / highest * HEIGHT;
                format!("{:.1},{:.1} ", moment.at.div_duration_f64(end) * WIDTH, HEIGHT - height)
            });
            format!(
                r##"<g transform="translate({MARGIN} {top})">
<text y="-8" font-weight="bold">{name}</text><path d="M0 0V{HEIGHT}H{WIDTH}" fill="none" stroke="#888"/>
<g text-anchor="end"><text x="-6" y="8">{highest}</text><text x="-6" y="{HEIGHT}">0</text>
<text x="{WIDTH}" y="{HEIGHT}" dy="14">{end}</text></g>
<polyline points="{points}" fill="none" stroke="#2166ac" stroke-width="1.5"/></g>
"##,
                top = 25.0 + ROW * index as f64,
                highest = unit.format(highest),
                end = minutes(end),
                points = points.collect::<String>(),
            )
        });
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" width="{}" height="{}" font-family="sans-serif" font-size="12">
<rect width="100%" height="100%" fill="white"/>
{}</svg>
"#,
            MARGIN + WIDTH + 10.0,
            ROW * GAUGES.len() as f64,
            rows.collect::<String>()
        )
    }
}

impl fmt::Display for SoakSummary {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut counts = BTreeMap::<_, usize>::new();
        for fault in &self.faults {
            *counts.entry(fault.to_string()).or_default() += 1;
        }
        let mut faults = TextTable::new("", &["fault", "times"]);
        for (name, times) in counts {
            faults.row(vec![name, times.to_string()]);
        }
        writeln!(formatter, "{faults}")?;
        if let Some([first, last]) = self.compared() {
            let head = ["quiet moment", &minutes(first.at), &minutes(last.at), "highest of all"];
            let mut gauges = TextTable::new("", &head);
            for (index, (name, unit, _)) in GAUGES.into_iter().enumerate() {
                let values = [first.gauges.0[index], last.gauges.0[index], self.highest(index)];
                gauges.row([name.to_owned()].into_iter().chain(values.map(|it| unit.format(it))).collect());
            }
            writeln!(formatter, "{gauges}")?;
        }
        write!(
            formatter,
            "Seed {}: {} faults, {} events, {} quiet moments after at most {} s each, {} findings.",
            self.seed,
            self.faults.len(),
            count(self.events as f64),
            self.moments.len(),
            self.moments.iter().map(|moment| moment.waited.as_secs()).max().unwrap_or_default(),
            self.findings.len()
        )
    }
}

fn minutes(time: Duration) -> String {
    format!("{:.1} min", time.as_secs_f64() / 60.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(flat_from: Option<Duration>, descriptors: [f64; 3]) -> Vec<String> {
        let mut summary = SoakSummary::new(0, flat_from);
        summary.moments.extend(descriptors.into_iter().zip(0..).map(|(descriptors, minute)| QuietMoment {
            at: Duration::from_mins(minute),
            waited: Duration::ZERO,
            gauges: Gauges([1.0, descriptors, descriptors, descriptors]),
        }));
        summary.check_growth();
        summary.findings
    }

    #[test]
    fn only_growth_in_the_second_half_of_a_long_soak_is_a_finding() {
        let half = Some(Duration::from_mins(1));
        assert_eq!(findings(half, [50.0, 100.0, 111.0]), ["descriptors: grown from 100 to 111"]);
        assert!(findings(half, [50.0, 100.0, 109.0]).is_empty());
        assert!(findings(None, [50.0, 100.0, 111.0]).is_empty());
    }
}
