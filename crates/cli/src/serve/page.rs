//! docs/reference/flags.md: what the flags of `serve` are, beside etcd's. It is made from the flags themselves.

use std::fmt::Write;
use std::path::Path;

use clap::{Arg, Args, Command};
use quorate_settings::Verdict;

use super::ServeArgs;
use super::foreign::ETCD;

fn page() -> String {
    let command = ServeArgs::augment_args(Command::new("serve"));
    let mut page = String::from(
        "# The flags of `quorate serve`\n\n\
         Made from the flags themselves; `QUORATE_RECORD=1 cargo test -p quorate flags` writes it again.\n\n\
         Names are etcd's. What a flag says can also be said by a variable, `QUORATE_` or `ETCD_` and the name in capitals \
         with `_` for `-`, or by a file: `--config` and `--config-file` each read TOML and etcd's YAML. \
         A flag wins over a variable, `QUORATE_` over `ETCD_`, and all of them over the file; in etcd a file excludes the others.\n\n\
         Flags are written as etcd's are:\n\n\
         - One dash or two: `-name n1`, `--name=n1`. If a flag is given twice, the last one counts.\n\
         - A switch is `--audit`, `--audit=1`, `--audit=F`, never `--audit false`.\n\
         - Whole numbers may be written as `0x1000` or `8_000_000`, times as `1h30m`. In YAML, times are also nanoseconds.\n\
         - A flag that counts bytes, MiB, seconds or milliseconds also takes a [unit](commands.md#times-and-sizes): `8GiB`, `2s`.\n\
         - Blanks and empty entries in lists are skipped.\n\
         - `--experimental-NAME` is `--NAME`.\n\n\
         A program that is called `etcd` is `quorate serve`: with a link of that name, a command line that was written for etcd \
         starts a node as it is. There is a warning for each variable `ETCD_…` and each harmless key in YAML that names no flag. \
         Each of etcd's settings is [honoured, harmless or refused](foreign-settings.md).\n\n\
         A node that has data reads its cluster from there. `--initial-cluster`, `--initial-cluster-token`, \
         `--initial-cluster-state` and `--initial-advertise-peer-urls` then have no effect, and may be out of date.\n\n\
         ## What has an effect\n\n| flag | default | what it does |\n|---|---|---|\n",
    );
    let mut shown = Vec::from_iter(command.get_arguments().filter(|arg| !arg.is_hide_set()));
    shown.sort_by_key(|arg| arg.get_display_order());
    for arg in shown {
        let Some(long) = arg.get_long() else { continue };
        let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
        writeln!(page, "| `--{long}` | {} | {help} |", default_of(arg)).unwrap();
    }
    for (verdict, heading) in [
        (Verdict::Harmless, "etcd's harmless settings"),
        (Verdict::Refused, "etcd's refused settings"),
    ] {
        writeln!(
            page,
            "\n## {heading}\n\n| setting | accepted without a word | why |\n|---|---|---|"
        )
        .unwrap();
        let mut rows = ETCD.rows();
        rows.sort_by_key(|row| row.name);
        for row in rows.iter().filter(|row| row.verdict == verdict) {
            let dashes = if row.name.contains('.') { "" } else { "--" };
            let neutral = row.neutral.map(|it| format!("`{it}`")).unwrap_or_default();
            writeln!(page, "| `{dashes}{}` | {neutral} | {} |", row.name, row.reason).unwrap();
        }
    }
    page
}

fn default_of(arg: &Arg) -> String {
    let values = arg.get_default_values().iter().map(|value| value.to_string_lossy());
    let values = values.collect::<Vec<_>>().join(",");
    if values.is_empty() { String::new() } else { format!("`{values}`") }
}

#[test]
fn the_page_of_flags_says_what_the_flags_say() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/flags.md");
    let page = page();
    if std::env::var_os("QUORATE_RECORD").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    let written = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        written == page,
        "docs/reference/flags.md is out of date; QUORATE_RECORD=1 writes it again"
    );
}
