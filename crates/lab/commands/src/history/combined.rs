//! One verdict for the histories of a `quorate torture` run, which has one history for each API.

use std::path::Path;
use std::process::ExitCode;

use quorate_terminal::CommandError;
use quorate_torture::run::Outage;
use quorate_trace::diagram::escape;

use super::{Judged, Verdict, page};

/// The result of one API.
pub(crate) struct Part {
    pub(crate) judged: Judged,
    pub(crate) outage: Outage,
}

/// The results of all APIs. The worst verdict is the verdict of the run.
pub(crate) struct Combined {
    title: String,
    pub(crate) parts: Vec<Part>,
}

impl Combined {
    pub(crate) fn new(title: String, parts: Vec<Part>) -> Self {
        assert!(!parts.is_empty(), "a run tests at least one API");
        Combined { title, parts }
    }

    pub(crate) fn verdict(&self) -> Verdict {
        self.worst().verdict()
    }

    pub(crate) fn exit_code(&self) -> ExitCode {
        self.worst().exit_code()
    }

    /// Only the run's verdict begins a line, so a script cannot mistake the verdict of one API for it.
    pub(crate) fn text(&self) -> String {
        let mut text = format!("{}\n", self.title);
        if let [only] = &self.parts[..] {
            return format!("{text}{}\n{}", only.outage_text(), only.judged.text());
        }
        for part in &self.parts {
            text += &format!("\n{}\n  {}\n", part.judged.title, part.outage_text());
            for line in part.judged.text().lines().filter(|line| !line.is_empty()) {
                text += &format!("  {line}\n");
            }
        }
        format!("{text}\n{}: {}\n", self.worst().verdict().name(), self.reason())
    }

    pub(crate) fn write_page(&self, file: &Path) -> Result<(), CommandError> {
        let mut body = String::new();
        for part in &self.parts {
            let judged = &part.judged;
            body += &format!("<h1>{}</h1>\n", escape(&judged.title));
            if self.parts.len() > 1 {
                body += &page::banner(judged.verdict(), &judged.reason());
            }
            body += &format!("<p>{}.</p>\n{}", part.outage_text(), page::details(judged));
        }
        let worst = self.worst();
        page::write(
            file,
            &page::frame(&self.title, worst.verdict(), &self.reason(), &worst.command, &body),
        )
    }

    fn worst(&self) -> &Judged {
        let with =
            |verdict: Verdict| self.parts.iter().find(|part| part.judged.verdict() == verdict);
        &with(Verdict::Invalid)
            .or_else(|| with(Verdict::Undecided))
            .unwrap_or(&self.parts[0])
            .judged
    }

    pub(crate) fn reason(&self) -> String {
        let worst = self.worst();
        match (self.parts.len(), worst.verdict()) {
            (1, _) => worst.reason(),
            (count, Verdict::Valid) => format!("no anomaly was found on any of the {count} APIs"),
            _ => format!("{} ({})", worst.reason(), worst.title),
        }
    }
}

impl Part {
    fn outage_text(&self) -> String {
        let Outage { from, length } = self.outage;
        format!(
            "longest outage: {:.1} s, beginning at {:.1} s",
            length.as_secs_f64(),
            from.as_secs_f64()
        )
    }
}
