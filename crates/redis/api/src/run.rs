//! A *run* is the requests that have arrived together, if all are *plain*: short commands on one string, such as `GET` and `SET`.
//!
//! Most requests are plain, so a run is not taken apart. One pass finds and classifies its requests, which stay in the receive
//! buffer. The key and the value of a command are slices of that buffer until the leader copies them into its entry. Only a
//! check or a log that needs the words of a request gets them, and then the request is read again.

use std::sync::LazyLock;

use bytes::{Bytes, BytesMut};
use quorate_redis::Command;
use quorate_redis::command::{Expiry, Set, SetCondition};
use quorate_redis::database::Database;

use crate::answer::Form;
use crate::batcher::{Batcher, COMMAND_BYTES_MAX};
use crate::commands::table;
use crate::monitoring::call::Known;
use crate::operation::{Keyed, Operation};
use crate::resp::request::{Limits, NotShort, ShortRequest};
use crate::settings::dialect;

/// The plain commands. The two most frequent ones come first.
const NAMES: [&str; 9] =
    ["get", "set", "incr", "setex", "setnx", "psetex", "incrby", "decr", "decrby"];
const GET: u8 = 0;
const SET: u8 = 1;
/// For how many requests there is room from the start.
const USUAL_REQUESTS: usize = 16;

static COMMANDS: LazyLock<[&'static Known; NAMES.len()]> = LazyLock::new(|| {
    let known = |name: &str| Known::of(table::find(name.as_bytes())?, &[]);
    NAMES.map(|name| known(name).expect("each plain command is in the table"))
});

/// Requests that are executed together.
pub(crate) enum Arrived {
    Run(Run),
    /// The words of each request.
    Requests(Vec<Vec<Bytes>>),
}

/// See the module.
pub(crate) struct Run {
    buffer: Bytes,
    requests: Vec<Plain>,
    /// How many of the requests are `GET`. All others write.
    reads: usize,
    /// The bytes of all words.
    word_bytes: usize,
    /// The most bytes of one request, as it was sent.
    pub(crate) request_bytes_max: usize,
}

/// One request of a run. Its places are those in the buffer.
struct Plain {
    start: u32,
    key: (u32, u32),
    /// The value of a `SET` without options.
    value: Option<(u32, u32)>,
    /// Its place in [`NAMES`].
    name: u8,
    /// Whether its reply has [`Form::Flag`].
    is_flag: bool,
}

impl Arrived {
    pub(crate) fn count(&self) -> usize {
        match self {
            Arrived::Run(run) => run.count(),
            Arrived::Requests(requests) => requests.len(),
        }
    }

    /// The bytes of all words.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Arrived::Run(run) => run.word_bytes,
            Arrived::Requests(requests) => requests.iter().flatten().map(Bytes::len).sum(),
        }
    }

    /// A name for them. It is from the table of commands, never from the client.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            _ if self.count() != 1 => "pipeline",
            Arrived::Run(run) => run.command(0).spec.name,
            Arrived::Requests(all) => table::find(&all[0][0]).map_or("unknown", |spec| spec.name),
        }
    }

    pub(crate) fn into_requests(self) -> Vec<Vec<Bytes>> {
        match self {
            Arrived::Run(run) => run.requests(),
            Arrived::Requests(requests) => requests,
        }
    }
}

impl Run {
    /// Takes the whole requests off the input, up to `count_max`, unless one is not plain or `takes_mix` refuses a mix of
    /// reads and writes. The input must begin with a request.
    pub(crate) fn take(
        input: &mut BytesMut,
        limits: &Limits,
        count_max: usize,
        takes_mix: impl FnOnce() -> bool,
    ) -> Option<Run> {
        let (mut requests, mut at) = (Vec::new(), 0);
        let (mut reads, mut word_bytes, mut request_bytes_max, mut seen) = (0, 0, 0, 0_u16);
        while at < input.len() && requests.len() < count_max {
            let request = match ShortRequest::find(input, at, limits) {
                Ok(request) => request,
                Err(NotShort::Unfinished) => break,
                Err(NotShort::Other) => return None,
            };
            let (plain, bytes) = Plain::of(&request, at, input)?;
            if requests.is_empty() {
                requests.reserve_exact(if request.end < input.len() { USUAL_REQUESTS } else { 1 });
            }
            seen |= 1 << plain.name;
            reads += usize::from(plain.name == GET);
            word_bytes += bytes;
            request_bytes_max = request_bytes_max.max(request.end - at);
            requests.push(plain);
            at = request.end;
        }
        let is_renamed =
            |(name, place): (&&str, u8)| seen & (1 << place) != 0 && dialect::is_hidden(name);
        if requests.is_empty()
            || (dialect::has_renames() && NAMES.iter().zip(0..).any(is_renamed))
            || ((1..requests.len()).contains(&reads) && !takes_mix())
        {
            return None;
        }
        let buffer = input.split_to(at).freeze();
        Some(Run { buffer, requests, reads, word_bytes, request_bytes_max })
    }

    pub(crate) fn count(&self) -> usize {
        self.requests.len()
    }

    pub(crate) fn is_read(&self) -> bool {
        self.reads == self.count()
    }

    /// Whether all requests read, or all write.
    pub(crate) fn is_alike(&self) -> bool {
        self.reads == 0 || self.is_read()
    }

    /// The command of the request at a place.
    pub(crate) fn command(&self, place: usize) -> &'static Known {
        COMMANDS[usize::from(self.requests[place].name)]
    }

    /// Whether the request at a place is a `GET`.
    pub(crate) fn is_get(&self, place: usize) -> bool {
        self.requests[place].name == GET
    }

    /// How the reply at a place is told, once the run was [parsed](Run::parse).
    pub(crate) fn form(&self, place: usize) -> Form {
        if self.requests[place].is_flag { Form::Flag } else { Form::Plain }
    }

    pub(crate) fn key(&self, place: usize) -> &[u8] {
        let (start, end) = self.requests[place].key;
        &self.buffer[start as usize..end as usize]
    }

    /// The words of the request at a place.
    pub(crate) fn words(&self, place: usize) -> Vec<Bytes> {
        let found =
            ShortRequest::find(&self.buffer, self.requests[place].start as usize, &Limits::NONE);
        found.expect("the request was found before").words(&self.buffer)
    }

    /// The words of each request.
    pub(crate) fn requests(&self) -> Vec<Vec<Bytes>> {
        (0..self.count()).map(|place| self.words(place)).collect()
    }

    /// The commands for the shards. None if one has an error, or an option with which it cannot share a batch.
    pub(crate) fn parse(&mut self, database: Database) -> Option<Vec<Command>> {
        let mut commands = Vec::with_capacity(self.count());
        for place in 0..self.count() {
            let Plain { key, value, name, .. } = self.requests[place];
            let slice = |(start, end): (u32, u32)| self.buffer.slice(start as usize..end as usize);
            commands.push(match value {
                None if name == GET => Command::Get { key: slice(key) },
                None => self.parse_words(place)?,
                Some(value) => {
                    let (key, value) = (slice(key), slice(value));
                    let (expiry, condition) = (Expiry::Never, SetCondition::Always);
                    Command::Set(Set { key, value, expiry, condition, gives_old: false })
                }
            });
        }
        if database != Database::FIRST {
            return Some(commands.into_iter().map(|it| it.in_database(database)).collect());
        }
        Some(commands)
    }

    fn parse_words(&mut self, place: usize) -> Option<Command> {
        let Ok(Operation::Keyed(Keyed { command, form, .. })) =
            self.command(place).spec.parse(&self.words(place))
        else {
            return None;
        };
        self.requests[place].is_flag = form == Form::Flag;
        (form == self.form(place) && Batcher::takes(&command)).then_some(command)
    }
}

impl Plain {
    /// The request that begins at `start` with the bytes of its words, if it is plain.
    fn of(request: &ShortRequest, start: usize, input: &[u8]) -> Option<(Plain, usize)> {
        let [(name_start, name_end), key, rest @ ..] = request.spans() else { return None };
        let word = &input[*name_start as usize..*name_end as usize];
        let (name, value) = match (word, rest) {
            ([b'G' | b'g', b'E' | b'e', b'T' | b't'], []) => (GET, None),
            ([b'S' | b's', b'E' | b'e', b'T' | b't'], [value]) => (SET, Some(*value)),
            _ => {
                let name = NAMES.iter().position(|it| word.eq_ignore_ascii_case(it.as_bytes()))?;
                (COMMANDS[name].spec.takes(2 + rest.len()).then_some(name as u8)?, None)
            }
        };
        let bytes: usize = request.spans().iter().map(|(start, end)| (end - start) as usize).sum();
        let plain = Plain { start: start as u32, key: *key, value, name, is_flag: false };
        (bytes - word.len() <= COMMAND_BYTES_MAX).then_some((plain, bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::request::RequestReader;

    fn encoded(requests: &[&str]) -> BytesMut {
        let mut bytes = String::new();
        for request in requests {
            bytes += &format!("*{}\r\n", request.split(' ').count());
            request.split(' ').for_each(|word| bytes += &format!("${}\r\n{word}\r\n", word.len()));
        }
        bytes.as_bytes().into()
    }

    fn take(input: &mut BytesMut) -> Option<Run> {
        Run::take(input, &Limits::NONE, 100, || true)
    }

    #[test]
    fn a_run_has_the_words_and_the_commands_that_the_table_gives() {
        let requests =
            ["gEt a", "SET b ", "set c 1 NX PX 5", "SETNX d 1", "decrby e 3", "SETEX f 1 2"];
        let (mut input, mut reader) = (encoded(&requests), RequestReader::default());
        let mut run = take(&mut input.clone()).unwrap();
        let database = Database::new(3).unwrap();
        for (place, command) in run.parse(database).unwrap().into_iter().enumerate() {
            let words = reader.next(&mut input, &Limits::NONE).unwrap().unwrap();
            let spec = table::find(&words[0]).unwrap();
            let Ok(Operation::Keyed(keyed)) = spec.parse(&words) else { panic!("{words:?}") };
            assert_eq!(
                (command, run.form(place)),
                (keyed.command.in_database(database), keyed.form)
            );
            assert_eq!((run.command(place).spec.name, run.words(place)), (spec.name, words));
        }
        assert!(input.is_empty());
    }

    #[test]
    fn keys_and_values_stay_in_the_receive_buffer() {
        let mut input = encoded(&["SET key value"]);
        let buffer = input.as_ptr_range();
        let commands = take(&mut input).unwrap().parse(Database::FIRST).unwrap();
        let [Command::Set(set)] = &commands[..] else { panic!("{commands:?}") };
        assert!(buffer.contains(&set.key.as_ptr()) && buffer.contains(&set.value.as_ptr()));
    }

    #[test]
    fn an_unfinished_request_is_left_and_any_other_request_prevents_the_run() {
        let (first, whole) = (encoded(&["GET a"]).len(), encoded(&["GET a", "SET b 1"]));
        for length in 0..whole.len() {
            let mut input = BytesMut::from(&whole[..length]);
            assert_eq!(take(&mut input).map(|it| it.count()), (length >= first).then_some(1));
            assert_eq!(input.len(), if length >= first { length - first } else { length });
        }
        let long = |bytes| format!("SET b {}", "x".repeat(bytes));
        for other in ["PING", "HGET a b", "GET a b", "SET a", &long(5_000), &long(50_000)] {
            let mut input = encoded(&["GET a", other]);
            assert!(take(&mut input).is_none() && input == encoded(&["GET a", other]));
        }
        for refused in ["SET a 1 GET", "SET a 1 EX x", "SET a 1 IFEQ 2"] {
            assert!(take(&mut encoded(&[refused])).unwrap().parse(Database::FIRST).is_none());
        }
    }
}
