//! Numbers that strings hold: integers, and decimal numbers with 17 places after the point.
//!
//! Sums of decimal numbers are exact, so 0.1 + 0.2 is 0.3, and every replica computes the same on every processor. Redis adds
//! binary numbers of 80 bits and prints 17 places. For numbers below 100 with few places the result is the same; above that,
//! Redis may print digits that come from rounding.

use std::fmt;

/// The places after the point.
const PLACES: usize = 17;
const ONE: i128 = 10_i128.pow(PLACES as u32);

/// The integer that a text stands for. As in Redis there is one text for each: no `+`, no space, no zero in front.
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    let is_canonical = match digits {
        [b'0'] => digits.len() == text.len(),
        [b'1'..=b'9', ..] => true,
        _ => false,
    };
    str::from_utf8(text).ok().filter(|_| is_canonical)?.parse().ok()
}

/// A number with 17 places after the point, between about -10²¹ and 10²¹.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Decimal(i128);

/// Why a text is no [`Decimal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecimalError {
    /// It is no number.
    NotANumber,
    /// It is infinite, or too large.
    TooLarge,
}

impl Decimal {
    /// The number that a text stands for: digits with a point or an exponent or both. Places beyond the 17th are rounded.
    ///
    /// # Errors
    /// See [`DecimalError`].
    pub fn parse(text: &[u8]) -> Result<Decimal, DecimalError> {
        let (is_negative, text) = match text {
            [b'-', rest @ ..] => (true, rest),
            [b'+', rest @ ..] => (false, rest),
            _ => (false, text),
        };
        if text.eq_ignore_ascii_case(b"inf") || text.eq_ignore_ascii_case(b"infinity") {
            return Err(DecimalError::TooLarge);
        }
        let (digits, exponent) = match text.iter().position(|byte| matches!(byte, b'e' | b'E')) {
            Some(at) => (&text[..at], parse_exponent(&text[at + 1..])?),
            None => (text, 0),
        };
        let (whole, fraction) = match digits.iter().position(|byte| *byte == b'.') {
            Some(at) => (&digits[..at], &digits[at + 1..]),
            None => (digits, &[][..]),
        };
        let is_number = whole.iter().chain(fraction).all(u8::is_ascii_digit);
        if !is_number || (whole.is_empty() && fraction.is_empty()) {
            return Err(DecimalError::NotANumber);
        }
        let units = units(whole, fraction, exponent).ok_or(DecimalError::TooLarge)?;
        Ok(Decimal(if is_negative { -units } else { units }))
    }

    /// The sum, if it is not too large.
    pub fn plus(self, other: Decimal) -> Option<Decimal> {
        self.0.checked_add(other.0).map(Decimal)
    }

    /// As bytes, for [`crate::wire`].
    pub(crate) fn to_le_bytes(self) -> [u8; 16] {
        self.0.to_le_bytes()
    }

    pub(crate) fn from_le_bytes(bytes: [u8; 16]) -> Decimal {
        Decimal(i128::from_le_bytes(bytes))
    }
}

fn parse_exponent(text: &[u8]) -> Result<i64, DecimalError> {
    let digits = text.strip_prefix(b"+").or(text.strip_prefix(b"-")).unwrap_or(text);
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return Err(DecimalError::NotANumber);
    }
    let size = digits
        .iter()
        .fold(0_i64, |sum, digit| sum.saturating_mul(10).saturating_add(i64::from(digit - b'0')));
    Ok(if text.starts_with(b"-") { -size } else { size })
}

/// The number in units of the last place, rounded, if it is not too large.
fn units(whole: &[u8], fraction: &[u8], exponent: i64) -> Option<i128> {
    // The place of the point among the digits, and then the number of digits that count.
    let point = (whole.len() as i64).saturating_add(exponent);
    let count = point.saturating_add(PLACES as i64);
    let mut digits = whole.iter().chain(fraction).map(|digit| i128::from(digit - b'0'));
    let mut units = 0_i128;
    let mut taken = 0;
    while taken < count {
        let Some(digit) = digits.next() else { break };
        units = units.checked_mul(10)?.checked_add(digit)?;
        taken += 1;
    }
    if taken < count && units != 0 {
        let zeros = u32::try_from(count - taken).ok()?;
        units = units.checked_mul(10_i128.checked_pow(zeros)?)?;
    }
    // A half is rounded up. If `count` is negative, the number is less than a tenth of a unit.
    let rounds_up = count >= 0 && digits.next().is_some_and(|digit| digit >= 5);
    units.checked_add(i128::from(rounds_up))
}

impl fmt::Display for Decimal {
    /// Writes no zeros at the end, and no point behind a whole number.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = self.0.unsigned_abs();
        let (whole, fraction) = (size / ONE.unsigned_abs(), size % ONE.unsigned_abs());
        let sign = if self.0 < 0 { "-" } else { "" };
        write!(f, "{sign}{whole}")?;
        if fraction > 0 {
            let places = format!("{fraction:0PLACES$}");
            write!(f, ".{}", places.trim_end_matches('0'))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(text: &str) -> String {
        match Decimal::parse(text.as_bytes()) {
            Ok(number) => number.to_string(),
            Err(error) => format!("{error:?}"),
        }
    }

    #[test]
    fn numbers_are_read_in_all_their_forms() {
        for (text, number) in [
            ("10.50", "10.5"),
            ("5.0e3", "5000"),
            ("-3", "-3"),
            (".5", "0.5"),
            ("5.", "5"),
            ("12e-1", "1.2"),
            ("0.000000000000000005", "0.00000000000000001"),
            ("0.000000000000000004", "0"),
            ("1e-40", "0"),
            ("0e999999999999999999999", "0"),
            ("1e21", "1000000000000000000000"),
            ("1e23", "TooLarge"),
            ("-inf", "TooLarge"),
            ("", "NotANumber"),
            (".", "NotANumber"),
            (" 1", "NotANumber"),
            ("1e", "NotANumber"),
            ("nan", "NotANumber"),
        ] {
            assert_eq!(shown(text), number, "{text}");
        }
    }

    #[test]
    fn an_integer_has_one_text() {
        let limits = [i64::MIN, -1, 0, 7, i64::MAX];
        assert!(limits.iter().all(|it| parse_integer(it.to_string().as_bytes()) == Some(*it)));
        for text in ["", "-", "-0", "+1", "01", " 1", "1 ", "1a", "9223372036854775808"] {
            assert_eq!(parse_integer(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn sums_are_exact() {
        let [a, b] = ["0.1", "0.2"].map(|text| Decimal::parse(text.as_bytes()).unwrap());
        assert_eq!(a.plus(b).unwrap().to_string(), "0.3");
    }
}
