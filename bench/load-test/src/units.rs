//! Numbers with units, for people.

use serde::{Deserialize, Serialize};

use crate::measure::Spread;

/// The unit of a figure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Unit {
    /// Microseconds.
    Micros,
    /// Bytes, shown in powers of ten.
    Bytes,
    /// Bytes of a limit, which Kubernetes and systemd state in powers of two.
    LimitBytes,
    /// Of one CPU, or of a total.
    Percent,
    /// A whole number.
    Count,
    /// A quotient of two measured values.
    Factor,
    /// Of a growth with the number of pods.
    Exponent,
}

impl Unit {
    /// Formats a value with its unit. A measurement gets three significant digits.
    pub fn format(self, value: f64) -> String {
        match self {
            Self::Micros => micros(value),
            Self::Bytes => bytes(value),
            Self::LimitBytes => format!("{} MiB", count(value / f64::from(1 << 20))),
            Self::Percent => format!("{}%", significant(value)),
            Self::Count => count(value),
            Self::Factor | Self::Exponent => significant(value),
        }
    }

    /// Formats a median and its range for a document. They get a third digit only if the rounds agree in the
    /// second.
    pub fn format_rounded(self, spread: &Spread) -> String {
        let width = spread.max - spread.min;
        let second_place = 10_f64.powf(spread.median.abs().log10().floor() - 1.0);
        let is_narrow = width > 0.0 && width < second_place;
        with_range(spread, |value| match self {
            // Such as a number of pods, which is no measurement.
            Self::Count | Self::LimitBytes if width == 0.0 => self.format(value),
            _ if is_narrow => self.format(format!("{value:.2e}").parse().unwrap_or(value)),
            _ => self.format_two_digits(value),
        })
    }

    /// Like [`Unit::format`], with two significant digits.
    pub fn format_two_digits(self, value: f64) -> String {
        let text = self.format(format!("{value:.1e}").parse().unwrap_or(value));
        let (number, unit) = text.split_at(text.find([' ', '%']).unwrap_or(text.len()));
        let has_third_digit =
            number.contains('.') && number.trim_start_matches(['-', '0', '.']).replace('.', "").len() > 2;
        let number = if has_third_digit { number[..number.len() - 1].trim_end_matches('.') } else { number };
        format!("{number}{unit}")
    }

    /// Whether a single value is enough to decide about a budget, because other load on the machine hardly
    /// changes it.
    pub fn is_exact(self) -> bool {
        matches!(self, Self::Bytes | Self::LimitBytes | Self::Count | Self::Exponent)
    }
}

/// Formats microseconds as µs, ms or s.
pub fn micros(value: f64) -> String {
    match value.abs() {
        size if size < 1e3 => format!("{} µs", significant(value)),
        size if size < 1e6 => format!("{} ms", significant(value / 1e3)),
        _ => format!("{} s", significant(value / 1e6)),
    }
}

/// Formats bytes as kB, MB or GB.
pub fn bytes(value: f64) -> String {
    match value {
        value if value < 1e6 => format!("{} kB", significant(value / 1e3)),
        value if value < 1e9 => format!("{} MB", significant(value / 1e6)),
        value => format!("{} GB", significant(value / 1e9)),
    }
}

/// Formats an integer with separators between the thousands.
pub fn count(value: f64) -> String {
    let digits = format!("{value:.0}");
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && text != "-" && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a number with three significant digits.
pub fn significant(value: f64) -> String {
    match value.abs() {
        size if size >= 99.95 => format!("{value:.0}"),
        size if size >= 9.995 => format!("{value:.1}"),
        size if size >= 0.9995 => format!("{value:.2}"),
        0.0 => "0".to_owned(),
        _ => format!("{value:.3}"),
    }
}

/// Formats the median, and the range if its ends differ.
pub fn with_range(spread: &Spread, format: impl Fn(f64) -> String) -> String {
    let [median, min, max] = [spread.median, spread.min, spread.max].map(format);
    if min == max { median } else { format!("{median} ({min} to {max})") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn document_has_a_third_digit_only_within_a_narrow_range() {
        for (unit, values, text) in [
            (Unit::Micros, &[180.0, 384.0, 1_010.0][..], "380 µs (180 µs to 1.0 ms)"),
            (Unit::Micros, &[21_310.0, 21_720.0, 22_040.0], "21.7 ms (21.3 ms to 22.0 ms)"),
            (Unit::Bytes, &[56.1e6], "56 MB"),
            (Unit::LimitBytes, &[805_306_368.0], "768 MiB"),
            (Unit::Percent, &[0.056, 0.061, 0.107], "0.061% (0.056% to 0.11%)"),
            (Unit::Factor, &[-0.879, 0.964, 1.0], "0.96 (-0.88 to 1.0)"),
            (Unit::Count, &[1_234.0], "1,234"),
            (Unit::Count, &[383_584.0, 451_478.0, 459_085.0], "450,000 (380,000 to 460,000)"),
            (Unit::Count, &[90_437.0, 90_727.0, 90_888.0], "90,700 (90,400 to 90,900)"),
        ] {
            assert_eq!(unit.format_rounded(&Spread::of(values).unwrap()), text);
        }
    }

    #[test]
    fn figures_have_three_digits_and_a_unit() {
        assert_eq!(micros(0.1234), "0.123 µs");
        assert_eq!(micros(19.46), "19.5 µs");
        assert_eq!(micros(-1378.0), "-1.38 ms");
        assert_eq!(micros(10_200_000.0), "10.2 s");
        assert_eq!(Unit::Bytes.format(631e6), "631 MB");
        assert_eq!(Unit::Percent.format(0.0), "0%");
        assert_eq!([1_234_567.0, 999.0, -1_234.0, -123.0].map(count), ["1,234,567", "999", "-1,234", "-123"]);
    }
}
