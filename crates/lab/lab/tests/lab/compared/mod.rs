//! The tables of the book's three comparisons are what the simulator measures; `QUORATE_RECORD=1` writes them again.
//!
//! A table stands between `<!-- table: NAME -->` and `<!-- end -->` in its chapter. The text around it is written by hand, and
//! quotes no measured figure. To compare another protocol, add its line in `entries.rs`.

mod entries;
mod measured;

use std::fmt::Write;

use quorate_lab::catalogue;

use crate::shown::{compare, home};
use measured::{Fault, HOP_MS, Measured, measure};

/// In place of a request that a row does not have.
const NOT_OFFERED: &str = "-";

/// A protocol in a comparison. The fields are those of a line of `entries.rs`.
struct Entry {
    label: &'static str,
    row: &'static str,
    settings: &'static str,
    /// For each load of the chapter, the request, as `asks` of a setup names it; or [`NOT_OFFERED`].
    asks: Vec<&'static str>,
    /// The nodes that the faults of the chapter strike.
    victims: Vec<&'static str>,
    /// A word that an answer has if the request succeeded. Empty if every answer says so.
    done: &'static str,
    /// What the client gets for the price.
    note: &'static str,
}

/// A chapter that compares.
struct Chapter {
    file: &'static str,
    /// The kinds of request, each with whether it is measured under faults too.
    loads: &'static [(&'static str, bool)],
    /// The faults, each with the name of its table.
    faults: &'static [(&'static str, Fault)],
    /// A line for each protocol.
    entries: &'static str,
}

#[test]
fn the_comparison_of_consensus_is_current() {
    entries::CONSENSUS.compare();
}

#[test]
fn the_comparison_of_transactions_is_current() {
    entries::TRANSACTIONS.compare();
}

#[test]
fn the_comparison_of_consistency_levels_is_current() {
    entries::CONSISTENCY.compare();
}

impl Entry {
    fn read(line: &'static str) -> Entry {
        let fields: Vec<&str> = line.split('|').map(str::trim).collect();
        let [label, row, settings, asks, victims, done, note] = fields[..] else {
            panic!("an entry has seven fields: {line}");
        };
        let (asks, victims) = (asks.split(' ').collect(), victims.split(' ').collect());
        Entry { label, row, settings, asks, victims, done, note }
    }
}

impl Chapter {
    fn compare(&self) {
        let entries: Vec<Entry> = self.entries.trim().lines().map(Entry::read).collect();
        let file = home().join("../../../book/src").join(self.file);
        let mut text = std::fs::read_to_string(&file).expect("the book has the chapter");
        fill(&mut text, "protocols", &protocols(&entries));
        fill(&mut text, "load", &measured::load_in_words());
        fill(&mut text, "no faults", &self.without_faults(&entries));
        for (name, fault) in self.faults {
            fill(&mut text, name, &self.under(*fault, &entries));
        }
        compare(&file, &text);
    }

    fn without_faults(&self, entries: &[Entry]) -> String {
        let loads = self.loads.iter().map(|(load, _)| format!("{load}: delays | {load}: messages"));
        let loads = loads.collect::<Vec<_>>().join(" | ");
        let mut table = heading(&format!("protocol | {loads} | idle: messages a second"));
        for entry in entries {
            let idle = measure(entry, None, None).expect("every model allows a run without faults");
            let mut cells = vec![entry.label.to_owned()];
            for ask in &entry.asks {
                if *ask == NOT_OFFERED {
                    cells.push("not offered |".to_owned());
                    continue;
                }
                let busy = measure(entry, Some(ask), None).expect("as for the idle run");
                assert!(busy.is_all_done(), "{}: {ask} fails without any fault", entry.label);
                let (mean_ms, _) = busy.waits_ms().expect("all were answered");
                cells.push(format!("{:.1}", mean_ms / HOP_MS as f64));
                cells.push(format!("{:.1}", busy.messages_a_request() - idle.messages_a_request()));
            }
            cells.push(format!("{:.0}", idle.messages_a_second()));
            line(&mut table, &cells.join(" | "));
        }
        table
    }

    fn under(&self, fault: Fault, entries: &[Entry]) -> String {
        let mut table =
            heading("protocol | done | mean wait, ms | longest wait, ms | messages a second");
        let has_several = self.loads.iter().filter(|(_, is_struck)| *is_struck).count() > 1;
        for entry in entries {
            let loads = self.loads.iter().zip(&entry.asks).filter(|(_, ask)| **ask != NOT_OFFERED);
            for ((load, _), ask) in loads.filter(|((_, is_struck), _)| *is_struck) {
                let Some(measured) = measure(entry, Some(ask), Some(fault)) else {
                    line(&mut table, &format!("{} | outside its model | | |", entry.label));
                    break;
                };
                let load = if has_several { format!(": {load}") } else { String::new() };
                line(&mut table, &format!("{}{load} | {}", entry.label, cells(&measured)));
            }
        }
        table
    }
}

fn protocols(entries: &[Entry]) -> String {
    let mut table = heading("protocol | row | settings | what an answer means");
    for Entry { label, row, settings, note, .. } in entries {
        let family = catalogue::row(row).expect("it is in the catalogue").about().family.name();
        let settings = settings.replace('&', " ");
        line(&mut table, &format!("[{label}]({family}.md) | `{row}` | `{settings}` | {note}"));
    }
    table
}

fn cells(measured: &Measured) -> String {
    let waits = measured.waits_ms().map(|(mean, longest)| format!("{mean:.0} | {longest:.0}"));
    let (done, messages) = (measured.percent_done(), measured.messages_a_second());
    format!("{done} % | {} | {messages:.0}", waits.as_deref().unwrap_or("|"))
}

fn heading(columns: &str) -> String {
    format!("| {columns} |\n|{}\n", "---|".repeat(columns.split('|').count()))
}

fn line(table: &mut String, cells: &str) {
    writeln!(table, "| {cells} |").expect("a string takes all");
}

/// Replaces the table of that name in a chapter.
fn fill(text: &mut String, name: &str, table: &str) {
    let mark = format!("<!-- table: {name} -->\n");
    let start = text.find(&mark).unwrap_or_else(|| panic!("the chapter lacks {mark}")) + mark.len();
    let length = text[start..].find("<!-- end -->").expect("a table has an end");
    text.replace_range(start..start + length, &format!("\n{table}\n"));
}
