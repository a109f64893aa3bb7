//! Resolves YAML scalars to JSON values, as go-yaml v2 and Go's encoding/json do.

use serde_saphyr::granit_parser::{ScalarStyle, Tag};

use super::super::tree::Value;

/// The value of a scalar in YAML.
enum ScalarValue<'text> {
    Null,
    Bool(bool),
    /// Decimal digits, with a sign if negative.
    Integer(String),
    Float(f64),
    String(&'text str),
}

/// Returns `int` for the tag `!!int`. Unlike [`Tag::core_suffix`], also knows the tags of YAML 1.1.
pub(super) fn standard_name(tag: &Tag) -> Option<&str> {
    (tag.handle() == "tag:yaml.org,2002:").then_some(tag.suffix())
}

/// Converts a scalar to a JSON value.
///
/// # Errors
/// The text does not match its tag, or JSON has no such value. Returns the reason.
pub(super) fn resolve(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Result<Value, String> {
    let core_tag = tag.and_then(standard_name);
    let is_string = match (tag, core_tag) {
        (None, _) => style != ScalarStyle::Plain,
        (_, Some("binary")) => {
            return Err("!!binary is not supported; write the base64 text as a string".to_owned());
        }
        (_, Some(name)) => !matches!(name, "bool" | "int" | "float" | "null"),
        // With the tag `!`, go-yaml resolves even a quoted text as if it had no quotes.
        (Some(tag), None) => !(tag.handle().is_empty() && tag.suffix() == "!"),
    };
    if is_string {
        return Ok(Value::String(text.into()));
    }
    let scalar = resolve_plain(text)?;
    let matches_tag = match core_tag {
        Some("bool") => matches!(scalar, ScalarValue::Bool(_)),
        Some("int") => matches!(scalar, ScalarValue::Integer(_)),
        Some("float") => matches!(scalar, ScalarValue::Integer(_) | ScalarValue::Float(_)),
        Some("null") => matches!(scalar, ScalarValue::Null),
        _ => true,
    };
    if !matches_tag {
        return Err("the value does not match its tag".to_owned());
    }
    Ok(match scalar {
        ScalarValue::Null => Value::Null,
        ScalarValue::Bool(value) => Value::Bool(value),
        ScalarValue::Integer(text) => Value::Number(text.into()),
        ScalarValue::Float(value) if value.is_finite() => Value::Number(json_float(value).into()),
        ScalarValue::Float(_) => return Err("JSON has no such number; put it in quotes".to_owned()),
        ScalarValue::String(text) => Value::String(text.into()),
    })
}

/// Converts a key to the string that JSON requires: `5:` becomes "5", `on:` becomes "true".
///
/// # Errors
/// The value cannot be a key. Returns the reason.
pub(super) fn key_text(value: &Value) -> Result<Box<str>, &'static str> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Bool(value) => Ok(if *value { "true" } else { "false" }.into()),
        // go-yaml converts other numbers to floats or to types that the conversion to JSON rejects. No field
        // of a pod has such keys, so they are all rejected here.
        Value::Number(text) if text.parse::<i64>().is_ok() => Ok(text.clone()),
        Value::Number(_) => Err("a number that is not an int64 cannot be a key; put it in quotes"),
        Value::Null => Err("null cannot be a key"),
        Value::Array(_) | Value::Object(_) => Err("a list or mapping cannot be a key"),
    }
}

/// Resolves a scalar without quotes. Fails if it is an integer that is too large even for a float.
fn resolve_plain(text: &str) -> Result<ScalarValue<'_>, String> {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Ok(ScalarValue::Null),
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
            return Ok(ScalarValue::Bool(true));
        }
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            return Ok(ScalarValue::Bool(false));
        }
        ".nan" | ".NaN" | ".NAN" => return Ok(ScalarValue::Float(f64::NAN)),
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => {
            return Ok(ScalarValue::Float(f64::INFINITY));
        }
        "-.inf" | "-.Inf" | "-.INF" => return Ok(ScalarValue::Float(f64::NEG_INFINITY)),
        _ => {}
    }
    match text.as_bytes()[0] {
        b'.' => Ok(parse_float(text).map_or(ScalarValue::String(text), ScalarValue::Float)),
        b'0'..=b'9' | b'+' | b'-' => resolve_number(text),
        // Dates stay strings: go-yaml recognizes them, but keeps their text.
        _ => Ok(ScalarValue::String(text)),
    }
}

fn resolve_number(text: &str) -> Result<ScalarValue<'_>, String> {
    let digits = text.replace('_', "");
    match parse_integer(&digits) {
        ParsedInteger::Value(text) => Ok(ScalarValue::Integer(text)),
        // A decimal number becomes a float and loses digits. Floats end at 309 digits.
        ParsedInteger::TooLarge => parse_float(&digits)
            .map(ScalarValue::Float)
            .ok_or_else(|| format!("the integer of {} characters is too large", digits.len())),
        ParsedInteger::NotAnInteger => {
            Ok(parse_float(&digits).map_or(ScalarValue::String(text), ScalarValue::Float))
        }
    }
}

enum ParsedInteger {
    /// Decimal digits, with a sign if negative.
    Value(String),
    TooLarge,
    NotAnInteger,
}

/// Parses an integer like Go's `ParseInt(text, 0, 64)`, then `ParseUint`: the prefixes are 0x, 0o, 0b, and 0
/// for octal. Integers with a letter in the prefix and without a sign can have up to 128 bits.
fn parse_integer(text: &str) -> ParsedInteger {
    let (is_negative, is_signed, digits) = match text.as_bytes().first() {
        Some(b'-') => (true, true, &text[1..]),
        Some(b'+') => (false, true, &text[1..]),
        _ => (false, false, text),
    };
    let (radix, has_letter, digits) = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, true, &digits[2..]),
        [b'0', b'o' | b'O', ..] => (8, true, &digits[2..]),
        [b'0', b'b' | b'B', ..] => (2, true, &digits[2..]),
        [b'0', _, ..] => (8, false, &digits[1..]),
        _ => (10, false, digits),
    };
    if digits.is_empty() || !digits.chars().all(|c| c.is_digit(radix)) {
        return ParsedInteger::NotAnInteger;
    }
    let Ok(magnitude) = u128::from_str_radix(digits, radix) else { return ParsedInteger::TooLarge };
    let limit = match (is_negative, is_signed) {
        (true, _) => i64::MIN.unsigned_abs().into(),
        (false, true) => i64::MAX.unsigned_abs().into(),
        (false, false) => u64::MAX.into(),
    };
    if magnitude <= limit || (has_letter && !is_signed) {
        let sign = if is_negative && magnitude != 0 { "-" } else { "" };
        return ParsedInteger::Value(format!("{sign}{magnitude}"));
    }
    // go-yaml tries to parse what is too large as a float. With a letter in the prefix that fails, so it is a
    // string.
    if has_letter { ParsedInteger::NotAnInteger } else { ParsedInteger::TooLarge }
}

/// Parses a decimal number. Returns `None` for other texts and for numbers beyond the range of a float.
fn parse_float(text: &str) -> Option<f64> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (mantissa, exponent) = match unsigned.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, Some(exponent.strip_prefix(['-', '+']).unwrap_or(exponent))),
        None => (unsigned, None),
    };
    let all_digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let has_digits = !whole.is_empty() || !fraction.is_empty();
    if !has_digits || !all_digits(whole) || !all_digits(fraction) {
        return None;
    }
    if exponent.is_some_and(|exponent| exponent.is_empty() || !all_digits(exponent)) {
        return None;
    }
    text.parse().ok().filter(|value: &f64| value.is_finite())
}

/// Formats a float like Go's encoding/json: with as few digits as possible, and with an exponent below 1e-6
/// and from 1e21 on.
fn json_float(value: f64) -> String {
    let magnitude = value.abs();
    if magnitude == 0.0 || (1e-6..1e21).contains(&magnitude) {
        return format!("{value}");
    }
    // Go writes the sign of a positive exponent, Rust does not.
    let text = format!("{value:e}");
    if text.contains("e-") { text } else { text.replace('e', "e+") }
}
