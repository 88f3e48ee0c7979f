//! Numbers, switches and times as Go reads them.

/// Reads a switch: `1`, `t`, `True`, and so on.
pub fn switch(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Reads a whole number. It may be hexadecimal (`0x`), octal (`0o` or `0`) or binary (`0b`), and have `_` between its digits.
pub fn whole(text: &str) -> Option<i128> {
    let (is_negative, digits) = match text.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let lower = digits.to_ascii_lowercase();
    let (radix, digits) = match lower.as_bytes() {
        [b'0', b'x', ..] => (16, &lower[2..]),
        [b'0', b'b', ..] => (2, &lower[2..]),
        [b'0', b'o', ..] => (8, &lower[2..]),
        [b'0', _, ..] => (8, &lower[1..]),
        _ => (10, lower.as_str()),
    };
    let is_apart = digits.split('_').all(|part| !part.is_empty());
    if !is_apart || digits.contains(['-', '+']) {
        return None;
    }
    let number = i128::from_str_radix(&digits.replace('_', ""), radix).ok()?;
    Some(if is_negative { -number } else { number })
}

/// Writes a time with its unit, as in a flag. Go's YAML has it in nanoseconds.
pub fn time_of_nanoseconds(nanoseconds: i64) -> String {
    const SECOND: i64 = 1_000_000_000;
    match nanoseconds {
        0 => "0".into(),
        1.. if nanoseconds % SECOND == 0 => format!("{}s", nanoseconds / SECOND),
        _ => format!("{nanoseconds}ns"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_numbers_are_read_as_in_gos_source() {
        for (text, number) in [
            ("0", 0),
            ("100000", 100_000),
            ("-1", -1),
            ("+5", 5),
            ("0x10", 16),
            ("0X1f", 31),
            ("0b101", 5),
            ("0o17", 15),
            ("017", 15),
            ("8_589_934_592", 8_589_934_592),
        ] {
            assert_eq!(whole(text), Some(number), "{text}");
        }
        for text in ["", "-", "abc", "1.5", "1e4", "08", "1__0", "_1", "1_", "--1", "0x", "10 "] {
            assert_eq!(whole(text), None, "{text}");
        }
    }

    #[test]
    fn a_time_in_nanoseconds_is_the_same_with_its_unit() {
        for (nanoseconds, text) in
            [(0, "0"), (5_000_000_000, "5s"), (1_500_000, "1500000ns"), (-1, "-1ns")]
        {
            assert_eq!(time_of_nanoseconds(nanoseconds), text);
        }
    }
}
