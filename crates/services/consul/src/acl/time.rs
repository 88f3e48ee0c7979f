//! Times in the form of RFC 3339, such as `2030-01-31T12:00:00.5+01:00`, as milliseconds since 1970.

const DAY_S: u64 = 24 * 3600;

pub(crate) fn format(unix_ms: u64) -> String {
    let (days, second) = (unix_ms / 1000 / DAY_S, unix_ms / 1000 % DAY_S);
    let year = (1970..9999_u64).find(|year| days < days_before(year + 1, 1)).unwrap_or(9999);
    let month = (1..12_u64).find(|month| days < days_before(year, month + 1)).unwrap_or(12);
    let day = days - days_before(year, month) + 1;
    let fraction = format!(".{:03}", unix_ms % 1000);
    let fraction = fraction.trim_end_matches(['0', '.']);
    format!(
        "{year}-{month:02}-{day:02}T{:02}:{:02}:{:02}{fraction}Z",
        second / 3600,
        second / 60 % 60,
        second % 60
    )
}

/// None if the text is malformed, or the time is not in the years 1970 to 9999.
pub(crate) fn parse(text: &str) -> Option<u64> {
    let (date, rest) = text.split_once('T')?;
    let (clock, zone) = rest.split_at(rest.find(['Z', '+', '-'])?);
    let (clock, fraction) = clock.split_once('.').unwrap_or((clock, "0"));
    let (date, clock) = (numbers(date, '-')?, numbers(clock, ':')?);
    let [year @ 1970..=9999, month @ 1..=12, day @ 1..=31] = date[..] else { return None };
    let [hour @ 0..24, minute @ 0..60, second @ 0..60] = clock[..] else { return None };
    let days = Some(days_before(year, month) + day - 1)
        .filter(|days| *days < days_before(year, month + 1))?;
    let mut seconds = days * DAY_S + hour * 3600 + minute * 60 + second;
    if zone != "Z" {
        let offset = numbers(zone.strip_prefix(['+', '-'])?, ':')?;
        let [hours @ 0..24, minutes @ 0..60] = offset[..] else { return None };
        let offset = hours * 3600 + minutes * 60;
        seconds =
            if zone.starts_with('+') { seconds.checked_sub(offset)? } else { seconds + offset };
    }
    let ms: u64 = format!("{fraction:0<3.3}").parse().ok()?;
    (seconds < days_before(10_000, 1) * DAY_S).then_some(seconds * 1000 + ms)
}

fn numbers(text: &str, separator: char) -> Option<Vec<u64>> {
    text.split(separator).map(|part| part.parse().ok()).collect()
}

/// The days from 1970 to the beginning of a month. Month 13 is the end of the year.
fn days_before(year: u64, month: u64) -> u64 {
    const BEFORE_MONTH: [u64; 13] = [0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334, 365];
    let leap_days = |upto: u64| upto / 4 - upto / 100 + upto / 400;
    let last_february = if month > 2 { year } else { year - 1 };
    365 * (year - 1970) + leap_days(last_february) - leap_days(1969)
        + BEFORE_MONTH[month as usize - 1]
}
