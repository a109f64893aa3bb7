//! The coordinates of plots. The template `page.html` draws them.

use pods_bench::units::{Unit, micros, significant};
use serde::Serialize;

use super::results::{Plot, PlotAxis, PlotLine, WorkloadResult};

/// The size of the area between the axes, in units of the SVG.
const WIDTH: f64 = 500.0;
const HEIGHT: f64 = 240.0;

/// A plot as it is drawn. The point (0, 0) is the upper left corner.
#[derive(Debug, Serialize)]
pub(super) struct DrawnPlot {
    title: String,
    x_ticks: Vec<Tick>,
    y_ticks: Vec<Tick>,
    lines: Vec<PlotLine>,
}

#[derive(Debug, PartialEq, Serialize)]
struct Tick {
    position: f64,
    label: String,
}

/// The median of a server's samples as a bar, and the range of the samples. Lengths are in percent of the
/// longest bar.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Bar {
    label: String,
    value: String,
    length: f64,
    range_start: f64,
    range_length: f64,
}

impl DrawnPlot {
    /// Returns `None` if no line has two points.
    pub(super) fn new(plot: Plot) -> Option<Self> {
        let mut lines = plot.lines;
        lines.retain(|line| line.points.len() > 1);
        let points = || lines.iter().flat_map(|line| &line.points);
        let x = LogAxis::new(points().map(|point| point.0), WIDTH)?;
        let y = LogAxis::new(points().map(|point| point.1), HEIGHT)?;
        for point in lines.iter_mut().flat_map(|line| &mut line.points) {
            *point = (x.position(point.0), HEIGHT - y.position(point.1));
        }
        let x_ticks = x.ticks(|value| match plot.x {
            // The value is 1 / (1 - percentile).
            PlotAxis::Percentile => format!("{}%", significant((1.0 - 1.0 / value) * 1e2)),
            PlotAxis::Pods => format!("{} pods", Unit::Count.format(value)),
        });
        let mut y_ticks = y.ticks(|value| plot.unit.format(value));
        for tick in &mut y_ticks {
            tick.position = HEIGHT - tick.position;
        }
        Some(Self { title: plot.title, x_ticks, y_ticks, lines })
    }
}

/// A logarithmic axis between two powers of ten.
struct LogAxis {
    first_power: i32,
    last_power: i32,
    length: f64,
}

impl LogAxis {
    fn new(values: impl Iterator<Item = f64>, length: f64) -> Option<Self> {
        let powers: Vec<f64> = values.filter(|value| *value > 0.0).map(f64::log10).collect();
        let first_power = powers.iter().copied().reduce(f64::min)?.floor() as i32;
        let last_power = powers.iter().copied().reduce(f64::max)?.ceil() as i32;
        Some(Self { first_power, last_power: last_power.max(first_power + 1), length })
    }

    fn position(&self, value: f64) -> f64 {
        let decades = f64::from(self.last_power - self.first_power);
        let position = (value.log10() - f64::from(self.first_power)) / decades * self.length;
        (position.max(0.0) * 10.0).round() / 10.0
    }

    fn ticks(&self, label: impl Fn(f64) -> String) -> Vec<Tick> {
        let values = (self.first_power..=self.last_power).map(|power| 10f64.powi(power));
        values.map(|value| Tick { position: self.position(value), label: label(value) }).collect()
    }
}

/// Returns a bar for the CPU time of each server.
pub(super) fn bars(workload: &WorkloadResult) -> Vec<Bar> {
    let cost = workload.servers.iter().map(|result| (result, result.spread(|sample| sample.cpu_micros)));
    let costs: Vec<_> = cost.filter_map(|(result, spread)| Some((&result.server, spread?))).collect();
    let longest = costs.iter().map(|(_, spread)| spread.max).fold(f64::MIN_POSITIVE, f64::max);
    let percent = |value: f64| (value / longest * 1e3).round().max(0.0) / 10.0;
    let bar = |(server, spread): (&String, pods_bench::measure::Spread)| Bar {
        label: server.clone(),
        value: micros(spread.median),
        length: percent(spread.median),
        range_start: percent(spread.min),
        range_length: percent(spread.max - spread.min),
    };
    costs.into_iter().map(bar).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::testing::example;

    #[test]
    fn axes_are_logarithmic() {
        let points = vec![(1.0, 100.0), (10.0, 1_000.0), (100.0, 10_000.0)];
        let line = |points| PlotLine { label: String::new(), points };
        let plot = |points| Plot {
            title: String::new(),
            x: PlotAxis::Percentile,
            unit: Unit::Micros,
            lines: vec![line(points)],
        };
        let drawn = DrawnPlot::new(plot(points)).unwrap();
        assert_eq!(drawn.lines[0].points, [(0.0, 240.0), (250.0, 120.0), (500.0, 0.0)]);
        let labels: Vec<_> = drawn.x_ticks.iter().map(|tick| tick.label.as_str()).collect();
        assert_eq!(labels, ["0%", "90.0%", "99.0%"]);
        assert!(DrawnPlot::new(plot(vec![(1.0, 1.0)])).is_none(), "a point is no line");
    }

    #[test]
    fn bars_are_proportional() {
        let bars = bars(&example().experiments[0].workloads[0]);
        let lengths: Vec<_> =
            bars.iter().map(|bar| (bar.length, bar.range_start, bar.range_length)).collect();
        assert_eq!(lengths, [(50.0, 40.0, 20.0), (100.0, 100.0, 0.0)]);
    }
}
