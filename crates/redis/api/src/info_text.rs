//! The text of `INFO`. A script gets only its fixed lines, and a session adds the node's figures.

use std::fmt::Write;

use bytes::Bytes;

use crate::answer::REDIS_VERSION;
use crate::resp::value::Value;

/// The sections that a request asks for. `figures` has more lines, by section.
pub(crate) fn render(is_cluster: bool, figures: &[(&str, String)], request: &[Bytes]) -> Value {
    let (version, mode) =
        (env!("CARGO_PKG_VERSION"), if is_cluster { "cluster" } else { "standalone" });
    let server = format!(
        "redis_version:{REDIS_VERSION}\r\nquorate_version:{version}\r\nredis_mode:{mode}\r\n"
    );
    let cluster = format!("cluster_enabled:{}\r\n", u8::from(is_cluster));
    let sections = [
        ("Server", &*server),
        ("Clients", ""),
        ("Memory", ""),
        ("Persistence", "loading:0\r\naof_enabled:1\r\n"),
        ("Stats", ""),
        ("Replication", "role:master\r\nconnected_slaves:0\r\n"),
        ("Cluster", &cluster),
        ("Keyspace", ""),
    ];
    let mut text = String::new();
    for (name, lines) in sections.iter().filter(|(name, _)| asks_for(request, name)) {
        let gap = if text.is_empty() { "" } else { "\r\n" };
        // Writing to a string does not fail.
        let _ = write!(text, "{gap}# {name}\r\n{lines}");
        text.extend(figures.iter().filter(|(of, _)| of == name).map(|(_, lines)| &**lines));
    }
    Value::Text(text)
}

/// Whether a request asks for the section with this name.
pub(crate) fn asks_for(request: &[Bytes], name: &str) -> bool {
    let words = &request[1..];
    let all = ["all", "default", "everything", name];
    let names = |word: &Bytes| all.iter().any(|it| word.eq_ignore_ascii_case(it.as_bytes()));
    words.is_empty() || words.iter().any(names)
}
