//! `MEMORY USAGE`.

use quorate_redis::statistics::{SAMPLES_MAX, Statistics};

use super::words::{Parsed, Request, SYNTAX, integer, quoted, wrong_arity};
use crate::operation::Keyed;

/// How many records are sampled unless the client says otherwise.
const SAMPLES: u32 = 32;

pub(crate) fn memory(request: &Request) -> Parsed {
    let (key, options) = match (request[1].to_ascii_lowercase().as_slice(), &request[2..]) {
        (b"usage", [key, options @ ..]) => (key.clone(), options),
        (b"doctor" | b"malloc-stats" | b"purge" | b"stats", _) => {
            return Err("ERR only MEMORY USAGE is covered; INFO memory describes the node".into());
        }
        (b"usage", []) => return Err(wrong_arity("memory|usage")),
        _ => {
            let name = quoted(&request[1]);
            return Err(format!("ERR unknown subcommand '{name}'. Try MEMORY HELP.").into());
        }
    };
    let mut samples = SAMPLES;
    for option in options.chunks(2) {
        samples = match option {
            [name, count] if name.eq_ignore_ascii_case(b"samples") => match integer(count)? {
                ..0 => return Err(SYNTAX),
                // In Redis it means all.
                0 => SAMPLES_MAX,
                count => count.min(SAMPLES_MAX.into()) as u32,
            },
            _ => return Err(SYNTAX),
        };
    }
    Ok(Keyed::plain(Statistics::Size { key, samples }.into()))
}
