//! Reads a `redis.conf`: one directive on each line, with words that are quoted as in `redis-cli`.
//!
//! An error names the file and the line, and never a value: that may be a password.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::StableSort;
use quorate_quoting as quoting;
use quorate_redis::pattern;
use quorate_settings::{Origin, Place};

pub use crate::resp::inline::words;

/// The most that is read, of all files together.
const BYTES_MAX: u64 = 16 << 20;
const FILES_MAX: usize = 10_000;
/// How deep files may include each other. A file that includes itself ends here.
const DEPTH_MAX: usize = 16;
/// What editors on Windows put before UTF-8.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// A name with its values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directive {
    /// In lower case.
    pub name: String,
    /// The words after the name, without their quotes.
    pub values: Vec<Bytes>,
    /// The file and the line, unless it is from the command line.
    pub place: Option<(Arc<Path>, usize)>,
}

/// Collects directives in their order, and follows `include`.
#[derive(Debug)]
pub struct Reader {
    /// All but `include`.
    pub directives: Vec<Directive>,
    /// What relative paths begin at. As in Redis, each `dir` changes that for the lines after it.
    pub dir: PathBuf,
    bytes: u64,
    files: usize,
    depth: usize,
}

impl Directive {
    /// Its name and its place. The name ends before a value that is attached to it.
    pub fn origin(&self) -> Origin {
        let name = self.name.split(['=', ':']).next().unwrap_or_default();
        match &self.place {
            Some((file, line)) => Origin::new(name, Place::Line(quoting::path(file), *line)),
            None => Origin::new(&format!("--{name}"), Place::Flag),
        }
    }

    /// An error about this directive.
    fn fault(&self, why: &str) -> String {
        format!("{}: {why}", self.origin())
    }

    /// Its only value.
    ///
    /// # Errors
    /// If it has none, or several. The error does not name the directive.
    pub fn value(&self) -> Result<&Bytes, String> {
        match &self.values[..] {
            [value] => Ok(value),
            [_, comment, ..] if comment.starts_with(b"#") => {
                Err("wrong number of arguments; a comment needs a line of its own".into())
            }
            _ => Err("wrong number of arguments".into()),
        }
    }

    /// Its only value, as a path.
    ///
    /// # Errors
    /// As [`Directive::value`].
    pub fn path(&self) -> Result<&Path, String> {
        self.value().map(|value| Path::new(OsStr::from_bytes(value)))
    }
}

impl Reader {
    /// A reader whose relative paths begin at an absolute one.
    pub fn new(dir: PathBuf) -> Self {
        Reader { directives: Vec::new(), dir, bytes: 0, files: 0, depth: 0 }
    }

    /// Adds the directives of a file.
    ///
    /// # Errors
    /// What cannot be read, and where.
    pub fn read_file(&mut self, path: &Path) -> Result<(), String> {
        let file = File::open(self.dir.join(path)).map_err(|error| cannot_read(path, &error))?;
        self.read(file, path)
    }

    /// The same for any input. Errors call it `name`.
    ///
    /// # Errors
    /// What cannot be read, and where.
    pub fn read(&mut self, input: impl Read, name: &Path) -> Result<(), String> {
        let mut text = Vec::new();
        let read = input.take(BYTES_MAX + 1).read_to_end(&mut text);
        self.bytes += read.map_err(|error| cannot_read(name, &error))? as u64;
        self.files += 1;
        let shown = quoting::path(name);
        if self.bytes > BYTES_MAX || self.files > FILES_MAX {
            return Err(format!(
                "{shown}: a configuration has at most 16 MiB in {FILES_MAX} files"
            ));
        }
        if text.contains(&0) {
            return Err(format!("{shown} is binary or in UTF-16; save it as UTF-8"));
        }
        let file: Arc<Path> = name.into();
        for (line, number) in lines(&text).zip(1..) {
            let words = words_of_line(line)
                .ok_or_else(|| format!("{shown}, line {number}: unbalanced quotes"))?;
            if let [name, values @ ..] = &words[..] {
                let name = String::from_utf8_lossy(name).to_ascii_lowercase();
                let place = Some((file.clone(), number));
                self.add(Directive { name, values: values.to_vec(), place })?;
            }
        }
        Ok(())
    }

    /// Adds one directive, or those that it includes.
    ///
    /// # Errors
    /// What cannot be read, and where.
    pub fn add(&mut self, directive: Directive) -> Result<(), String> {
        let path = || directive.path().map_err(|why| directive.fault(&why));
        match directive.name.as_str() {
            "include" if self.depth == DEPTH_MAX => {
                return Err(directive.fault("the files include each other in a circle"));
            }
            "include" => {
                let files = expand(&self.dir, path()?).map_err(|why| directive.fault(&why))?;
                self.depth += 1;
                files.iter().try_for_each(|file| self.read_file(file))?;
                self.depth -= 1;
                return Ok(());
            }
            "dir" => self.dir.push(path()?),
            _ => {}
        }
        self.directives.push(directive);
        Ok(())
    }
}

/// The lines of a text, each with its end.
pub(super) fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split_inclusive(|byte| *byte == b'\n')
}

/// No words for a comment, and None if the quotes are unbalanced. Any line may begin with a byte order mark, since people join
/// files with `cat`.
pub(super) fn words_of_line(line: &[u8]) -> Option<Vec<Bytes>> {
    let line = line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line).trim_ascii();
    if line.starts_with(b"#") { Some(Vec::new()) } else { words(line) }
}

pub(super) fn cannot_read(path: &Path, error: &io::Error) -> String {
    format!("cannot read {}: {error}", quoting::path(path))
}

/// The files that a path with wildcards names, in alphabetical order. There may be none. A path without wildcards names itself.
fn expand(dir: &Path, path: &Path) -> Result<Vec<PathBuf>, String> {
    let mut found = vec![dir.to_owned()];
    let mut is_pattern = false;
    for part in path.iter().map(OsStr::as_bytes) {
        if !part.iter().any(|byte| b"*?[".contains(byte)) {
            found.iter_mut().for_each(|path| path.push(OsStr::from_bytes(part)));
            continue;
        }
        is_pattern = true;
        let mut matching = Vec::new();
        for dir in found.iter().filter(|dir| dir.is_dir()) {
            for entry in fs::read_dir(dir).map_err(|error| cannot_read(dir, &error))? {
                let name = entry.map_err(|error| cannot_read(dir, &error))?.file_name();
                let is_hidden = name.as_bytes().starts_with(b".") && !part.starts_with(b".");
                if !is_hidden && pattern::matches(part, name.as_bytes()) {
                    matching.push(dir.join(name));
                }
                if matching.len() > FILES_MAX {
                    return Err(format!("it names more than {FILES_MAX} files"));
                }
            }
        }
        found = matching;
    }
    found.retain(|path| !is_pattern || path.is_file());
    found.stable_sort();
    Ok(found)
}
