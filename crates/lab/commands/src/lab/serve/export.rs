//! `quorate lab export`: the page, the book and all scenarios with their recorded runs, as files that need no server of
//! their own.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_lab::{Row, Scenario, TO_THE_END, catalogue};
use quorate_terminal::{CommandError, print};
use quorate_trace::Diagram;
use serde_json::json;

use super::book::{self, Links};
use super::recording::Recording;
use super::{contents, files};
use crate::lab::{list, refused, run as runs};

/// Write the book and all scenarios, with their recorded runs, as a site of plain files
#[derive(Debug, Args)]
#[command(
    after_help = "Any file server can serve it, also below a path: a course page, or a project's web pages.\n\n\
Example:\n  quorate lab export site && python3 -m http.server --directory site"
)]
pub(crate) struct ExportArgs {
    /// Where to write it: a new or empty directory, or an earlier export
    directory: PathBuf,
}

/// What only an export has.
const MARK: &str = "catalogue.json";

/// `quorate lab export`
pub(crate) fn run(args: &ExportArgs) -> Result<(), CommandError> {
    let site = Site { root: &args.directory };
    site.refuse_to_overwrite()?;
    site.write_page()?;
    site.write_book()?;
    let mut count = 0;
    for row in catalogue::rows() {
        for scenario in row.scenarios() {
            site.write_run(row, scenario)?;
            count += 1;
        }
    }
    // Last: a directory with this file has all others.
    let rows: Vec<_> = catalogue::rows().map(list::as_json).collect();
    site.write(MARK, &json!(rows).to_string())?;
    print(&format!("{count} runs and the book are in {}.\n", args.directory.display()))
}

struct Site<'a> {
    root: &'a Path,
}

impl Site<'_> {
    fn refuse_to_overwrite(&self) -> Result<(), CommandError> {
        let is_free = match fs::read_dir(self.root) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => true,
            Err(error) => return Err(failed("read", self.root, &error)),
            Ok(mut entries) => entries.next().is_none() || self.root.join(MARK).exists(),
        };
        let why = || {
            CommandError::Misuse(format!(
                "{} has other files; name a new directory, or one that an earlier export has made",
                self.root.display()
            ))
        };
        is_free.then_some(()).ok_or_else(why)
    }

    fn write(&self, name: &str, text: &str) -> Result<(), CommandError> {
        let path = self.root.join(name);
        let folder = path.parent().unwrap_or(self.root);
        fs::create_dir_all(folder).map_err(|error| failed("make", folder, &error))?;
        fs::write(&path, text).map_err(|error| failed("write", &path, &error))
    }

    fn write_page(&self) -> Result<(), CommandError> {
        // Styles and scripts have no such tag, and stay as they are.
        let marked = |text: &str| text.replacen("<html", "<html data-site=\"recorded\"", 1);
        let page = marked(files::PAGE).replace("href=\"book/\"", "href=\"book/index.html\"");
        self.write("index.html", &page)?;
        files::all().try_for_each(|(name, _, text)| self.write(name, &marked(text)))
    }

    fn write_book(&self) -> Result<(), CommandError> {
        let (chapters, figures) = book::contents();
        self.write("book/index.html", &contents::first_page(Links::IN_A_FILE))?;
        for name in chapters {
            let page =
                contents::chapter(name, Links::IN_A_FILE).expect("it is one of the chapters");
            self.write(&format!("book/{name}.html"), &page)?;
        }
        for (name, svg) in figures {
            self.write(&format!("book/figures/{name}"), svg)?;
        }
        for row in catalogue::rows() {
            let about = book::about_as_json(row, Links::ON_A_FILE);
            self.write(&format!("book/about/{}.json", row.about().name), &about.to_string())?;
        }
        Ok(())
    }

    /// Writes a run twice: as the page plays it, and as a diagram.
    fn write_run(&self, row: &dyn Row, scenario: &Scenario) -> Result<(), CommandError> {
        let name = format!("runs/{}/{}", row.about().name, scenario.name);
        let setup = row.calm_setup_with(scenario.setup).map_err(refused)?;
        let recorded = Recording::of(row, &setup, TO_THE_END).map_err(refused)?;
        self.write(&format!("{name}.json"), &recorded.as_json(row, &setup).map_err(refused)?)?;
        let log = recorded.ran.log.as_ref().expect("it was traced");
        let title = runs::verdict(row, &recorded.ran);
        let diagram = Diagram::new(log, &title).caption(scenario.what);
        self.write(&format!("{name}.html"), &diagram.command(&runs::command(row, &setup)).html())
    }
}

fn failed(what: &str, path: &Path, error: &std::io::Error) -> CommandError {
    CommandError::NotDone(format!("cannot {what} {}: {error}", path.display()))
}
