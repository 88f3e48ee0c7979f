//! The judge of locks, expiry and rate limits. It knows only when each operation was called and answered, and with what.
//!
//! An operation takes effect between these two times. One without an answer may take effect at any later time, or never.

use quorate_core::SortedSet;
use quorate_redis::Reply;
use quorate_redis::number::parse_integer;

/// Both rate limits allow so many requests in so many milliseconds.
pub(super) const LIMIT: u32 = 3;
pub(super) const PERIOD_MS: u32 = 400;

const NS_PER_MS: u64 = 1_000_000;

/// What a client asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Takes the lock, with the client as its owner.
    Acquire { ms: u32 },
    /// Holds the lock for longer.
    Extend { token: u64, ms: u32 },
    /// Frees the lock.
    Release { token: u64 },
    /// Deletes the key of the lock.
    Break,
    /// Sets a key and a field with this number, which expire together.
    Write { number: u32, ms: u32 },
    /// Reads the hash, and the keys with lower numbers than this.
    Read { numbers: u32 },
    /// Asks the token bucket.
    Bucket,
    /// Asks the sliding window.
    Window,
}

/// An operation as its client saw it.
#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub(super) client: u64,
    pub(super) action: Action,
    called_ns: u64,
    /// The last time there is, if it has no answer.
    answered_ns: u64,
    reply: Option<Reply>,
    /// Whether it certainly did not happen.
    pub(super) is_refused: bool,
}

impl Operation {
    pub(super) fn new(client: u64, action: Action, called_ns: u64) -> Self {
        Operation {
            client,
            action,
            called_ns,
            answered_ns: u64::MAX,
            reply: None,
            is_refused: false,
        }
    }

    pub(super) fn answer(&mut self, reply: Reply, at_ns: u64) {
        (self.reply, self.answered_ns) = (Some(reply), at_ns);
    }

    fn precedes(&self, other: &Operation) -> bool {
        self.answered_ns < other.called_ns
    }

    /// The earliest time that the shard may have given it, in milliseconds.
    fn earliest(&self) -> u64 {
        self.called_ns / NS_PER_MS
    }

    /// The latest such time.
    fn latest(&self) -> u64 {
        self.answered_ns / NS_PER_MS
    }

    /// The token with which the lock was held when it took effect, and the milliseconds that it was promised.
    fn held(&self) -> Option<(u64, u64)> {
        match (self.action, self.reply.as_ref()?) {
            (Action::Acquire { ms }, Reply::Integer(token)) => Some((*token as u64, ms.into())),
            (Action::Extend { token, ms }, Reply::Integer(1)) => Some((token, ms.into())),
            (Action::Release { token }, Reply::Integer(1)) => Some((token, 0)),
            _ => None,
        }
    }

    /// What a rate limit has answered.
    fn is_allowed(&self) -> Option<bool> {
        let Some(Reply::List(parts)) = &self.reply else { return None };
        Some(parts.first() == Some(&Reply::Integer(1)))
    }
}

/// The first rule that a history breaks.
pub(super) fn check(history: &[Operation]) -> Result<(), String> {
    let possible: Vec<&Operation> = history.iter().filter(|it| !it.is_refused).collect();
    check_lock(&possible).map_err(|why| format!("lock: {why}"))?;
    for read in &possible {
        check_read(read, &possible).map_err(|why| format!("expiry: {why}: {read:?}"))?;
    }
    let (limit, period) = (u64::from(LIMIT), u64::from(PERIOD_MS));
    let bucket = |ms: u64| limit + ms.saturating_mul(limit) / period;
    let window = |ms: u64| if ms < period { limit } else { u64::MAX };
    check_rate(&possible, Action::Bucket, bucket).map_err(|why| format!("bucket: {why}"))?;
    check_rate(&possible, Action::Window, window).map_err(|why| format!("window: {why}"))
}

/// Tokens rise in real time, each has one owner, and no token is given while an earlier one holds the lock.
fn check_lock(history: &[&Operation]) -> Result<(), String> {
    let holders = || history.iter().filter_map(|it| Some((*it, it.held()?)));
    for (first, (token, ms)) in holders() {
        for (second, (other_token, _)) in holders() {
            let may_free = |it: &&Operation| {
                (it.action == Action::Break || it.action == Action::Release { token })
                    && !it.precedes(first)
                    && !second.precedes(it)
            };
            let why = if other_token < token && first.precedes(second) {
                "a token has fallen"
            } else if other_token == token && first.client != second.client {
                "two owners have one token"
            } else if other_token > token
                && second.latest() < first.earliest() + ms
                && !history.iter().any(may_free)
            {
                "two tokens hold it at one time"
            } else {
                continue;
            };
            return Err(format!("{why}: {first:?} and {second:?}"));
        }
    }
    Ok(())
}

/// A read finds what has not expired and nothing else, the same in the keys and in the fields, and the hash counts that.
fn check_read(read: &Operation, history: &[&Operation]) -> Result<(), String> {
    let (Action::Read { numbers }, Some(Reply::List(parts))) = (read.action, &read.reply) else {
        return Ok(());
    };
    let [Reply::Integer(exists), Reply::Integer(length), Reply::List(fields), Reply::List(keys)] =
        &parts[..]
    else {
        return Err("the reply has another form".into());
    };
    let (fields, keys) = (numbers_in(fields), numbers_in(keys));
    if *length != fields.len() as i64 || *exists != (*length).min(1) {
        return Err("the hash counts other fields than it has".into());
    }
    if !fields.range(..numbers).eq(&keys) {
        return Err("keys and fields with one deadline expire at different times".into());
    }
    let mut unexplained = fields.clone();
    for write in history {
        let Action::Write { number, ms } = write.action else { continue };
        let is_due = write.precedes(read) && read.latest() < write.earliest() + u64::from(ms);
        if is_due && !fields.contains(&number) {
            return Err(format!("{write:?} has expired too early"));
        }
        if read.earliest() < write.latest() + u64::from(ms) {
            unexplained.remove(&number);
        }
    }
    match unexplained.first() {
        Some(number) => Err(format!("number {number} has expired or was refused, and is there")),
        None => Ok(()),
    }
}

fn numbers_in(replies: &[Reply]) -> SortedSet<u32> {
    let number = |reply: &Reply| match reply {
        Reply::Value(text) => u32::try_from(parse_integer(text)?).ok(),
        _ => None,
    };
    replies.iter().filter_map(number).collect()
}

/// No span of time has more allowed requests than `most` says of its length, and a request is denied only if some span would.
fn check_rate(
    history: &[&Operation],
    action: Action,
    most: impl Fn(u64) -> u64,
) -> Result<(), String> {
    let with = |answer: Option<bool>| {
        history.iter().filter(move |it| it.action == action && it.is_allowed() == answer)
    };
    let allowed = || with(Some(true));
    for start in allowed().map(|it| it.earliest()) {
        for end in allowed().map(|it| it.latest()).filter(|end| *end >= start) {
            let count = allowed().filter(|it| it.earliest() >= start && it.latest() <= end).count();
            if count as u64 > most(end - start) {
                return Err(format!("{count} requests were allowed from {start} to {end} ms"));
            }
        }
    }
    for denied in with(Some(false)) {
        let counted = || allowed().chain(with(None)).filter(|it| !denied.precedes(it));
        let is_full_since = |start: u64| {
            let count = counted().filter(|it| it.latest() >= start).count();
            count as u64 >= most(denied.earliest().saturating_sub(start))
        };
        if !counted().any(|it| is_full_since(it.latest())) {
            return Err(format!("there was room for {denied:?}"));
        }
    }
    Ok(())
}

/// How often each kind of answer was given.
pub(super) fn tally(history: &[Operation]) -> [(&'static str, usize); 8] {
    let count = |is_such: fn(&Operation) -> bool| history.iter().filter(|it| is_such(it)).count();
    [
        ("Redis locks held", count(|it| it.held().is_some())),
        ("Redis locks busy", count(|it| it.reply == Some(Reply::Missing))),
        (
            "reads of keys that expire",
            count(|it| matches!(it.action, Action::Read { .. }) && it.reply.is_some()),
        ),
        (
            "rate limits with a token",
            count(|it| it.action == Action::Bucket && it.is_allowed() == Some(true)),
        ),
        (
            "rate limits with an empty bucket",
            count(|it| it.action == Action::Bucket && it.is_allowed() == Some(false)),
        ),
        (
            "rate limits with a full window",
            count(|it| it.action == Action::Window && it.is_allowed() == Some(false)),
        ),
        ("timed commands refused", count(|it| it.is_refused)),
        ("timed commands of unknown outcome", count(|it| !it.is_refused && it.reply.is_none())),
    ]
}
