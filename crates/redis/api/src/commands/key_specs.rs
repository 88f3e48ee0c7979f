//! What a command does with each of its keys, in the terms of Redis' key specs. ACLs and `COMMAND` read it.

use bytes::Bytes;

use super::spec::{Category, Flag, Keys, Spec};
use KeyFlag::{Access, Delete, Insert, NotKey, Overwrite, ReadOnly, ReadWrite, Remove, Update};

/// A flag of a key spec. The first four say what happens to the value, the next four which permissions that needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyFlag {
    ReadOnly,
    ReadWrite,
    Overwrite,
    Remove,
    /// The client learns the value, or it is copied.
    Access,
    Update,
    Insert,
    Delete,
    /// A channel or a cursor that is routed like a key.
    NotKey,
}

pub(crate) type KeyFlags = &'static [KeyFlag];

/// A key of a request.
pub(crate) struct KeyUse<'a> {
    pub(crate) key: &'a Bytes,
    pub(crate) flags: KeyFlags,
}

/// The channels of a request.
pub(crate) struct Channels<'a> {
    pub(crate) names: &'a [Bytes],
    pub(crate) are_patterns: bool,
}

const INSPECTS: KeyFlags = &[ReadOnly];
const READS: KeyFlags = &[ReadOnly, Access];
const READS_AND_UPDATES: KeyFlags = &[ReadWrite, Access, Update];
const TAKES: KeyFlags = &[ReadWrite, Access, Delete];
const UPDATES: KeyFlags = &[ReadWrite, Update];
const INSERTS: KeyFlags = &[ReadWrite, Insert];
const DELETES: KeyFlags = &[ReadWrite, Delete];
const REPLACES: KeyFlags = &[Overwrite, Update];
const CREATES: KeyFlags = &[Overwrite, Insert];

impl KeyFlag {
    pub(super) fn name(self) -> &'static str {
        match self {
            ReadOnly => "RO",
            ReadWrite => "RW",
            Overwrite => "OW",
            Remove => "RM",
            Access => "access",
            Update => "update",
            Insert => "insert",
            Delete => "delete",
            NotKey => "not_key",
        }
    }
}

impl KeyUse<'_> {
    /// Whether a user needs the permission to read the key.
    pub(crate) fn needs_read(&self) -> bool {
        self.flags.contains(&Access)
    }

    /// Whether a user needs the permission to write the key.
    pub(crate) fn needs_write(&self) -> bool {
        self.flags.iter().any(|flag| matches!(flag, Update | Insert | Delete))
    }
}

impl Spec {
    /// The keys of a request whose length the command [takes](Spec::takes). Its other arguments may be invalid.
    pub(crate) fn key_uses<'a>(&'static self, words: &'a [Bytes]) -> Vec<KeyUse<'a>> {
        let spec = self.resolve(words);
        if spec.keys == Keys::None || spec.category == Category::PubSub {
            return Vec::new();
        }
        let (first, others) = spec.key_flags();
        let first = spec.narrower_flags(words).unwrap_or(first);
        let flags = std::iter::once(first).chain(std::iter::repeat(others.unwrap_or(first)));
        spec.keys_in(words)
            .into_iter()
            .zip(flags)
            .map(|(key, flags)| KeyUse { key, flags })
            .collect()
    }

    /// The channels that such a request publishes on or subscribes to.
    pub(crate) fn channels_in<'a>(&self, words: &'a [Bytes]) -> Option<Channels<'a>> {
        let names = match self.name {
            "publish" | "spublish" => words.get(1..2)?,
            "subscribe" | "ssubscribe" | "psubscribe" => words.get(1..)?,
            _ => return None,
        };
        Some(Channels { names, are_patterns: self.name == "psubscribe" })
    }

    /// Whether the arguments decide the flags of the key.
    pub(super) fn has_variable_flags(&self) -> bool {
        matches!(self.name, "set" | "bitfield")
    }

    /// The flags of a request that does less than its command can.
    fn narrower_flags(&self, words: &[Bytes]) -> Option<KeyFlags> {
        let has_any = |from: usize, options: &[&str]| {
            let is_option =
                |word: &Bytes| options.iter().any(|it| word.eq_ignore_ascii_case(it.as_bytes()));
            words.iter().skip(from).any(is_option)
        };
        match self.name {
            "set" if !has_any(3, &["get"]) => Some(REPLACES),
            "bitfield" if !has_any(2, &["set", "incrby"]) => Some(READS),
            _ => None,
        }
    }

    /// The flags of the first key, and those of the other keys if they differ.
    ///
    /// A command that is not named here needs all permissions that its own flags suggest.
    pub(super) fn key_flags(&self) -> (KeyFlags, Option<KeyFlags>) {
        let same = |flags: KeyFlags| (flags, None);
        match self.name {
            _ if self.category == Category::PubSub => same(&[NotKey]),
            "clusterscan" => same(&[NotKey]),

            "exists" | "hexists" | "hlen" | "hstrlen" | "llen" | "scard" | "sismember"
            | "strlen" => same(INSPECTS),
            "touch" | "type" | "watch" | "xlen" | "zcard" | "memory|usage" => same(INSPECTS),
            "object|encoding" | "object|freq" | "object|idletime" => same(INSPECTS),
            "xreadgroup" => same(READS),
            "pfcount" => same(&[ReadWrite, Access]),

            "msetnx" | "setnx" => same(CREATES),
            "mset" | "msetex" | "psetex" | "restore" | "restore-asking" | "setex" | "cache.set" => {
                same(REPLACES)
            }
            "append" | "hsetex" | "hsetnx" | "linsert" | "lpush" | "lpushx" | "pfadd" | "rpush" => {
                same(INSERTS)
            }
            "rpushx" | "sadd" | "xgroup|create" | "xgroup|createconsumer" => same(INSERTS),
            "event.append" | "task.add" => same(INSERTS),
            "event.delete" | "task.forget" => same(DELETES),
            "expire" | "expireat" | "persist" | "pexpire" | "pexpireat" | "geoadd" | "lset"
            | "zadd" => same(UPDATES),
            "hexpire" | "hexpireat" | "hmset" | "hpersist" | "hpexpire" | "hpexpireat" | "hset" => {
                same(UPDATES)
            }
            "setrange" | "xack" | "xadd" | "xclaim" | "xnack" | "xsetid" | "xgroup|setid" => {
                same(UPDATES)
            }

            "del" | "delifeq" | "unlink" => same(&[Remove, Delete]),
            "hdel" | "lrem" | "ltrim" | "srem" | "xautoclaim" | "xdel" | "xtrim" | "zrem" => {
                same(DELETES)
            }
            "zremrangebylex" | "zremrangebyrank" | "zremrangebyscore" => same(DELETES),
            "delex" | "xdelex" | "xgroup|delconsumer" | "xgroup|destroy" => same(DELETES),
            "xackdel" => same(&[ReadWrite, Update, Delete]),
            "blmpop" | "blpop" | "brpop" | "lmpop" | "lpop" | "rpop" | "getdel" | "hgetdel"
            | "spop" => same(TAKES),
            "bzmpop" | "bzpopmax" | "bzpopmin" | "zmpop" | "zpopmax" | "zpopmin" => same(TAKES),

            "bitop" | "geosearchstore" | "sdiffstore" | "sinterstore" | "sunionstore" => {
                (REPLACES, Some(READS))
            }
            "zdiffstore" | "zinterstore" | "zrangestore" | "zunionstore" => (REPLACES, Some(READS)),
            "copy" | "georadius" | "georadiusbymember" | "sort" | "lock.set" => {
                (READS, Some(REPLACES))
            }
            "blmove" | "brpoplpush" | "lmove" | "rpoplpush" | "smove" => (TAKES, Some(INSERTS)),
            "rename" => (TAKES, Some(REPLACES)),
            "renamenx" => (TAKES, Some(CREATES)),
            "pfmerge" => (&[ReadWrite, Access, Insert], Some(READS)),

            _ if self.is(Flag::ReadOnly) => same(READS),
            _ => same(READS_AND_UPDATES),
        }
    }
}
