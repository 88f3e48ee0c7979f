//! The constructions, each as the few lines of its paper.
//!
//! An operation is a plain function that reads and writes base registers. It is run from its start after each answer of the
//! memory. Accesses that were answered return what they returned before. The first new one stops the function, through `?`.

use quorate_core::{NodeId, SortedSet};

use super::{Config, Level, Message, Register, Response, WRITER, Word};
use crate::replication::abd_register::Tag;
use crate::replication::{Request, Value};

/// How many values a register of several bits can hold, from 0 on.
pub const VALUES: u64 = 4;

/// What is built, and from what.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Construction {
    /// A safe register with several values, from safe bits.
    Binary,
    /// A regular bit, from a safe one.
    RegularBit,
    /// A regular register with several values, from regular bits.
    Unary,
    /// An atomic register for one writer and one reader, from a regular one.
    OneReader,
    /// An atomic register for many readers, from atomic ones for one.
    ManyReaders,
    /// An atomic register for many writers, from atomic ones for one.
    ManyWriters,
    /// An atomic snapshot object, from an atomic register for each process.
    Snapshot,
}

impl Construction {
    /// The level of its base registers.
    pub fn base(self) -> Level {
        match self {
            Self::Binary | Self::RegularBit => Level::Safe,
            Self::Unary | Self::OneReader => Level::Regular,
            Self::ManyReaders | Self::ManyWriters | Self::Snapshot => Level::Atomic,
        }
    }

    /// The bit that is set at the start, so that the register holds 0.
    pub(super) fn initial(self) -> Option<Register> {
        (self == Self::Unary).then_some(Register::Bit(0))
    }
}

/// A result, or the access that has to be answered first.
type Step<T> = Result<T, Message>;

/// One run of an operation, as far as the answers go.
pub(super) struct Run<'a> {
    config: &'a Config,
    results: std::slice::Iter<'a, Word>,
    /// What the process remembers. It is kept only when the operation ends.
    pub(super) last: Word,
}

impl<'a> Run<'a> {
    pub(super) fn new(config: &'a Config, results: &'a [Word], last: Word) -> Self {
        Run { config, results: results.iter(), last }
    }

    pub(super) fn operate(&mut self, request: Request) -> Step<Response> {
        let Request::Write(Value(value)) = request else {
            return Ok(Response::Holds(Value(match self.config.construction {
                Construction::Binary => self.read_binary()?,
                Construction::RegularBit => self.read(Register::Bit(0))?.value,
                Construction::Unary => self.read_unary()?,
                Construction::OneReader => self.read_newest()?,
                Construction::ManyReaders => self.read_and_report()?,
                Construction::ManyWriters => self.newest_of_all()?.value,
                Construction::Snapshot => {
                    return Ok(Response::Snapshot(self.scan()?.into_iter().map(Value).collect()));
                }
            })));
        };
        match self.config.construction {
            Construction::Binary => self.write_binary(value)?,
            Construction::RegularBit => self.write_if_changed(value)?,
            Construction::Unary => self.write_unary(value)?,
            Construction::OneReader => self.write_numbered(value, Vec::new())?,
            Construction::ManyReaders => self.write_to_each_reader(value)?,
            Construction::ManyWriters => self.write_after_all(value)?,
            Construction::Snapshot => self.update(value)?,
        }
        Ok(Response::Written)
    }

    fn read(&mut self, register: Register) -> Step<Word> {
        self.results.next().cloned().ok_or(Message::Read(register))
    }

    fn write(&mut self, register: Register, word: Word) -> Step<()> {
        self.results.next().map(drop).ok_or(Message::Write(register, word))
    }

    fn has(&self, mutant: &str) -> bool {
        self.config.mutants.has(mutant)
    }

    // Safe, from safe bits. A read during a write may mix the bits of two values.

    fn write_binary(&mut self, value: u64) -> Step<()> {
        for place in 0..u64::from(VALUES.ilog2()) - u64::from(self.has("one_bit_fewer")) {
            self.write(Register::Bit(place), Word::bit((value >> place) & 1 == 1))?;
        }
        Ok(())
    }

    fn read_binary(&mut self) -> Step<u64> {
        let mut value = 0;
        for place in 0..u64::from(VALUES.ilog2()) {
            value |= self.read(Register::Bit(place))?.value << place;
        }
        Ok(value)
    }

    // A regular bit. If every write changes the bit, then each of its two values is the old one or the new one.

    fn write_if_changed(&mut self, value: u64) -> Step<()> {
        if value != self.last.value || self.has("writes_the_same_bit_again") {
            self.last = Word::bit(value != 0);
            self.write(Register::Bit(0), self.last.clone())?;
        }
        Ok(())
    }

    // Regular, from regular bits. The value is the place of the lowest bit that is set, and the greatest value needs no bit.
    // The writer goes down and the reader goes up, so a reader that passes a cleared bit finds all above it written.

    fn write_unary(&mut self, value: u64) -> Step<()> {
        let mut places: Vec<u64> = (0..VALUES - 1).filter(|place| *place <= value).collect();
        if !self.has("writes_bits_upward") {
            places.reverse();
        }
        for place in places {
            self.write(Register::Bit(place), Word::bit(place == value))?;
        }
        Ok(())
    }

    fn read_unary(&mut self) -> Step<u64> {
        for place in 0..VALUES - 1 {
            if self.read(Register::Bit(place))?.value == 1 {
                return Ok(place);
            }
        }
        Ok(VALUES - 1)
    }

    // Atomic for one reader. Values are numbered, and the reader never goes back to a lower number.

    fn number(&mut self, value: u64, view: Vec<u64>) -> Word {
        let tag = Tag { number: self.last.tag.number + 1, writer: self.config.me };
        self.last = Word { tag, value, view };
        self.last.clone()
    }

    fn write_numbered(&mut self, value: u64, view: Vec<u64>) -> Step<()> {
        let word = self.number(value, view);
        self.write(Register::Of(self.config.me), word)
    }

    fn read_newest(&mut self) -> Step<u64> {
        let word = self.read(Register::Of(WRITER))?;
        if word > self.last || self.has("reader_forgets") {
            self.last = word;
        }
        Ok(self.last.value)
    }

    // Atomic for many readers. Before a reader returns a value, it tells all other readers.

    fn others(&self) -> impl Iterator<Item = NodeId> + use<'a> {
        let config = self.config;
        config.processes.iter().copied().filter(move |process| *process != config.me)
    }

    fn tell_the_readers(&mut self) -> Step<()> {
        for reader in self.others().filter(|process| *process != WRITER) {
            self.write(Register::Between(self.config.me, reader), self.last.clone())?;
        }
        Ok(())
    }

    fn write_to_each_reader(&mut self, value: u64) -> Step<()> {
        self.number(value, Vec::new());
        self.tell_the_readers()
    }

    fn read_and_report(&mut self) -> Step<u64> {
        for process in self.others() {
            let word = self.read(Register::Between(process, self.config.me))?;
            self.last = word.max(self.last.clone());
        }
        if !self.has("readers_do_not_report") {
            self.tell_the_readers()?;
        }
        Ok(self.last.value)
    }

    // Atomic for many writers. A writer takes a greater number than any that it finds, and its name breaks ties.

    fn collect(&mut self) -> Step<Vec<Word>> {
        let config = self.config;
        config.processes.iter().map(|process| self.read(Register::Of(*process))).collect()
    }

    fn newest_of_all(&mut self) -> Step<Word> {
        Ok(self.collect()?.into_iter().max().unwrap_or_default())
    }

    fn write_after_all(&mut self, value: u64) -> Step<()> {
        if !self.has("writer_counts_alone") {
            self.last = self.newest_of_all()?;
        }
        self.write_numbered(value, Vec::new())
    }

    // A snapshot. Two equal collects show what the memory held between them. A process that has moved twice during a scan has
    // taken a whole snapshot of its own within that scan, which the scanner borrows.

    fn update(&mut self, value: u64) -> Step<()> {
        let view = self.scan()?;
        self.write_numbered(value, view)
    }

    fn scan(&mut self) -> Step<Vec<u64>> {
        let mut moved = SortedSet::new();
        let mut old = self.collect()?;
        while !self.has("collects_once") {
            let new = self.collect()?;
            if new == old {
                break;
            }
            for place in (0..new.len()).filter(|place| new[*place] != old[*place]) {
                let is_within = !moved.insert(place) || self.has("borrows_after_one_move");
                if is_within && !self.has("never_borrows") {
                    return Ok(new[place].view.clone());
                }
            }
            old = new;
        }
        Ok(old.iter().map(|word| word.value).collect())
    }
}
