//! The scores of sorted sets: floating-point numbers of 64 bits that have an order, and the texts that Valkey has for them.

use std::fmt;

/// A number that is not NaN. It may be infinite. There is one zero.
///
/// It is kept as an integer that has the same order, so that scores can be a part of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Score(u64);

const SIGN: u64 = 1 << 63;

impl Default for Score {
    fn default() -> Self {
        Score::ZERO
    }
}

impl Score {
    /// 0.
    pub const ZERO: Score = Score(SIGN);
    /// 1.
    pub const ONE: Score = Score(1_f64.to_bits() | SIGN);
    /// Below all others.
    pub const LOWEST: Score = Score(!f64::NEG_INFINITY.to_bits());
    /// Above all others.
    pub const HIGHEST: Score = Score(f64::INFINITY.to_bits() | SIGN);

    /// The score of a number, unless that is NaN.
    pub fn new(number: f64) -> Option<Score> {
        // -0.0 + 0.0 is 0.0.
        let bits = (number + 0.0).to_bits();
        (!number.is_nan()).then_some(Score(if bits & SIGN == 0 { bits | SIGN } else { !bits }))
    }

    /// The number.
    pub fn get(self) -> f64 {
        f64::from_bits(if self.0 & SIGN == 0 { !self.0 } else { self.0 & !SIGN })
    }

    /// The score that a text stands for. A finite number that is too large is none.
    pub fn parse(text: &[u8]) -> Option<Score> {
        let number: f64 = str::from_utf8(text).ok()?.parse().ok()?;
        let is_infinity = text.iter().any(|byte| byte.eq_ignore_ascii_case(&b'i'));
        Score::new(number).filter(|_| number.is_finite() || is_infinity)
    }

    /// Eight bytes that have the same order.
    pub(crate) fn to_be_bytes(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }

    /// The score with these bytes, if they are one's.
    pub(crate) fn from_be_bytes(bytes: [u8; 8]) -> Option<Score> {
        let score = Score(u64::from_be_bytes(bytes));
        (score >= Score::LOWEST && score <= Score::HIGHEST).then_some(score)
    }

    /// Eight bytes that are behind those of this score, and not behind those of any higher one.
    pub(crate) fn behind(self) -> [u8; 8] {
        (self.0 + 1).to_be_bytes()
    }
}

/// Whole numbers up to this size are told with all their digits.
const WHOLE_MAX: f64 = (1_u64 << 62) as f64;

impl fmt::Display for Score {
    /// Writes the fewest digits that give the same number back, with an exponent where Valkey has one.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = self.get();
        if number.is_infinite() {
            return f.write_str(if number > 0.0 { "inf" } else { "-inf" });
        }
        if number.fract() == 0.0 && number.abs() <= WHOLE_MAX {
            return write!(f, "{}", number as i64);
        }
        let text = format!("{number:e}");
        let Some((digits, exponent)) = text.split_once('e') else { return f.write_str(&text) };
        let exponent: i32 = exponent.parse().unwrap_or_default();
        // The power of ten of the last digit.
        let last = exponent + 1 - digits.bytes().filter(u8::is_ascii_digit).count() as i32;
        if (-6..=7).contains(&last) || (last < 0 && exponent.abs() < 4) {
            return write!(f, "{number}");
        }
        write!(f, "{digits}e{exponent:+}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_are_in_the_order_of_their_numbers() {
        let numbers = [f64::NEG_INFINITY, -1e300, -1.5, -1e-300, 0.0, 1e-300, 1.0, 1e300];
        let scores: Vec<Score> = numbers.into_iter().filter_map(Score::new).collect();
        assert!(scores.is_sorted() && scores.len() == numbers.len());
        for (score, number) in scores.iter().zip(numbers) {
            assert_eq!(score.get(), number);
            assert_eq!(Score::from_be_bytes(score.to_be_bytes()), Some(*score));
            assert!(score.to_be_bytes() < score.behind());
        }
        assert_eq!(Score::new(f64::NAN), None);
        assert_eq!(Score::new(-0.0), Some(Score::ZERO));
        assert_eq!([Score::ONE.get(), Score::HIGHEST.get()], [1.0, f64::INFINITY]);
        assert_eq!(Score::LOWEST.get(), f64::NEG_INFINITY);
    }

    #[test]
    fn scores_are_told_as_valkey_tells_them() {
        for (text, told) in [
            ("1", "1"),
            ("-2.50", "-2.5"),
            ("0.1", "0.1"),
            ("1e3", "1000"),
            ("1e16", "10000000000000000"),
            ("1e19", "1e+19"),
            ("0.0001", "0.0001"),
            ("0.0000001", "1e-7"),
            ("+inf", "inf"),
            ("-Infinity", "-inf"),
            ("-0", "0"),
        ] {
            assert_eq!(Score::parse(text.as_bytes()).unwrap().to_string(), told, "{text}");
        }
        for text in ["", " 1", "1 ", "nan", "x", "1e999"] {
            assert_eq!(Score::parse(text.as_bytes()), None, "{text}");
        }
    }
}
