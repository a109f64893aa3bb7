//! Quantities such as `500m`, `1536Mi` and `1e3`: parsing, formatting, rounding and comparison, with the same
//! results as `resource.Quantity` of Kubernetes.
//!
//! Kubernetes accepts decimal quantities with any number of digits, so `kube-quantity` and 128-bit integers
//! are not enough. The arithmetic here works on decimal digits and is exact. It never expands the exponent,
//! so it takes time linear in the length of the text.

use std::cmp::Ordering;
use std::fmt;

/// The exponent of the finest unit. Quantities are rounded up to it.
const NANO: i64 = -9;
/// The exponent of the finest unit for resources.
const MILLI: i64 = -3;
/// Kubernetes calculates with int64 if a number has at most this many digits.
const MAX_INT64_DIGITS: usize = 18;

const DECIMAL_SUFFIXES: [(&str, i64); 10] =
    [("n", -9), ("u", -6), ("m", -3), ("", 0), ("k", 3), ("M", 6), ("G", 9), ("T", 12), ("P", 15), ("E", 18)];
const BINARY_SUFFIXES: [(&str, u32); 6] =
    [("Ki", 10), ("Mi", 20), ("Gi", 30), ("Ti", 40), ("Pi", 50), ("Ei", 60)];

/// The kind of suffix that a quantity was written with. Its canonical text has the same kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SuffixKind {
    /// `m`, `k`, `M`, …, or none.
    Decimal,
    /// `e3`, `E-9`, ….
    Exponent,
    /// `Ki`, `Mi`, ….
    Binary,
}

/// A number with a suffix. Comparison is by value: `1` equals `1000m`.
#[derive(Debug, Clone)]
pub struct Quantity {
    has_minus: bool,
    /// ASCII digits without leading zeros. Empty for zero.
    digits: Vec<u8>,
    /// The value is `digits` × 10^`exponent`.
    exponent: i64,
    suffix_kind: SuffixKind,
    /// The original text, if Kubernetes keeps it instead of writing the canonical text.
    original: Option<Box<str>>,
}

/// Why a text is not a quantity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum QuantityError {
    /// The text is empty or white space.
    #[error("a quantity must not be empty")]
    Empty,
    /// The text has a character that no quantity has, or has it in the wrong position.
    #[error(
        "a quantity is a number with an optional suffix (m, k, M, G, T, Ki, Mi, Gi, Ti), such as 500m or 1.5Gi"
    )]
    Format,
    /// The suffix is unknown.
    #[error(
        "the suffix of a quantity is one of n u m k M G T P E Ki Mi Gi Ti Pi Ei, or an exponent such as e3"
    )]
    Suffix,
}

impl Quantity {
    /// Parses a quantity. Like Kubernetes, this ignores white space around it, and accepts a sign or a suffix
    /// without digits as zero.
    ///
    /// # Errors
    /// The text is not a quantity.
    pub fn parse(text: &str) -> Result<Self, QuantityError> {
        let text = text.trim();
        if text.is_empty() {
            return Err(QuantityError::Empty);
        }
        let (has_minus, unsigned) = match text.as_bytes()[0] {
            b'-' => (true, &text[1..]),
            b'+' => (false, &text[1..]),
            _ => (false, text),
        };
        let (whole, rest) = split_digits(unsigned);
        let (fraction, suffix) = match rest.strip_prefix('.') {
            Some(rest) => split_digits(rest),
            None => ("", rest),
        };
        let whole = whole.trim_start_matches('0');
        let (suffix_kind, power) = parse_suffix(suffix)?;
        let mut quantity = Self {
            has_minus,
            digits: [whole, fraction].concat().into_bytes(),
            exponent: -i64::try_from(fraction.len()).map_err(|_| QuantityError::Format)?,
            suffix_kind,
            original: None,
        };
        if quantity.keeps_text(whole, fraction, power) {
            quantity.original = Some(text.into());
        }
        match suffix_kind {
            SuffixKind::Binary => quantity.multiply(1 << power),
            SuffixKind::Decimal | SuffixKind::Exponent => quantity.exponent += power,
        }
        quantity.strip_leading_zeros();
        quantity.round_away_from_zero(NANO);
        if suffix_kind == SuffixKind::Binary && quantity.magnitude() > Self::max_binary().magnitude() {
            quantity = Self { has_minus, ..Self::max_binary() };
        }
        Ok(quantity)
    }

    /// Whether Kubernetes keeps the original text of the quantity. It does so if it assumes that the text is
    /// canonical. It also assumes this of `+1` and `1.500`. `self` has the digits as written.
    fn keeps_text(&self, whole: &str, fraction: &str, power: i64) -> bool {
        // Kubernetes counts a missing integer part as one digit.
        let digit_count = whole.len().max(1) + fraction.len();
        match self.suffix_kind {
            SuffixKind::Binary => {
                let fits = digit_count + power as usize * 3 / 10 < 15;
                fits && fraction.is_empty() && self.last_three_bits() != 0
            }
            SuffixKind::Decimal | SuffixKind::Exponent => {
                let exponent = power - fraction.len() as i64;
                digit_count <= MAX_INT64_DIGITS
                    && (NANO..=i64::from(i32::MAX)).contains(&exponent)
                    && exponent % 3 == 0
                    && !self.digits.ends_with(b"000")
                    && !whole.is_empty()
            }
        }
    }

    /// Rounds away from zero to a thousandth, as the API server does for every resource.
    pub fn round_up_to_milli(&mut self) {
        if self.exponent < MILLI {
            self.original = None;
            self.round_away_from_zero(MILLI);
        }
    }

    /// The value, rounded away from zero, as `Value` of Kubernetes returns it. `None` if it does not fit.
    pub fn whole_units(&self) -> Option<i64> {
        self.in_units_of(0)
    }

    /// The same in thousandths, as `MilliValue` returns it.
    pub fn thousandths(&self) -> Option<i64> {
        self.in_units_of(MILLI)
    }

    fn in_units_of(&self, unit: i64) -> Option<i64> {
        if self.is_zero() {
            return Some(0);
        }
        let mut rounded = self.clone();
        rounded.round_away_from_zero(unit);
        let (digits, exponent) = rounded.normalized();
        let value: i64 = std::str::from_utf8(digits).ok()?.parse().ok()?;
        let factor = 10_i64.checked_pow(u32::try_from(exponent - unit).ok()?)?;
        value.checked_mul(if self.has_minus { -factor } else { factor })
    }

    /// Adds two quantities. The sum has the kind of suffix of `self`. If the sum does not fit in 128 bits,
    /// returns the greater of the two.
    #[must_use]
    pub fn plus(self, other: &Self) -> Self {
        let exponent = self.exponent.min(other.exponent);
        let scaled = |amount: &Self| -> Option<i128> {
            let digits = std::str::from_utf8(&amount.digits).ok()?;
            let value: i128 = if digits.is_empty() { 0 } else { digits.parse().ok()? };
            let factor = 10_i128.checked_pow(u32::try_from(amount.exponent - exponent).ok()?)?;
            value.checked_mul(if amount.has_minus { -factor } else { factor })
        };
        let Some(sum) = scaled(&self).zip(scaled(other)).and_then(|(a, b)| a.checked_add(b)) else {
            return if self < *other { other.clone() } else { self };
        };
        let mut digits = sum.unsigned_abs().to_string().into_bytes();
        digits.retain(|_| sum != 0);
        Self { has_minus: sum < 0, digits, exponent, suffix_kind: self.suffix_kind, original: None }
    }

    /// Whether the value is below zero.
    #[must_use]
    pub fn is_negative(&self) -> bool {
        self.has_minus && !self.is_zero()
    }

    /// Whether the value is zero.
    #[must_use]
    pub fn is_zero(&self) -> bool {
        self.digits.is_empty()
    }

    /// The largest quantity with a binary suffix. Larger ones are reduced to it, as in Kubernetes.
    fn max_binary() -> Self {
        Self {
            has_minus: false,
            digits: i64::MAX.to_string().into_bytes(),
            exponent: 0,
            suffix_kind: SuffixKind::Binary,
            original: None,
        }
    }

    /// The low three bits of the digits as an integer. Three digits determine them, because 1000 is divisible
    /// by 8.
    fn last_three_bits(&self) -> u32 {
        let tail = &self.digits[self.digits.len().saturating_sub(3)..];
        tail.iter().fold(0, |value, digit| value * 10 + u32::from(digit - b'0')) & 7
    }

    fn strip_leading_zeros(&mut self) {
        let zeros = self.digits.iter().take_while(|digit| **digit == b'0').count();
        self.digits.drain(..zeros);
    }

    /// Multiplies the digits. `factor` is at most 2^60.
    fn multiply(&mut self, factor: u64) {
        let mut carry = 0_u64;
        for digit in self.digits.iter_mut().rev() {
            // At most 9 × 2^60 + 2^60, which fits in 64 bits.
            let product = u64::from(*digit - b'0') * factor + carry;
            *digit = b'0' + (product % 10) as u8;
            carry = product / 10;
        }
        if carry > 0 {
            let mut digits = carry.to_string().into_bytes();
            digits.append(&mut self.digits);
            self.digits = digits;
        }
    }

    /// Rounds away from zero to a multiple of 10^`unit`.
    fn round_away_from_zero(&mut self, unit: i64) {
        if self.exponent >= unit || self.is_zero() {
            return;
        }
        let dropped = usize::try_from(unit - self.exponent).unwrap_or(usize::MAX).min(self.digits.len());
        let kept = self.digits.len() - dropped;
        let is_inexact = self.digits[kept..].iter().any(|digit| *digit != b'0');
        self.digits.truncate(kept);
        self.exponent = unit;
        if is_inexact {
            self.increment();
        }
    }

    fn increment(&mut self) {
        for digit in self.digits.iter_mut().rev() {
            if *digit < b'9' {
                *digit += 1;
                return;
            }
            *digit = b'0';
        }
        self.digits.insert(0, b'1');
    }

    /// Returns the digits without trailing zeros, and their exponent.
    fn normalized(&self) -> (&[u8], i64) {
        let zeros = self.digits.iter().rev().take_while(|digit| **digit == b'0').count();
        (&self.digits[..self.digits.len() - zeros], self.exponent + zeros as i64)
    }

    /// The absolute value, in a form that can be compared: the place of the first digit, and the digits. If
    /// the first digits have the same place, the digits can be compared like strings.
    fn magnitude(&self) -> (i64, &[u8]) {
        let (digits, exponent) = self.normalized();
        let place = if digits.is_empty() { i64::MIN } else { digits.len() as i64 + exponent };
        (place, digits)
    }

    /// Returns the value if it is written with a binary suffix. Only integers from 1,024 on are.
    fn as_binary_integer(&self) -> Option<u64> {
        let (digits, exponent) = self.normalized();
        if self.suffix_kind != SuffixKind::Binary || exponent < 0 {
            return None;
        }
        let digits = std::str::from_utf8(digits).ok()?;
        let value =
            digits.parse::<u64>().ok()?.checked_mul(10_u64.checked_pow(u32::try_from(exponent).ok()?)?)?;
        (value >= 1024).then_some(value)
    }

    /// Writes an integer with the largest suffix that leaves no fraction.
    fn write_binary(f: &mut fmt::Formatter<'_>, value: u64) -> fmt::Result {
        let divides = |(_, power): &&(&str, u32)| value.trailing_zeros() >= *power;
        let (suffix, power) = BINARY_SUFFIXES.iter().rfind(divides).unwrap_or(&("", 0));
        write!(f, "{}{suffix}", value >> power)
    }

    fn write_decimal(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (digits, exponent) = self.normalized();
        let zeros = exponent.rem_euclid(3) as usize;
        let exponent = exponent - zeros as i64;
        for digit in digits {
            write!(f, "{}", digit - b'0')?;
        }
        f.write_str(&"00"[..zeros])?;
        // This includes quantities with a binary suffix that are below 1,024 or have a fraction.
        let suffix = (self.suffix_kind != SuffixKind::Exponent)
            .then(|| DECIMAL_SUFFIXES.iter().find(|(_, power)| *power == exponent))
            .flatten();
        match suffix {
            Some((suffix, _)) => f.write_str(suffix),
            None if exponent == 0 => Ok(()),
            None => write!(f, "e{exponent}"),
        }
    }
}

impl fmt::Display for Quantity {
    /// Writes the canonical text: an integer with the largest possible suffix.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(original) = &self.original {
            return f.write_str(original);
        }
        if self.is_zero() {
            return f.write_str("0");
        }
        if self.has_minus {
            f.write_str("-")?;
        }
        match self.as_binary_integer() {
            Some(value) => Self::write_binary(f, value),
            None => self.write_decimal(f),
        }
    }
}

impl Ord for Quantity {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self.is_negative(), other.is_negative()) {
            (false, false) => self.magnitude().cmp(&other.magnitude()),
            (true, true) => other.magnitude().cmp(&self.magnitude()),
            (true, false) => Ordering::Less,
            (false, true) => Ordering::Greater,
        }
    }
}

impl PartialOrd for Quantity {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Quantity {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Quantity {}

fn split_digits(text: &str) -> (&str, &str) {
    let end = text.bytes().position(|byte| !byte.is_ascii_digit()).unwrap_or(text.len());
    text.split_at(end)
}

/// Returns the kind of a suffix and its exponent, to base two for a binary suffix and to base ten otherwise.
fn parse_suffix(suffix: &str) -> Result<(SuffixKind, i64), QuantityError> {
    if let Some((_, power)) = DECIMAL_SUFFIXES.iter().find(|(known, _)| *known == suffix) {
        return Ok((SuffixKind::Decimal, *power));
    }
    if let Some((_, power)) = BINARY_SUFFIXES.iter().find(|(known, _)| *known == suffix) {
        return Ok((SuffixKind::Binary, i64::from(*power)));
    }
    if let Some(exponent) = suffix.strip_prefix(['e', 'E']) {
        // Kubernetes truncates a larger exponent to 32 bits and gets a different number. It is rejected here.
        let power = exponent.parse::<i32>().map_err(|_| QuantityError::Suffix)?;
        return Ok((SuffixKind::Exponent, i64::from(power)));
    }
    let is_suffix = |byte: u8| b"eEinumkKMGTP".contains(&byte);
    Err(if suffix.bytes().all(is_suffix) { QuantityError::Suffix } else { QuantityError::Format })
}

#[cfg(test)]
mod tests;
