//! Checks an RDB file, and turns its keys into commands. The file is read twice, and never held in memory.

use std::fmt;
use std::fs::File;
use std::io::{BufReader, Seek};

use bytes::Bytes;
use clap::Args;
use quorate_core::SortedMap;
use quorate_rdb::read::{Key, Reader, Record, Visit};
use quorate_rdb::{Element, Kind, write};
use quorate_redis::command::{BITMAP_BYTES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use quorate_redis::database::{DATABASES_MAX, Database};
use quorate_redis::large::{LARGE_TOTAL_BYTES_MAX, LARGE_VALUE_BYTES_MAX};
use quorate_redis::number::parse_integer;
use quorate_resp_client::number;
use quorate_terminal::Progress;

use crate::deadlines::Held;
use crate::error::MigrateError;
use crate::shown;
use crate::skipped::{ADVICE, Line, Skipped};
use crate::target::Target;

/// The note by which a file of an earlier version names a key whose value has changed between its parts.
const CHANGED_KEY_NOTE: &str = "quorate-changed-key";

/// The longest string that is read. It may be a node of a list or a stream, with several elements.
pub(crate) const STRING_BYTES_MAX: usize = LARGE_TOTAL_BYTES_MAX;
/// The longest element: its payload must be a string that a node takes, with short names of a group and a consumer.
const ELEMENT_BYTES_MAX: usize = LARGE_VALUE_BYTES_MAX - 4 * KEY_BYTES_MAX;
/// The most elements and bytes of a part of a value, unless it has only one. Other clients of a shard wait for it.
const PART_ELEMENTS: usize = 4096;
const PART_BYTES: usize = 1 << 20;
/// How many notes about a file are printed, and how many keys that stop it.
const NOTES_MAX: usize = 20;

/// What is taken from the source.
#[derive(Debug, Args)]
#[command(next_help_heading = "What is written")]
pub struct Choice {
    /// Write into a cluster that has keys: those of the same name are replaced, and the others stay
    #[arg(long)]
    pub(crate) replace: bool,

    /// Put the keys of this database into database 0, and skip all others [default: each database keeps its number]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) db: Option<u64>,

    /// Skip libraries of functions
    #[arg(long)]
    pub(crate) skip_functions: bool,

    /// Skip and list the keys that the cluster can't take, such as those of modules [default: such a key is an error]
    #[arg(long)]
    pub(crate) skip_unsupported_keys: bool,
}

/// What a file holds.
#[derive(Default)]
pub struct Contents {
    /// How many keys of each type the chosen databases have.
    keys: SortedMap<Kind, u64>,
    /// How many the others have.
    other_keys: u64,
    /// The highest database of the cluster that gets keys.
    last_database: Database,
    libraries: u64,
    notes: Vec<String>,
    pub(crate) skipped: Skipped,
    /// Whether a key, field or member needs feature level 21.
    pub(crate) has_long_names: bool,
    /// The database of the commands that follow the file, until one is selected.
    pub(crate) selected: u64,
}

/// What was written.
#[derive(Default)]
pub(crate) struct Loaded {
    keys: u64,
    expired: u64,
    libraries: u64,
    repeated: u64,
    skipped: usize,
}

/// Writes values to the cluster.
pub(crate) struct Loader<'a> {
    target: &'a mut Target,
    /// Changes the times of keys, while a source is followed.
    held: Option<&'a mut Held>,
}

/// The part of a value that is being collected.
#[derive(Default)]
struct Part {
    elements: Vec<Element>,
    bytes: usize,
    /// What each further part must begin with: a string's length, or a stream's counters and its present group and consumer.
    heads: Vec<Element>,
    /// Whether a part was sent before.
    is_later: bool,
}

impl Choice {
    /// All databases, for a cluster that may have keys.
    pub const BESIDE_OTHER_KEYS: Choice =
        Choice { replace: true, db: None, skip_functions: false, skip_unsupported_keys: false };

    /// The database of the cluster for one of the source; none if that is skipped.
    pub(crate) fn destination(&self, source: u64) -> Result<Option<Database>, MigrateError> {
        match self.db {
            Some(chosen) => Ok((chosen == source).then_some(Database::FIRST)),
            None => Database::new(source)
                .map(Some)
                .ok_or_else(|| no_such_database(source, DATABASES_MAX)),
        }
    }

    /// Whether a database of the cluster may get keys.
    pub(crate) fn writes_to(&self, database: Database) -> bool {
        self.db.is_none() || database == Database::FIRST
    }
}

/// Reads a whole file, and refuses it if it is damaged or has something that can't be imported. `name` is for the message.
pub fn check(file: &File, name: &str, choice: &Choice) -> Result<Contents, MigrateError> {
    check_within(file, name, choice, LARGE_VALUE_BYTES_MAX)
}

/// The same for a cluster whose keys, fields and members have at most so many bytes.
pub(crate) fn check_within(
    file: &File,
    name: &str,
    choice: &Choice,
    name_bytes_max: usize,
) -> Result<Contents, MigrateError> {
    let refuse =
        |why: String| MigrateError::NotDone(format!("{name}: {why}\nNothing was written."));
    let mut reader = open(file).map_err(|error| refuse(error.to_string()))?;
    let mut contents = Contents::default();
    let mut progress = Progress::begin();
    loop {
        progress.show(|| format!("{} MiB checked", reader.offset() >> 20));
        let noted = match reader.record() {
            Ok(None) => break,
            Ok(Some(record)) => contents.add(record, &mut reader, choice, name_bytes_max),
            Err(ref error @ quorate_rdb::Error::UnknownKey { ref key, .. }) => {
                Err(MigrateError::NotDone(format!("key `{}`: {error}", shown(key))))
            }
            Err(error) => Err(error.into()),
        };
        noted.map_err(|error| refuse(format!("at byte {}: {error}", reader.offset())))?;
    }
    let count = contents.skipped.count();
    if count > 0 && !choice.skip_unsupported_keys {
        let lines = contents.skipped.lines().take(NOTES_MAX).map(|line| format!("{line}\n"));
        let more = if count > NOTES_MAX { "…\n" } else { "" };
        let lines: String = lines.collect();
        return Err(refuse(format!("{count} keys can't be imported:\n{lines}{more}{ADVICE}")));
    }
    Ok(contents)
}

fn open(mut file: &File) -> Result<Reader<'_>, quorate_rdb::Error> {
    file.rewind().map_err(quorate_rdb::Error::Io)?;
    Reader::open(BufReader::with_capacity(256 << 10, file), STRING_BYTES_MAX)
        .map(|reader| reader.with_spans_above(VALUE_BYTES_MAX))
}

impl Contents {
    /// Refuses a cluster that lacks one of the file's databases.
    pub(crate) fn check_databases(&self, target: &Target) -> Result<(), MigrateError> {
        let last = self.last_database.number();
        if usize::from(last) < target.databases {
            Ok(())
        } else {
            Err(no_such_database(last.into(), target.databases))
        }
    }

    fn add(
        &mut self,
        record: Record,
        reader: &mut Reader,
        choice: &Choice,
        name_bytes_max: usize,
    ) -> Result<(), MigrateError> {
        match record {
            Record::Key(Key { database, name, kind, .. }) => {
                let Some(database) = self.destination(database, choice)? else { return Ok(()) };
                let mut longest = name.len();
                let why = obstacle(&name, name_bytes_max, |visit| {
                    reader.elements(&mut |element| {
                        longest = longest.max(element.name().map_or(0, Bytes::len));
                        visit(element)
                    })
                });
                self.has_long_names |= longest > KEY_BYTES_MAX;
                match why.map_err(|error| {
                    MigrateError::NotDone(format!("key `{}`: {error}", shown(&name)))
                })? {
                    Some(why) => {
                        self.skipped.add(&Line { database, key: &name, why: &why }).map(drop)?
                    }
                    None => *self.keys.entry(kind).or_default() += 1,
                }
            }
            Record::Foreign { database, name, what } => {
                let Some(database) = self.destination(database, choice)? else { return Ok(()) };
                self.skipped.add(&Line { database, key: &name, why: &format!("it has {what}") })?;
            }
            Record::Library(_) => self.libraries += 1,
            Record::ModuleData(module) => {
                self.note(format!("The data of the module {module} is skipped. It has no key."));
            }
            Record::Aux { name, value } if name == CHANGED_KEY_NOTE => {
                self.note(format!("The key `{}` changed while it was saved.", shown(&value)));
            }
            Record::Aux { name, value } if name == "repl-stream-db" => {
                self.selected = parse_integer(&value).unwrap_or(0).max(0) as u64;
            }
            Record::Aux { .. } => {}
        }
        Ok(())
    }

    /// Where a key of a database goes. It is counted if it goes nowhere.
    fn destination(
        &mut self,
        source: u64,
        choice: &Choice,
    ) -> Result<Option<Database>, MigrateError> {
        choice.destination(source).inspect(|found| {
            self.other_keys += u64::from(found.is_none());
            self.last_database = self.last_database.max(found.unwrap_or_default());
        })
    }

    fn note(&mut self, note: String) {
        if self.notes.len() < NOTES_MAX && !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }
}

fn no_such_database(number: u64, count: usize) -> MigrateError {
    MigrateError::NotDone(format!(
        "database {number} is in use, and the cluster has at most {count} databases; `databases` or --redis-databases \
         gives it up to {DATABASES_MAX}. \
         With --db NUMBER that one is taken, and the others are skipped"
    ))
}

/// Reads a value to its end, and returns why the cluster can't take it or its key, if so.
pub(crate) fn obstacle(
    key: &Bytes,
    name_bytes_max: usize,
    read: impl FnOnce(Visit<quorate_rdb::Error>) -> Result<(), quorate_rdb::Error>,
) -> Result<Option<String>, quorate_rdb::Error> {
    let mut first = check_name(key, name_bytes_max).err();
    let read = read(&mut |element| {
        first = first.take().or_else(|| check_size(element, name_bytes_max).err());
        Ok(())
    });
    match read {
        Err(error @ (quorate_rdb::Error::TooLong(_) | quorate_rdb::Error::Unsupported(_))) => {
            Ok(Some(error.to_string()))
        }
        read => read.map(|()| first.map(|error| error.to_string())),
    }
}

pub(crate) fn check_name(name: &Bytes, bytes_max: usize) -> Result<(), MigrateError> {
    check_length("a key or name", name.len(), bytes_max)
}

fn check_size(element: Element, name_bytes_max: usize) -> Result<(), MigrateError> {
    element.name().map_or(Ok(()), |name| check_name(name, name_bytes_max))?;
    match &element {
        Element::String(text) => check_length("a string", text.len(), VALUE_BYTES_MAX),
        Element::Length(bytes) => check_length(
            "a string",
            usize::try_from(*bytes).unwrap_or(usize::MAX),
            BITMAP_BYTES_MAX,
        ),
        // In a listpack, each name and value has up to 10 bytes beside it.
        Element::Entry { fields, .. } => {
            check_length("an entry", element.bytes() + 16 * fields.len(), ELEMENT_BYTES_MAX)
        }
        _ => check_length("an element", element.bytes(), ELEMENT_BYTES_MAX),
    }
}

fn check_length(what: &str, bytes: usize, bytes_max: usize) -> Result<(), MigrateError> {
    if bytes > bytes_max {
        return Err(MigrateError::NotDone(format!("{what} has more than {bytes_max} bytes")));
    }
    Ok(())
}

impl<'a> Loader<'a> {
    pub(crate) fn new(target: &'a mut Target, held: Option<&'a mut Held>) -> Self {
        Loader { target, held }
    }

    /// Writes what is in a file that was checked.
    pub(crate) fn file(
        &mut self,
        file: &File,
        choice: &Choice,
        skipped: &Skipped,
    ) -> Result<Loaded, MigrateError> {
        let mut reader = open(file)?;
        let mut loaded = Loaded::default();
        // The source that is followed may still give a key more time.
        let gone_at = self.held.is_none().then(|| self.target.began_ms());
        let (mut progress, file_bytes) =
            (Progress::begin(), file.metadata().map_or(0, |it| it.len()));
        while let Some(record) = reader.record()? {
            progress.show(|| {
                format!(
                    "{} keys imported, {} of {} MiB",
                    loaded.keys,
                    reader.offset() >> 20,
                    file_bytes >> 20
                )
            });
            match record {
                Record::Key(key) => {
                    let Some(database) = choice.destination(key.database)? else { continue };
                    if skipped.has(database, &key.name) {
                        continue;
                    }
                    if key.deadline.is_some_and(|it| Some(it) <= gone_at) {
                        loaded.expired += 1;
                        continue;
                    }
                    self.target.database = database;
                    self.value(&key, &mut |visit| reader.elements(visit))?;
                    loaded.keys += 1;
                }
                Record::Library(code) if !choice.skip_functions => {
                    load_library(self.target, code)?;
                    loaded.libraries += 1;
                }
                _ => {}
            }
        }
        self.target.flush()?;
        Ok(Loaded { repeated: self.target.repeated, skipped: skipped.count(), ..loaded })
    }

    /// Replaces the value of a key by the elements that `read` visits.
    pub(crate) fn value(
        &mut self,
        key: &Key,
        read: &mut dyn FnMut(Visit<MigrateError>) -> Result<(), MigrateError>,
    ) -> Result<(), MigrateError> {
        let deadline = key.deadline.map(|deadline| match &mut self.held {
            Some(held) => held.key(deadline),
            None => deadline,
        });
        let mut part = Part::default();
        read(&mut |mut element| {
            if let (Element::Field { deadline: Some(deadline), .. }, Some(held)) =
                (&mut element, &mut self.held)
            {
                *deadline = held.field(*deadline);
            }
            if part.is_full_before(&element) {
                self.send(key, &mut part, None)?;
            }
            part.push(element);
            Ok(())
        })?;
        self.send(key, &mut part, deadline)
    }

    /// Sends a part. Only the last one has the deadline, so that a value does not expire between its parts.
    fn send(
        &mut self,
        key: &Key,
        part: &mut Part,
        deadline: Option<u64>,
    ) -> Result<(), MigrateError> {
        let (name, is_later) = (key.name.clone(), part.is_later);
        let elements = part.take();
        let payload = || Bytes::from(write::part(key.kind, &elements));
        match &elements[..] {
            [] => self.target.write(vec!["DEL".into(), name]),
            [Element::String(text)] => {
                let mut set = vec!["SET".into(), name, text.clone()];
                set.extend(deadline.into_iter().flat_map(|time| ["PXAT".into(), number(time)]));
                self.target.write(set)
            }
            _ if is_later => {
                self.target.write(vec!["EXTEND".into(), name.clone(), payload()])?;
                let expire = deadline.map(|time| vec!["PEXPIREAT".into(), name, number(time)]);
                expire.map_or(Ok(()), |expire| self.target.write(expire))
            }
            _ => {
                let time = number(deadline.unwrap_or(0));
                let options = ["REPLACE".into(), "ABSTTL".into()];
                self.target
                    .write([&["RESTORE".into(), name, time, payload()][..], &options].concat())
            }
        }
    }
}

/// Loads a library of functions. That may be repeated, since it replaces the one of its name.
pub(crate) fn load_library(target: &mut Target, code: Bytes) -> Result<(), MigrateError> {
    let loaded = target.ask(vec!["FUNCTION".into(), "LOAD".into(), "REPLACE".into(), code]);
    let advice = "--skip-functions leaves the libraries out.";
    loaded.map(drop).map_err(|error| MigrateError::NotDone(format!("{error}\n{advice}")))
}

impl Part {
    fn is_full_before(&self, next: &Element) -> bool {
        self.bytes > 0
            && (self.elements.len() >= PART_ELEMENTS || self.bytes + next.bytes() > PART_BYTES)
    }

    fn push(&mut self, element: Element) {
        let depth = match element {
            Element::Counters { .. } | Element::Length(_) => Some(0),
            Element::Group { .. } => Some(1),
            Element::Consumer { .. } => Some(2),
            _ => None,
        };
        if let Some(depth) = depth {
            self.heads.truncate(depth);
            self.heads.push(element.clone());
        }
        self.bytes += element.bytes();
        self.elements.push(element);
    }

    /// Its elements. It becomes the next part.
    fn take(&mut self) -> Vec<Element> {
        (self.bytes, self.is_later) = (0, true);
        std::mem::replace(&mut self.elements, self.heads.clone())
    }
}

impl fmt::Display for Contents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "checked: {} keys", self.keys.values().sum::<u64>())?;
        for (kind, count) in &self.keys {
            let name = match kind {
                Kind::String => "strings",
                Kind::List => "lists",
                Kind::Set => "sets",
                Kind::SortedSet => "sorted sets",
                Kind::Hash => "hashes",
                Kind::Stream => "streams",
            };
            write!(f, ", {count} {name}")?;
        }
        let Contents { libraries, other_keys, .. } = self;
        writeln!(f, "; {libraries} libraries; {other_keys} keys of other databases are skipped")?;
        self.notes.iter().try_for_each(|note| writeln!(f, "{note}"))?;
        self.skipped.lines().try_for_each(|line| writeln!(f, "skipped: {line}"))
    }
}

impl fmt::Display for Loaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Loaded { keys, expired, libraries, repeated, skipped } = self;
        write!(f, "imported: {keys} keys, {libraries} libraries; {expired} keys had expired; ")?;
        write!(f, "{repeated} requests were repeated")?;
        if *skipped > 0 {
            write!(f, "; {skipped} unsupported keys were skipped")?;
        }
        Ok(())
    }
}
