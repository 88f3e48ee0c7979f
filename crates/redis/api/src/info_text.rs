//! The text of `INFO`. A script gets only its fixed lines, and a session adds the node's figures.

use std::env::consts::{ARCH, OS};
use std::fmt::Write;

use bytes::Bytes;

use crate::answer::REDIS_VERSION;
use crate::resp::value::Value;

/// The sections with a line for each command. As in Redis, they are not among the default ones.
const LONG: [&str; 2] = ["Commandstats", "Latencystats"];

/// The sections that a request asks for. `figures` gives more lines for a section.
pub(crate) fn render(
    is_cluster: bool,
    is_read_only: bool,
    figures: impl Fn(&str) -> String,
    request: &[Bytes],
) -> Value {
    let (version, mode) =
        (env!("CARGO_PKG_VERSION"), if is_cluster { "cluster" } else { "standalone" });
    let os = if OS == "linux" { "Linux" } else { OS };
    let server = format!(
        "redis_version:{REDIS_VERSION}\r\nquorate_version:{version}\r\nredis_mode:{mode}\r\nos:{os} {ARCH}\r\narch_bits:{}\r\n",
        usize::BITS
    );
    let cluster = format!("cluster_enabled:{}\r\n", u8::from(is_cluster));
    let sections = [
        ("Server", &*server),
        ("Clients", ""),
        ("Memory", ""),
        ("Persistence", "loading:0\r\naof_enabled:1\r\naof_rewrite_in_progress:0\r\n"),
        ("Stats", ""),
        ("Replication", if is_read_only { "role:slave\r\n" } else { "role:master\r\n" }),
        ("CPU", ""),
        ("Modules", ""),
        ("Commandstats", ""),
        ("Errorstats", ""),
        ("Latencystats", ""),
        ("Cluster", &cluster),
        ("Keyspace", ""),
    ];
    let mut text = String::new();
    for (name, lines) in sections.iter().filter(|(name, _)| asks_for(request, name)) {
        let gap = if text.is_empty() { "" } else { "\r\n" };
        // Writing to a string does not fail.
        let _ = write!(text, "{gap}# {name}\r\n{lines}{}", figures(name));
    }
    Value::Text(text)
}

/// Whether a request asks for the section with this name.
pub(crate) fn asks_for(request: &[Bytes], name: &str) -> bool {
    let names = |it: &str| request[1..].iter().any(|word| word.eq_ignore_ascii_case(it.as_bytes()));
    let is_default = !LONG.contains(&name) && (request.len() == 1 || names("default"));
    is_default || ["all", "everything", name].into_iter().any(names)
}
