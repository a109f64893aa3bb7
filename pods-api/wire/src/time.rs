//! Conversion of times: JSON has RFC 3339 text, protobuf has whole seconds since 1970.

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, Time};

const UNIX_EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// 0001-01-01T00:00:00Z, the zero value of Go's `time.Time`. In Kubernetes it means that the time is not set.
const ZERO_TIME_SECONDS: i64 = -62_135_596_800;

/// 9999-12-31T23:59:59Z, the last time that [`format_rfc3339`] can write.
pub const LAST_RFC3339_SECOND: i64 = 253_402_300_799;

/// Converts RFC 3339 text to seconds since 1970 and drops fractions of a second. Returns `Some(None)` for the
/// zero time, and `None` for a text that is not a time.
///
/// jiff has a parser, too, but it accepts texts that Kubernetes rejects: with a space instead of `T`, with
/// lower case letters, or without a time.
pub fn parse_rfc3339(text: &str) -> Option<Option<i64>> {
    let bytes = text.as_bytes();
    let shape = bytes.get(..19)?;
    for (at, expected) in [(4, b'-'), (7, b'-'), (10, b'T'), (13, b':'), (16, b':')] {
        if shape[at] != expected {
            return None;
        }
    }
    let number = |from: usize, to: usize| digits(&shape[from..to]);
    let date = Date::new(number(0, 4)? as i16, number(5, 7)? as i8, number(8, 10)? as i8).ok()?;
    let time = Time::new(number(11, 13)? as i8, number(14, 16)? as i8, number(17, 19)? as i8, 0).ok()?;
    let offset = offset_seconds(skip_fraction(&bytes[19..])?)?;
    let seconds = DateTime::from_parts(date, time).duration_since(UNIX_EPOCH).as_secs() - offset;
    Some((seconds != ZERO_TIME_SECONDS).then_some(seconds))
}

/// Converts seconds since 1970 to RFC 3339 text in UTC. Returns `None` for a year that does not have four
/// digits.
pub fn format_rfc3339(seconds: i64) -> Option<String> {
    // jiff supports the years from -9999 to 9999.
    let time = UNIX_EPOCH.checked_add(SignedDuration::from_secs(seconds)).ok()?;
    (time.year() >= 0).then(|| format!("{time}Z"))
}

fn digits(bytes: &[u8]) -> Option<u16> {
    bytes.iter().try_fold(0, |value, byte| byte.is_ascii_digit().then(|| value * 10 + u16::from(byte - b'0')))
}

fn skip_fraction(rest: &[u8]) -> Option<&[u8]> {
    let Some(fraction) = rest.strip_prefix(b".").or_else(|| rest.strip_prefix(b",")) else {
        return Some(rest);
    };
    let len = fraction.iter().take_while(|byte| byte.is_ascii_digit()).count();
    (len > 0).then(|| &fraction[len..])
}

fn offset_seconds(offset: &[u8]) -> Option<i64> {
    let (sign, rest) = match offset {
        [b'Z'] => return Some(0),
        [b'+', rest @ ..] => (1, rest),
        [b'-', rest @ ..] => (-1, rest),
        _ => return None,
    };
    let [h1, h2, b':', m1, m2] = *rest else { return None };
    let hours = digits(&[h1, h2])?;
    let minutes = digits(&[m1, m2])?;
    (hours <= 24 && minutes < 60).then(|| sign * (i64::from(hours) * 3600 + i64::from(minutes) * 60))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_become_whole_seconds() {
        for (text, seconds) in [
            ("1970-01-01T00:00:00Z", 0),
            ("1969-12-31T23:59:59Z", -1),
            ("2026-07-01T12:30:15.999999999Z", 1_782_909_015),
            ("2026-07-01T14:30:15+02:00", 1_782_909_015),
            ("2026-07-01T05:00:15-07:30", 1_782_909_015),
            ("9999-12-31T23:59:59Z", 253_402_300_799),
            ("9999-12-31T23:59:59-23:59", 253_402_300_799 + 86_340),
            ("0000-01-01T00:00:00Z", -62_167_219_200),
        ] {
            assert_eq!(parse_rfc3339(text), Some(Some(seconds)), "{text}");
        }
    }

    #[test]
    fn zero_time_is_not_set() {
        assert_eq!(parse_rfc3339("0001-01-01T00:00:00Z"), Some(None));
        assert_eq!(parse_rfc3339("0001-01-01T01:00:00+01:00"), Some(None));
    }

    #[test]
    fn other_texts_are_rejected() {
        for text in [
            "",
            "2026-07-01",
            "2026-07-01 12:30:15Z",
            "2026-07-01t12:30:15z",
            "2026-07-01T12:30:15",
            "2026-07-01T12:30:15.Z",
            "2026-07-01T12:30:60Z",
            "2026-02-29T00:00:00Z",
            "2026-13-01T00:00:00Z",
            "2026-07-01T12:30:15+0200",
            "2026-07-01T12:30:15+02:60",
            "2026-07-01T12:30:15Z ",
            "+026-07-01T12:30:15Z",
        ] {
            assert_eq!(parse_rfc3339(text), None, "{text}");
        }
    }

    #[test]
    fn times_are_written_in_utc() {
        assert_eq!(format_rfc3339(0).unwrap(), "1970-01-01T00:00:00Z");
        assert_eq!(format_rfc3339(1_782_909_015).unwrap(), "2026-07-01T12:30:15Z");
        assert_eq!(format_rfc3339(-62_167_219_200).unwrap(), "0000-01-01T00:00:00Z");
        assert_eq!(format_rfc3339(LAST_RFC3339_SECOND).unwrap(), "9999-12-31T23:59:59Z");
        assert_eq!(format_rfc3339(LAST_RFC3339_SECOND + 1), None);
        assert_eq!(format_rfc3339(i64::MAX), None);
        assert_eq!(format_rfc3339(i64::MIN), None);
    }

    proptest::proptest! {
        #[test]
        fn text_and_seconds_round_trip(seconds in -62_135_596_799_i64..253_402_300_800) {
            let text = format_rfc3339(seconds).unwrap();
            proptest::prop_assert_eq!(parse_rfc3339(&text), Some(Some(seconds)));
        }
    }
}
