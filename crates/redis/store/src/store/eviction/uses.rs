//! Which keys a command uses, in the sense of `OBJECT IDLETIME` and of eviction.

use super::accesses::{Accesses, KeyHash};
use crate::command::{Command, UnixMillis};
use crate::eviction::{Eviction, Measure};
use crate::extended::Extended;
use crate::store::Store;

/// The most accesses that are noted for one round, or for one slow script.
const USED_MAX: usize = 1 << 18;

/// What a command does with one of its keys.
pub(super) enum Use<'a> {
    Access(KeyHash),
    /// It asks about the accesses to the key. The leader fills the answer in.
    Question(KeyHash, Measure, &'a mut Option<u64>),
}

/// The accesses of scripts. They count only once a script has ended, so a script that starts again does not see its first run.
#[derive(Default)]
pub struct UsedKeys {
    pub(super) keys: Vec<KeyHash>,
    ignores_reads: bool,
}

impl UsedKeys {
    /// A request with these commands begins.
    pub(in crate::store) fn begin(&mut self, commands: &[Command]) {
        self.ignores_reads = commands.last() == Some(&Command::NO_TOUCH);
    }

    pub(in crate::store) fn count(&self) -> usize {
        self.keys.len()
    }

    pub(in crate::store) fn truncate(&mut self, count: usize) {
        self.keys.truncate(count);
    }

    /// Adds the accesses of a command.
    pub(in crate::store) fn add(&mut self, store: &Store, command: &mut Command) {
        self.add_and_answer(store, command, None);
    }

    /// The same, and answers the command's question from the leader's table at a time.
    pub(super) fn add_and_answer(
        &mut self,
        store: &Store,
        command: &mut Command,
        table: Option<(&Accesses, UnixMillis)>,
    ) {
        if self.ignores_reads && is_plain_read(command) {
            return;
        }
        for_each_use(store, command, &mut |it| match it {
            Use::Access(key) if self.keys.len() < USED_MAX => self.keys.push(key),
            Use::Access(_) => {}
            Use::Question(key, Measure::IdleSeconds, known) if self.keys.contains(&key) => {
                *known = Some(0);
            }
            Use::Question(key, measure, known) => {
                *known = table.map(|(table, now)| table.measure(now, key, measure));
            }
        });
    }
}

/// Visits the uses of a request without a script, in their order.
pub(super) fn for_each_use(store: &Store, command: &mut Command, visit: &mut dyn FnMut(Use<'_>)) {
    let id = store.id_of(command.unwrapped().0);
    if let Some(key) = command.plain_key() {
        return visit(Use::Access(KeyHash::of(id, key)));
    }
    match command.unwrapped_mut() {
        Command::Batch(commands)
        | Command::Transaction(commands)
        | Command::Guarded { commands, .. } => {
            let touches = commands.last() != Some(&Command::NO_TOUCH);
            let counts = |command: &&mut Command| touches || !is_plain_read(command);
            commands.iter_mut().filter(counts).for_each(|it| for_each_use(store, it, visit));
        }
        Command::Type { .. }
        | Command::TimeLeft { .. }
        | Command::ExpiryTime { .. }
        | Command::Describe { .. }
        | Command::Version { .. }
        | Command::Watch { .. }
        | Command::Delete { .. } => {}
        Command::Extended(extended) if matches!(**extended, Extended::Statistics(_)) => {}
        command => {
            if let Command::Extended(extended) = command
                && let Extended::Eviction(eviction) = &mut **extended
            {
                if let Eviction::Access { key, measure, known } = eviction {
                    visit(Use::Question(KeyHash::of(id, key), *measure, known));
                }
                return;
            }
            if let Command::Move { key, database } | Command::CopyTo { to: key, database, .. } =
                command
            {
                visit(Use::Access(KeyHash::of(store.id_of(*database), key)));
            }
            command.for_each_key(&mut |key| visit(Use::Access(KeyHash::of(id, key))));
        }
    }
}

/// Whether a command only reads data. `TOUCH`, which is [`Command::Exists`], and a question about accesses do more.
fn is_plain_read(command: &Command) -> bool {
    match command.unwrapped().1 {
        Command::Exists { .. } => false,
        Command::Extended(extended) if matches!(**extended, Extended::Eviction(_)) => false,
        command => command.is_read(),
    }
}
