//! Formats durations as kubectl prints them, such as `5m` or `2d3h`, for tables and for the state of the
//! server. Parses those that users give.

use std::time::{Duration, Instant};

/// Parses a duration such as `500ms` or `1m30s`. As in kubectl, a number without a unit means seconds.
pub fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    if let Ok(seconds) = text.parse::<u32>() {
        return Ok(Duration::from_secs(seconds.into()));
    }
    let parsed: jiff::SignedDuration =
        text.parse().map_err(|_| "not a duration; give one like 500ms, 5s or 1m")?;
    parsed.try_into().map_err(|_| "a duration cannot be negative")
}

/// Formats a duration in one or two units. Longer durations get larger units.
pub fn format_duration(seconds: i64) -> String {
    // A timestamp lies in the future if the clock that made it is ahead of this one.
    let seconds = seconds.max(0);
    let minutes = seconds / 60;
    let hours = minutes / 60;
    let days = hours / 24;
    let years = days / 365;

    if minutes < 2 {
        format!("{seconds}s")
    } else if minutes < 10 {
        two_units(minutes, 'm', seconds % 60, 's')
    } else if hours < 3 {
        format!("{minutes}m")
    } else if hours < 8 {
        two_units(hours, 'h', minutes % 60, 'm')
    } else if days < 2 {
        format!("{hours}h")
    } else if days < 8 {
        two_units(days, 'd', hours % 24, 'h')
    } else if years < 2 {
        format!("{days}d")
    } else if years < 8 {
        two_units(years, 'y', days % 365, 'd')
    } else {
        format!("{years}y")
    }
}

/// Formats a duration such as `2d3h`. Omits the smaller part if it is zero.
fn two_units(whole: i64, unit: char, part: i64, part_unit: char) -> String {
    match part {
        0 => format!("{whole}{unit}"),
        _ => format!("{whole}{unit}{part}{part_unit}"),
    }
}

/// Formats the time that has passed since `earlier`.
pub fn format_age(earlier: Instant, now: Instant) -> String {
    format_duration(whole_seconds(now.saturating_duration_since(earlier)))
}

/// Describes when the next attempt follows a failure. `at` is `None` or in the past during an attempt.
pub fn describe_next_attempt(at: Option<Instant>, now: Instant) -> String {
    let delay = at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now));
    if delay.is_zero() {
        return "trying now".to_owned();
    }
    // Rounded up, so that the attempt is not later than announced.
    let seconds = whole_seconds(delay) + i64::from(delay.subsec_nanos() > 0);
    format!("next attempt in {}", format_duration(seconds))
}

fn whole_seconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_secs()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_is_in_seconds_by_default_and_not_negative() {
        assert_eq!(parse_duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(parse_duration("1m30s"), Ok(Duration::from_secs(90)));
        assert_eq!(parse_duration("5"), Ok(Duration::from_secs(5)));
        assert!(parse_duration("-5s").is_err());
    }

    #[test]
    fn next_attempt_is_announced_until_it_begins() {
        let now = Instant::now();
        let after = |millis| describe_next_attempt(Some(now + Duration::from_millis(millis)), now);
        assert_eq!(after(100), "next attempt in 1s");
        assert_eq!(after(29_500), "next attempt in 30s");
        assert_eq!(after(30_000), "next attempt in 30s");
        assert_eq!(after(0), "trying now");
        assert_eq!(describe_next_attempt(None, now), "trying now");
    }

    #[test]
    fn longer_durations_have_larger_units() {
        let day = 86_400;
        let cases = [
            (-3, "0s"),
            (0, "0s"),
            (119, "119s"),
            (120, "2m"),
            (125, "2m5s"),
            (600, "10m"),
            (10_799, "179m"),
            (10_800, "3h"),
            (11_100, "3h5m"),
            (28_800, "8h"),
            (172_799, "47h"),
            (172_800, "2d"),
            (2 * day + 3_600, "2d1h"),
            (8 * day, "8d"),
            (729 * day, "729d"),
            (730 * day, "2y"),
            (735 * day, "2y5d"),
            (2_920 * day, "8y"),
            (2_990 * day, "8y"),
        ];
        for (seconds, expected) in cases {
            assert_eq!(format_duration(seconds), expected, "{seconds} s");
        }
    }
}
