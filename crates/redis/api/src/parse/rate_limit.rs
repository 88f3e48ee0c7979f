//! Commands on rate limits.

use bytes::Bytes;
use quorate_redis::extended::Extended;
use quorate_redis::rate_limit::{Algorithm, RateLimit};

use super::lock::above_zero;
use super::words::{Parsed, Request, SYNTAX, integer};
use crate::operation::Keyed;
use crate::resp::value::ErrorText;

pub(crate) fn bucket(request: &Request) -> Parsed {
    let refill = above_zero(&request[3], "the refill")?;
    let period_ms = above_zero(&request[4], "the period")?;
    limited(request, Algorithm::Bucket { refill, period_ms }, &request[5..])
}

pub(crate) fn window(request: &Request) -> Parsed {
    let window_ms = above_zero(&request[3], "the window")?;
    limited(request, Algorithm::Window { window_ms }, &request[4..])
}

fn limited(request: &[Bytes], algorithm: Algorithm, options: &[Bytes]) -> Result<Keyed, ErrorText> {
    let limit = above_zero(&request[2], "the limit")?.get();
    let cost = match options {
        [] => 1,
        [option, cost] if option.eq_ignore_ascii_case(b"cost") => integer(cost)?,
        _ => return Err(SYNTAX),
    };
    let cost = u32::try_from(cost).ok().filter(|cost| *cost <= limit);
    let cost = cost.ok_or("ERR the cost must be between 0 and the limit")?;
    let command = RateLimit { key: request[1].clone(), limit, cost, algorithm };
    Ok(Keyed::plain(Extended::RateLimit(command).into()))
}
