//! What the leader of a shard decides while there is a limit: which writes are let in, and when keys are evicted.
//!
//! What a write adds is known only once it is applied. So keys are evicted after the shard has passed its share, and three rules
//! keep it near:
//!
//! 1. A batch ends where it would fill the room that is left. The rest of it is sent again, and is judged then. The store also
//!    ends a batch whose commands have added far more than they brought.
//! 2. A write that finds the shard beyond its share has keys evicted first. If it can't free as much as it brings while the
//!    shard is far beyond, it waits.
//! 3. If nothing can be evicted, the write is refused.
//!
//! A shard that [shares the limit](Evictor::share_limit) follows the same rules by its grant (`census.rs`).

use quorate_core::{SortedMap, SortedSet};
use quorate_engine::EngineError;

use super::accesses::{Accesses, KeyHash};
use super::account::{Account, Urgency};
use super::census::{Census, Pressure, Report, SLACK_DIVISOR};
use super::growth::{RECORD_BYTES, cut, fitting, growth, parts, refuse, refuse_all};
use super::sweep::Sweep;
use super::uses::{Use, UsedKeys, for_each_use};
use super::victims::{Key, Sampler, Search, Victims};
use crate::command::{Command, UnixMillis};
use crate::eviction::{Eviction, Policy};
use crate::reply::{Refusal, Reply};
use crate::slot::SlotRange;
use crate::store::Store;

/// For how many keys of a request the buckets of their accesses are fetched together.
const NOTED_TOGETHER: usize = 16;
/// The most keys that one entry evicts.
const VICTIMS_MAX: usize = 1024;
/// After how many bytes an entry evicts no further key. No request brings more.
const EVICTED_BYTES_MAX: u64 = 64 << 20;
/// How many keys a write may have evicted, however small it is.
const VICTIMS_MIN: usize = 16;

/// The leader's part of eviction. All of it is in memory: a new leader begins with a new one.
pub struct Evictor {
    accesses: Accesses,
    sweep: Sweep,
    sampler: Sampler,
    /// The steps that are under way, by the caller's numbers.
    open: SortedMap<u64, Effect>,
    /// What they bring and free together.
    added_bytes: u64,
    freed_bytes: u64,
    /// The keys that they evict.
    chosen: SortedSet<Key>,
    /// The number of the tick that is under way.
    tick: Option<u64>,
    /// None while the shard has a fixed share.
    account: Option<Account>,
}

/// What an entry is expected to do.
#[derive(Default)]
struct Effect {
    added_bytes: u64,
    freed_bytes: u64,
    victims: Vec<Key>,
}

/// A command that the leader is to carry out. [`Evictor::begin`] gives it.
pub struct Step {
    command: Command,
    effect: Effect,
}

/// What becomes of a client's command.
pub struct Admission {
    /// What is to be proposed before it.
    pub eviction: Option<Step>,
    /// What is carried out in its place; none if it must be sent again later.
    pub request: Option<Step>,
}

impl Evictor {
    /// One that knows of no access yet.
    pub fn new(now: UnixMillis) -> Self {
        Evictor {
            accesses: Accesses::new(now),
            sweep: Sweep::default(),
            sampler: Sampler::new(Policy::default(), now.0),
            open: SortedMap::new(),
            added_bytes: 0,
            freed_bytes: 0,
            chosen: SortedSet::new(),
            tick: None,
            account: None,
        }
    }

    /// The same, with so much memory for the access times of all shards. This shard gets the part that it has of the slots.
    #[must_use]
    pub fn within(mut self, bytes: usize) -> Self {
        self.accesses.bytes_max = bytes;
        self
    }

    /// Has the shard share the limit with others. To be called before each use, since the settings may have changed.
    pub fn share_limit(&mut self, store: &Store) {
        let version = store.meta.limit.settings.version;
        self.account.take_if(|account| account.version != version);
        self.account.get_or_insert_with(|| Account::new(version)).note_used(store.used_bytes());
    }

    /// Whether a command must wait for the next census before it is [admitted](Evictor::admit). `has_waited` says that the last
    /// census began after the command arrived.
    pub fn defers(&mut self, store: &Store, command: &Command, has_waited: bool) -> bool {
        let Some(account) = &mut self.account else { return false };
        let expected = store.used_bytes().saturating_add(self.added_bytes);
        let first = command.parts().iter().map(growth).find(|bytes| *bytes > 0);
        first.is_some_and(|bytes| account.defers(expected, bytes, has_waited))
    }

    /// Whether commands that cannot be cut here should come in smaller parts, because they may take the keyspace far beyond.
    pub fn is_too_much(&self, store: &Store, commands: &[Command]) -> bool {
        let Some(grant) = self.account.as_ref().and_then(|account| account.grant) else {
            return false;
        };
        let room = grant.burst_bytes.max(store.usage().share_bytes / SLACK_DIVISOR);
        commands[fitting(commands, room).0..].iter().any(|command| growth(command) > 0)
    }

    /// How soon the shard needs a census.
    pub fn urgency(&self, store: &Store) -> Urgency {
        let bytes_max = store.meta.limit.settings.bytes_max;
        self.account
            .as_ref()
            .map_or(Urgency::Regular, |it| it.urgency(store.used_bytes(), bytes_max))
    }

    /// Whether the last census has found the keyspace beyond its limit.
    pub fn is_keyspace_beyond(&self) -> bool {
        self.account.as_ref().and_then(Account::pressure).is_some_and(|it| it != Pressure::Within)
    }

    /// What the shard tells a census.
    pub fn report(&mut self, store: &mut Store, now: UnixMillis) -> Report {
        let coldness = match store.meta.limit.settings.policy {
            Policy::NoEviction => 0,
            _ => Search::new(store, &mut self.sampler, &self.accesses, &mut self.chosen, now)
                .probe()
                .unwrap_or(0),
        };
        Report {
            slots: slots_of(store),
            used_bytes: store.used_bytes(),
            freed_bytes: self.freed_bytes,
            coldness,
        }
    }

    /// Takes the shard's grant from a census that has its present report.
    pub fn end_census(&mut self, store: &mut Store, census: &Census) {
        let Some(account) = &mut self.account else { return };
        let total_before = account.grant.map_or(0, |grant| grant.total_bytes);
        let grant =
            census.grant(slots_of(store).first, store.meta.limit.settings.bytes_max, total_before);
        account.renew(grant, store.used_bytes());
        store.meta.limit.is_keyspace_full = Some(grant.pressure == Pressure::Full);
    }

    /// Judges a command for a store with a limit.
    pub fn admit(&mut self, store: &mut Store, now: UnixMillis, mut command: Command) -> Admission {
        let (mut eviction, mut effect) = (None, Effect::default());
        if let Some(account) = &self.account {
            let room = account.room(store.used_bytes().saturating_add(self.added_bytes));
            effect.added_bytes =
                fit_to_grant(&mut command, account, room, store.meta.limit.settings.bytes_max);
        } else if command.takes_room() {
            let share = store.usage().share_bytes;
            let slack = share / SLACK_DIVISOR;
            let expected = self.kept_bytes(store).saturating_add(self.added_bytes);
            let parts = parts(&mut command);
            parts.iter_mut().filter(|part| growth(part) > share).for_each(refuse);
            let (mut length, mut bytes) = fitting(parts, share.saturating_sub(expected).max(slack));
            let excess = self.excess(store);
            if excess > 0 && bytes > 0 {
                let keys_max = (VICTIMS_MIN as u64 + bytes / RECORD_BYTES).min(VICTIMS_MAX as u64);
                let victims = self.choose(store, now, keys_max as usize);
                if victims.are_all && self.chosen.is_empty() {
                    (length, bytes) = (refuse_all(parts), 0);
                } else if victims.bytes < bytes && excess.saturating_sub(victims.bytes) > slack {
                    return Admission { eviction: Step::evicting(victims), request: None };
                }
                eviction = Step::evicting(victims);
            }
            cut(&mut command, length);
            effect.added_bytes = bytes;
        }
        self.observe(store, now, &mut command);
        Admission { eviction, request: Some(Step { command, effect }) }
    }

    /// What the leader is to propose now, if anything: a tick that counts or removes records, or an eviction.
    /// A tick removes no key that has expired after `locked_since`.
    pub fn next_step(
        &mut self,
        store: &mut Store,
        now: UnixMillis,
        locked_since: Option<UnixMillis>,
    ) -> Option<Step> {
        let is_beyond = self.excess(store) > 0;
        let has_expired = (is_beyond || self.is_keyspace_beyond())
            && store.next_removal().is_some_and(|due| due <= locked_since.unwrap_or(now));
        if self.tick.is_none() && (store.usage().is_counting || has_expired) {
            return Some(Step { command: Command::Tick, effect: Effect::default() });
        }
        let keys_max = VICTIMS_MAX.saturating_sub(self.chosen.len());
        if !is_beyond || keys_max == 0 {
            return None;
        }
        Step::evicting(self.choose(store, now, keys_max))
    }

    /// The command of a step that the caller carries out under a number. Every eviction must be begun, and ended.
    pub fn begin(&mut self, number: u64, Step { command, effect }: Step) -> Command {
        if command == Command::Tick {
            self.tick = Some(number);
        }
        self.added_bytes = self.added_bytes.saturating_add(effect.added_bytes);
        self.freed_bytes = self.freed_bytes.saturating_add(effect.freed_bytes);
        self.open.insert(number, effect);
        command
    }

    /// A step was answered, in whatever way.
    pub fn end(&mut self, number: u64) {
        let Some(effect) = self.open.remove(&number) else { return };
        self.tick.take_if(|tick| *tick == number);
        self.added_bytes = self.added_bytes.saturating_sub(effect.added_bytes);
        self.freed_bytes = self.freed_bytes.saturating_sub(effect.freed_bytes);
        for key in &effect.victims {
            self.chosen.remove(key);
        }
    }

    /// Does all that a leader does for a command, for a store without a log.
    ///
    /// # Errors
    /// As [`Store::apply`].
    pub fn carry_out(
        &mut self,
        store: &mut Store,
        now: UnixMillis,
        mut command: Command,
    ) -> Result<Reply, EngineError> {
        self.sweep(store, now);
        if !store.is_limited() {
            self.observe(store, now, &mut command);
        }
        let Admission { eviction, request } = match store.is_limited() {
            true => self.admit(store, now, command),
            false => Admission {
                eviction: None,
                request: Some(Step { command, effect: Effect::default() }),
            },
        };
        eviction.map(|step| self.run(store, now, step)).transpose()?;
        let reply = request.map(|step| self.run(store, now, step)).transpose()?;
        while let Some(step) = self.next_step(store, now, None) {
            self.run(store, now, step)?;
        }
        Ok(reply.unwrap_or(Reply::Refused(Refusal::OutOfMemory)))
    }

    fn run(
        &mut self,
        store: &mut Store,
        now: UnixMillis,
        step: Step,
    ) -> Result<Reply, EngineError> {
        let command = self.begin(0, step);
        self.end(0);
        if command.is_read() { store.read(now, &command) } else { store.apply(now, command) }
    }

    /// The used bytes that no eviction under way frees.
    fn kept_bytes(&self, store: &Store) -> u64 {
        store.used_bytes().saturating_sub(self.freed_bytes)
    }

    /// By how much those are beyond the share, or the shard's debt.
    fn excess(&self, store: &Store) -> u64 {
        match &self.account {
            Some(account) => account.grant.map_or(0, |grant| grant.debt_bytes),
            None => self.kept_bytes(store).saturating_sub(store.usage().share_bytes),
        }
    }

    fn choose(&mut self, store: &mut Store, now: UnixMillis, keys_max: usize) -> Victims {
        if store.meta.limit.settings.policy == Policy::NoEviction {
            return Victims { are_all: true, ..Victims::default() };
        }
        let excess = self.excess(store);
        let grant = self.account.as_mut().and_then(|account| account.grant.as_mut());
        let coldness_min = grant.as_ref().map_or(0, |grant| grant.coldness_min);
        let victims = Search::new(store, &mut self.sampler, &self.accesses, &mut self.chosen, now)
            .choose(excess.min(EVICTED_BYTES_MAX), keys_max, coldness_min);
        if let Some(grant) = grant {
            let is_done = victims.are_all || victims.has_spared;
            grant.debt_bytes = if is_done { 0 } else { excess.saturating_sub(victims.bytes) };
        }
        victims
    }

    /// Notes the keys that a request uses, and answers the questions about them. [`Evictor::admit`] does this too.
    /// For a request with a script, that happens while it is evaluated.
    pub fn observe(&mut self, store: &Store, now: UnixMillis, command: &mut Command) {
        if command.has_call() {
            return;
        }
        let (mut keys, mut count) = ([KeyHash::default(); NOTED_TOGETHER], 0);
        for_each_use(store, command, &mut |it| {
            if count == keys.len() || matches!(it, Use::Question(..)) {
                self.accesses.note_all(now, &keys[..std::mem::take(&mut count)], store);
            }
            match it {
                Use::Access(key) => (keys[count], count) = (key, count + 1),
                Use::Question(key, measure, known) => {
                    *known = Some(self.accesses.measure(now, key, measure));
                }
            }
        });
        self.accesses.note_all(now, &keys[..count], store);
    }

    /// As [`Evictor::observe`], for a command that is being evaluated. Its keys are only added to `used`.
    pub(in crate::store) fn observe_tentatively(
        &self,
        store: &Store,
        command: &mut Command,
        used: &mut UsedKeys,
    ) {
        used.add_and_answer(store, command, Some((&self.accesses, store.meta.now)));
    }

    /// Notes the keys that scripts have used.
    pub fn note_used(&mut self, store: &Store, now: UnixMillis, used: UsedKeys) {
        used.keys.into_iter().for_each(|key| self.accesses.note(now, key, store));
    }

    /// Whether [`Evictor::sweep`] has something to do.
    pub fn must_sweep(&self) -> bool {
        self.sweep.is_due(&self.accesses)
    }

    /// Does a part of forgetting the keys that do not exist. `locked_since` is the time of the oldest lock, or else the present.
    pub fn sweep(&mut self, store: &Store, locked_since: UnixMillis) {
        self.sweep.advance(&mut self.accesses, store, locked_since);
    }
}

impl Step {
    fn evicting(Victims { keys, versions, bytes, .. }: Victims) -> Option<Step> {
        let evict =
            |(database, victims)| Command::from(Eviction::Evict { victims }).in_database(database);
        let mut commands: Vec<_> = versions.into_iter().map(evict).collect();
        let command = if commands.len() > 1 { Command::Batch(commands) } else { commands.pop()? };
        Some(Step { command, effect: Effect { added_bytes: 0, freed_bytes: bytes, victims: keys } })
    }
}

/// Cuts a batch where the credit ends, and refuses what has no room. Returns the bytes that the rest brings.
fn fit_to_grant(command: &mut Command, account: &Account, room: u64, bytes_max: u64) -> u64 {
    let parts = parts(command);
    if parts.iter().all(|part| growth(part) == 0) {
        return 0;
    }
    parts.iter_mut().filter(|part| growth(part) > bytes_max).for_each(refuse);
    let (length, bytes) = match (account.pressure(), fitting(parts, room)) {
        (Some(Pressure::Full), _) => (refuse_all(parts), 0),
        (Some(Pressure::Behind), (length @ 2.., bytes)) if bytes > room => {
            fitting(&parts[..length - 1], room)
        }
        (_, fitted) => fitted,
    };
    cut(command, length);
    bytes
}

/// A shard has one range of slots.
fn slots_of(store: &Store) -> SlotRange {
    store.slots().first().copied().unwrap_or(SlotRange::ALL)
}
