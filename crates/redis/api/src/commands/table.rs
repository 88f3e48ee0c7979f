//! The command table: the commands of Redis 7.0, some of Redis 8's and Valkey's, and Quorate's own.
//!
//! Sessions, scripts, imports, `COMMAND` and `docs/redis/commands.md` all use it. To add a command, add its entry and its parser.
//! Subcommands are in `subcommands.rs`, and the flags of keys in `key_specs.rs`.

use std::collections::HashMap;
use std::sync::LazyLock;

use bytes::Bytes;
use foldhash::fast::FixedState;
use quorate_redis::command::Expiry;
use quorate_redis::database::Database;
use quorate_redis::dump::{Dump, Existing, may_be_imported};
use quorate_redis::message::TopicKind::{Channel, Pattern, ShardChannel};
use quorate_redis::{Command, Slot, StoreLevel};

use super::spec::{Category, Flag, Keys, Parser, Spec};
use super::subcommands::Container;
use crate::operation::{Control, Keyed, Local, Operation};
use crate::parse::stream::{entries, events, groups, reads};
use crate::parse::words::{SYNTAX, quoted, wrong_arity};
use crate::parse::{
    bitmap, blocking, cardinality, comparisons, databases, dump, field_expiry, geo, hashes, keys,
    lists, lock, memory, message, object, ranges, rate_limit, sets, sort, sorted_sets, stateless,
    strings, task, wait, walks,
};
use crate::resp::value::ErrorText;
use crate::settings::dialect::is_hidden;

/// An entry is `name arity [flags] keys, level, parser, summary;` within its category. [`Spec`] explains the fields.
macro_rules! table {
    ($($category:ident {$(
        $name:literal $arity:literal [$($flag:ident)*] $keys:ident $(($($position:literal),*))?,
        $level:ident, $parser:ident $(($parse:expr))?, $summary:literal;
    )*})*) => {
        &[$($(Spec {
            name: $name,
            arity: $arity,
            flags: &[$(Flag::$flag),*],
            keys: Keys::$keys $(($($position),*))?,
            category: Category::$category,
            level: StoreLevel::$level,
            parser: Parser::$parser $(($parse))?,
            summary: $summary,
        },)*)*]
    };
}

pub(super) static SPECS: &[Spec] = table! {
    Connection {
        "auth" -2 [AllowBusy Fast Loading NoAuth NoScript Stale] None, Strings, Session(Local::Auth), "Logs a user in";
        "client" -2 [] None, Strings, Session(Local::Client), "Lists, closes and pauses connections; tracks cached keys";
        "echo" 2 [Fast Loading Stale] None, Strings, Reply(stateless::ping), "Sends the text back";
        "hello" -1 [AllowBusy Fast Loading NoAuth NoScript Stale] None, Strings, Session(Local::Hello), "Chooses RESP2 or RESP3";
        "ping" -1 [Fast] None, Strings, Reply(stateless::ping), "Sends PONG or the text back";
        "quit" -1 [AllowBusy Fast Loading NoAuth NoScript Stale] None, Strings, Session(Local::Quit), "Closes the connection";
        "reset" 1 [AllowBusy Fast Loading NoAuth NoScript Stale] None, Strings, Session(Local::Reset),
            "Puts the connection into its first state";
        "select" 2 [Fast Loading Stale] None, Strings, Session(Local::Select), "Selects a database";
    }
    String {
        "append" 3 [DenyOom Fast Write] First, Strings, Keyed(strings::append), "Appends to a string";
        "decr" 2 [DenyOom Fast Write] First, Strings, Keyed(strings::decr), "Subtracts 1";
        "decrby" 3 [DenyOom Fast Write] First, Strings, Keyed(strings::decrby), "Subtracts a number";
        "delex" -2 [Fast Write] First, Strings, Keyed(comparisons::delex), "Deletes a key, or a string if a comparison holds";
        "delifeq" 3 [Fast Write] First, Extended, Keyed(lock::delifeq), "Deletes a string if it has some value";
        "digest" 2 [Fast ReadOnly] First, Counted, Keyed(comparisons::digest), "Tells the XXH3 hash of a string";
        "get" 2 [Fast ReadOnly] First, Strings, Keyed(strings::get), "Reads a string";
        "getdel" 2 [Fast Write] First, Strings, Keyed(strings::getdel), "Reads a string and deletes it";
        "getex" -2 [Fast Write] First, Strings, Keyed(strings::get_and_expire), "Reads a string and sets when it expires";
        "getrange" 4 [ReadOnly] First, Strings, Keyed(strings::getrange), "Reads a part of a string";
        "getset" 3 [DenyOom Fast Write] First, Strings, Keyed(strings::getset), "Sets a string and reads the old one";
        "incr" 2 [DenyOom Fast Write] First, Strings, Keyed(strings::incr), "Adds 1";
        "incrby" 3 [DenyOom Fast Write] First, Strings, Keyed(strings::incrby), "Adds a number";
        "incrbyfloat" 3 [DenyOom Fast Write] First, Strings, Keyed(strings::increment_decimal), "Adds a decimal number";
        "lcs" -3 [ReadOnly] Range(1, 2, 1), Extended, Keyed(sort::subsequence),
            "Finds the longest common subsequence of two strings";
        "mget" -2 [Fast ReadOnly] Range(1, -1, 1), Strings, Keyed(strings::mget), "Reads strings";
        "mset" -3 [DenyOom Write] Range(1, -1, 2), Strings, Keyed(strings::set_many), "Sets strings";
        "msetex" -4 [DenyOom MovableKeys Write] Counted(1, 2), ShardWide, Keyed(strings::msetex), "Sets strings that expire";
        "msetnx" -3 [DenyOom Write] Range(1, -1, 2), Strings, Keyed(strings::set_many), "Sets strings if none of the keys exists";
        "psetex" 4 [DenyOom Write] First, Strings, Keyed(strings::setex), "Sets a string that expires in milliseconds";
        "set" -3 [DenyOom Write] First, Strings, Keyed(strings::set), "Sets a string";
        "setex" 4 [DenyOom Write] First, Strings, Keyed(strings::setex), "Sets a string that expires in seconds";
        "setnx" 3 [DenyOom Fast Write] First, Strings, Keyed(strings::setnx), "Sets a string if the key does not exist";
        "setrange" 4 [DenyOom Write] First, Strings, Keyed(strings::set_range), "Writes over a part of a string";
        "strlen" 2 [Fast ReadOnly] First, Strings, Keyed(strings::strlen), "Tells the length of a string";
        "substr" 4 [ReadOnly] First, Strings, Keyed(strings::getrange), "Reads a part of a string";
    }
    Generic {
        "copy" -3 [DenyOom Write] Range(1, 2, 1), Strings, Keyed(keys::copy), "Copies a value";
        "del" -2 [Write] Range(1, -1, 1), Strings, Keyed(keys::del), "Deletes keys";
        "dump" 2 [ReadOnly] First, Extended, Keyed(dump::dump), "Reads a value in the RDB format";
        "exists" -2 [Fast ReadOnly] Range(1, -1, 1), Strings, Keyed(keys::exists), "Counts the keys that exist";
        "expire" -3 [Fast Write] First, Strings, Keyed(keys::expire), "Sets the seconds that a key has left";
        "expireat" -3 [Fast Write] First, Strings, Keyed(keys::expire), "Sets the second at which a key expires";
        "expiretime" 2 [Fast ReadOnly] First, Strings, Keyed(keys::expiretime), "Tells the second at which a key expires";
        "keys" 2 [ReadOnly] None, Strings, Walk(walks::keys), "Lists the keys that match a pattern";
        "migrate" -6 [MovableKeys Write] Range(3, 3, 1), Strings, Refused,
            "a node does not connect to other servers; use DUMP and RESTORE";
        "move" 3 [Fast Write] First, CrossShard, Keyed(databases::move_key), "Moves a key to another database";
        "object" -2 [] OfSubcommand, Collections, Keyed(object::object),
            "ENCODING tells how Redis would keep a value, FREQ and IDLETIME how it is used; the others are refused";
        "persist" 2 [Fast Write] First, Strings, Keyed(keys::persist), "Lets a key never expire";
        "pexpire" -3 [Fast Write] First, Strings, Keyed(keys::expire), "Sets the milliseconds that a key has left";
        "pexpireat" -3 [Fast Write] First, Strings, Keyed(keys::expire), "Sets the millisecond at which a key expires";
        "pexpiretime" 2 [Fast ReadOnly] First, Strings, Keyed(keys::pexpiretime), "Tells the millisecond at which a key expires";
        "pttl" 2 [Fast ReadOnly] First, Strings, Keyed(keys::pttl), "Tells the milliseconds that a key has left";
        "randomkey" 1 [ReadOnly] None, Strings, Walk(walks::randomkey), "Finds some key";
        "rename" 3 [Write] Range(1, 2, 1), Strings, Keyed(keys::rename), "Moves a value to another key";
        "renamenx" 3 [Fast Write] Range(1, 2, 1), Strings, Keyed(keys::rename), "Moves a value to a key that does not exist";
        "restore" -4 [DenyOom Write] First, Extended, Keyed(dump::restore), "Sets a value from the RDB format";
        "scan" -2 [ReadOnly] None, Strings, Walk(walks::scan), "Walks the keys";
        "sort" -2 [DenyOom MovableKeys Write] FirstAndStore, Extended, Keyed(sort::sort),
            "Sorts the elements of a list, a set or a sorted set, and lists or keeps them";
        "sort_ro" -2 [MovableKeys ReadOnly] First, Extended, Keyed(sort::sort),
            "Sorts the elements of a list, a set or a sorted set";
        "touch" -2 [Fast ReadOnly] Range(1, -1, 1), Strings, Keyed(keys::exists), "Counts the keys that exist";
        "ttl" 2 [Fast ReadOnly] First, Strings, Keyed(keys::ttl), "Tells the seconds that a key has left";
        "type" 2 [Fast ReadOnly] First, Strings, Keyed(keys::type_of), "Tells the type of a value";
        "unlink" -2 [Fast Write] Range(1, -1, 1), Strings, Keyed(keys::del), "Deletes keys";
        "wait" 3 [Blocking] None, Strings, Mixed(wait::wait), "Tells how many replicas are sure to have the earlier writes";
        "waitaof" 4 [Blocking] None, Strings, Mixed(wait::waitaof), "The same for writes that are synced to disk";
    }
    Quorate {
        "cache.get" -3 [Blocking DenyOom Write] First, Extended, Blocking(lock::cache_get),
            "Reads a string, or grants one client the lease to load it";
        "cache.set" -4 [DenyOom Write] First, Extended, Keyed(lock::cache_set), "Sets a string if the lease on it still holds";
        "event.append" -7 [DenyOom Fast Write] First, Packed, Keyed(events::append),
            "Appends events to a stream of an event log, if it has the expected version";
        "event.delete" -3 [Write] First, Managed, Keyed(events::delete), "Erases one stream of an event log";
        "event.read" -4 [ReadOnly] First, Packed, Mixed(events::read), "Reads the events of one stream, and may wait for one";
        "event.streams" -2 [ReadOnly] First, Managed, Keyed(events::streams), "Lists the streams of an event log";
        "event.version" 3 [Fast ReadOnly] First, Managed, Keyed(events::version), "Tells the version of a stream of events";
        "eventual.alter" 3 [Admin NoMulti NoScript] None, Managed, Session(Local::ChangeEventual),
            "Lets the keys of an eventual prefix expire";
        "eventual.declare" -2 [Admin NoMulti NoScript] None, Prefixes, Session(Local::ChangeEventual),
            "Makes the keys of an empty prefix stay writable without a majority";
        "eventual.list" 1 [NoScript Stale] None, Prefixes, Session(Local::ListEventual), "Lists the prefixes of eventual keys";
        "eventual.undeclare" 2 [Admin NoMulti NoScript] None, Managed, Session(Local::ChangeEventual),
            "Makes an empty eventual prefix linearizable again";
        "lock.acquire" 4 [DenyOom Fast Write] First, Extended, Keyed(lock::acquire), "Takes a lock, and tells its fencing token";
        "lock.extend" 4 [Fast Write] First, Extended, Keyed(lock::extend), "Holds a lock for longer";
        "lock.info" 2 [Fast ReadOnly] First, Extended, Keyed(lock::info),
            "Tells the owner of a lock, its token and the time that is left";
        "lock.release" 3 [Fast Write] First, Extended, Keyed(lock::release), "Frees a lock";
        "lock.set" -5 [DenyOom Write] Range(1, 3, 2), Extended, Keyed(lock::set_fenced), "Sets a string if a lock is still held";
        "rate.bucket" -5 [DenyOom Fast Write] First, Extended, Keyed(rate_limit::bucket),
            "Counts a request against a token bucket";
        "rate.window" -4 [DenyOom Fast Write] First, Extended, Keyed(rate_limit::window),
            "Counts a request against a sliding window";
        "task.add" -4 [DenyOom Fast Write] First, Packed, Keyed(task::add), "Adds a task or a saga to a queue, once for each id";
        "task.cancel" -3 [Fast Write] First, Packed, Keyed(task::cancel), "Stops a task, and undoes a saga that has begun";
        "task.claim" -3 [Blocking Write] First, Packed, Mixed(task::claim), "Leases a task that is due, and may wait for one";
        "task.done" -4 [Fast Write] First, Packed, Keyed(task::done), "Records the result of a step if its lease still holds";
        "task.extend" 5 [Fast Write] First, Packed, Keyed(task::extend), "Holds the lease on a task for longer";
        "task.fail" -4 [Fast Write] First, Packed, Keyed(task::fail), "Records a failed try if its lease still holds";
        "task.forget" 3 [Fast Write] First, Managed, Keyed(task::forget), "Removes a task, and frees its id";
        "task.info" -2 [ReadOnly] First, Packed, Keyed(task::info), "Describes a task, or counts the tasks in each state";
        "task.limit" -4 [Fast Write] First, Managed, Keyed(task::limit), "Limits the concurrency and the rate of a queue";
        "task.list" -3 [ReadOnly] First, Packed, Keyed(task::list), "Lists the tasks in one state";
        "task.pause" 2 [DenyOom Fast Write] First, Managed, Keyed(task::pause), "Stops the claims of a queue";
        "task.queues" -1 [ReadOnly] None, Packed, Walk(task::queues), "Lists the queues of tasks";
        "task.release" -4 [Fast Write] First, Unbounded, Keyed(task::release), "Gives a task back without using a try";
        "task.resume" 2 [Fast Write] First, Managed, Keyed(task::pause), "Ends the pause of a queue";
        "task.retry" 3 [Fast Write] First, Packed, Keyed(task::retry), "Gives a dead or stuck task its tries again";
        "task.retryall" -2 [Write] First, Managed, Keyed(task::retry_all), "Gives all failed tasks of a queue their tries again";
        "task.signal" -4 [Fast Write] First, Unbounded, Keyed(task::signal), "Gives a saga a signal that one of its steps waits for";
        "task.stats" 2 [ReadOnly] First, Managed, Keyed(task::stats), "Tells the counts, limits and delay of a queue";
    }
    Transactions {
        "discard" 1 [AllowBusy Fast Loading NoScript Stale] None, Strings, Transaction(Control::Discard), "Drops a transaction";
        "exec" 1 [Loading NoScript SkipSlowlog Stale] None, Strings, Transaction(Control::Exec), "Carries a transaction out";
        "multi" 1 [AllowBusy Fast Loading NoScript Stale] None, Strings, Transaction(Control::Multi), "Begins a transaction";
        "unwatch" 1 [AllowBusy Fast Loading NoScript Stale] None, Strings, Session(Local::Unwatch), "Forgets the watched keys";
        "watch" -2 [AllowBusy Fast Loading NoScript Stale] Range(1, -1, 1), Collections, Transaction(Control::Watch),
            "Has the next transaction happen only if keys are as they are now";
    }
    Server {
        "acl" -2 [] None, Strings, Session(Local::Acl), "Manages users and their permissions";
        "bgrewriteaof" 1 [Admin NoAsyncLoading NoScript] None, Strings, Refused,
            "every write is durable when it is answered; for a backup, use `quorate snapshot save`";
        "bgsave" -1 [Admin NoAsyncLoading NoScript] None, Extended, Session(Local::Save),
            "Begins to write all keys to an RDB file on this node";
        "command" -1 [Loading Stale] None, Strings, Session(Local::Command), "Describes the commands";
        "commandlog" -2 [] None, Strings, Session(Local::CommandLog), "Lists the slow and large commands of this node's clients";
        "config" -2 [] None, Strings, Session(Local::Config),
            "GET shows settings; SET changes maxmemory, maxmemory-policy and notify-keyspace-events";
        "dbsize" 1 [Fast ReadOnly] None, Strings, Walk(walks::dbsize), "Counts the keys";
        "debug" -2 [Admin Loading NoScript Stale] None, Strings, Refused, "it concerns the inside of Redis";
        "failover" -1 [Admin NoScript Stale] None, Strings, Refused, "leaders are chosen by the cluster";
        "flushall" -1 [Write] None, Strings, Walk(walks::flush), "Deletes the keys of all databases";
        "flushdb" -1 [Write] None, Strings, Walk(walks::flush), "Deletes the keys of the selected database";
        "import" -6 [DenyOom NoScript Write] None, Extended, Keyed(|request| dump::import(request, imported)),
            "Carries out commands of `quorate redis import` and `follow` exactly once; Redis does not have it";
        "info" -1 [Loading Stale] None, Strings, Session(Local::Info), "Describes the node";
        "lastsave" 1 [Fast Loading Stale] None, Strings, Session(Local::LastSave),
            "Tells when this node has last saved an RDB file";
        "latency" -2 [] None, Strings, Session(Local::Latency), "Tells how long commands take on this node";
        "lolwut" -1 [Fast ReadOnly] None, Strings, Refused, "it concerns the inside of Redis";
        "memory" -2 [] OfSubcommand, Counted, Keyed(memory::memory), "USAGE tells the bytes of a key; the others are refused";
        "module" -2 [] None, Strings, Reply(stateless::module), "LIST finds nothing: there are no modules";
        "monitor" 1 [Admin Loading NoMulti NoScript Stale] None, Strings, Session(Local::Monitor),
            "Streams the commands of this node's clients";
        "psync" -3 [Admin NoAsyncLoading NoMulti NoScript] None, Unbounded, Session(Local::PSync),
            "Lets a Valkey or Redis follow the cluster as a replica";
        "replconf" -1 [Admin AllowBusy Loading NoScript Stale] None, Strings, Session(Local::ReplConf),
            "Takes the options that a replica and `redis-cli --rdb` send";
        "replicaof" 3 [Admin NoAsyncLoading NoScript Stale] None, Strings, Refused, "replicas are placed by the cluster";
        "restore-asking" -4 [Asking DenyOom Write] First, Extended, Keyed(dump::restore), "The same as RESTORE";
        "role" 1 [Fast Loading NoScript Stale] None, Strings, Session(Local::Role),
            "Tells master with this node's replicas, or slave in a standby or a fenced cluster";
        "save" 1 [Admin NoAsyncLoading NoMulti NoScript] None, Extended, Session(Local::Save),
            "Writes all keys to an RDB file on this node";
        "sentinel" -2 [] None, Strings, Session(Local::Sentinel), "Tells Sentinel clients of a live node";
        "shutdown" -1 [Admin AllowBusy Loading NoMulti NoScript Stale] None, Strings, Session(Local::Shutdown),
            "Stops a node that runs as `redis-server`; others refuse it";
        "slaveof" 3 [Admin NoAsyncLoading NoScript Stale] None, Strings, Refused, "replicas are placed by the cluster";
        "slowlog" -2 [] None, Strings, Session(Local::CommandLog), "Lists the slow commands of this node's clients";
        "swapdb" 3 [Fast Write] None, CrossShard, Keyed(databases::swapdb), "Exchanges the keys of two databases";
        "sync" 1 [Admin NoAsyncLoading NoMulti NoScript] None, Extended, Session(Local::Sync),
            "Sends all keys as an RDB file, for `redis-cli --rdb`";
        "time" 1 [Fast Loading Stale] None, Strings, Session(Local::Time), "Tells the time of the node";
    }
    Cluster {
        "asking" 1 [Fast] None, Strings, Reply(stateless::accept), "Accepted; no slot is ever half moved";
        "cluster" -2 [] None, Strings, Session(Local::Cluster), "Describes nodes, shards and slots";
        "clusterscan" -2 [ReadOnly] None, Strings, Session(Local::ClusterScan), "Walks the keys of all nodes, or of one slot";
        "readonly" 1 [Fast Loading Stale] None, Strings, Reply(stateless::accept), "Accepted; every read is linearizable";
        "readwrite" 1 [Fast Loading Stale] None, Strings, Reply(stateless::accept), "Accepted";
    }
    Bitmap {
        "bitcount" -2 [ReadOnly] First, Extended, Keyed(bitmap::bitcount), "Counts the bits that are set";
        "bitfield" -2 [DenyOom Write] First, Extended, Keyed(bitmap::bitfield),
            "Reads and changes integers of any width in a string";
        "bitfield_ro" -2 [Fast ReadOnly] First, Extended, Keyed(bitmap::bitfield_ro), "Reads integers of any width in a string";
        "bitop" -4 [DenyOom Write] Range(2, -1, 1), Extended, Keyed(bitmap::bitop), "Combines strings bit by bit";
        "bitpos" -3 [ReadOnly] First, Extended, Keyed(bitmap::bitpos), "Finds the first bit with a value";
        "getbit" 3 [Fast ReadOnly] First, Extended, Keyed(bitmap::getbit), "Reads a bit";
        "setbit" 4 [DenyOom Write] First, Extended, Keyed(bitmap::getbit), "Sets a bit";
    }
    Geo {
        "geoadd" -5 [DenyOom Write] First, Collections, Keyed(geo::add), "Adds places";
        "geodist" -4 [ReadOnly] First, Extended, Keyed(geo::distance), "Tells the distance of two places";
        "geohash" -2 [ReadOnly] First, Collections, Keyed(geo::geohash), "Tells the geohashes of places";
        "geopos" -2 [ReadOnly] First, Collections, Keyed(geo::geopos), "Tells the coordinates of places";
        "georadius" -6 [DenyOom MovableKeys Write] FirstAndStore, Extended, Keyed(geo::search),
            "Lists or keeps the places around a point";
        "georadius_ro" -6 [ReadOnly] First, Extended, Keyed(geo::search), "Lists the places around a point";
        "georadiusbymember" -5 [DenyOom MovableKeys Write] FirstAndStore, Extended, Keyed(geo::search),
            "Lists or keeps the places around a member";
        "georadiusbymember_ro" -5 [ReadOnly] First, Extended, Keyed(geo::search), "Lists the places around a member";
        "geosearch" -7 [ReadOnly] First, Extended, Keyed(geo::search), "Lists the places in a circle, a rectangle or a polygon";
        "geosearchstore" -8 [DenyOom Write] Range(1, 2, 1), Extended, Keyed(geo::search),
            "Keeps the places in a circle, a rectangle or a polygon";
    }
    Hash {
        "hdel" -3 [Fast Write] First, Collections, Keyed(hashes::hdel), "Deletes fields";
        "hexists" 3 [Fast ReadOnly] First, Collections, Keyed(hashes::hexists), "Tells whether a field exists";
        "hexpire" -6 [Fast Write] First, Extended, Keyed(field_expiry::expire), "Sets the seconds that fields have left";
        "hexpireat" -6 [Fast Write] First, Extended, Keyed(field_expiry::expire), "Sets the second at which fields expire";
        "hexpiretime" -5 [Fast ReadOnly] First, Extended, Keyed(field_expiry::hexpiretime),
            "Tells the second at which fields expire";
        "hget" 3 [Fast ReadOnly] First, Collections, Keyed(hashes::hget), "Reads a field";
        "hgetall" 2 [ReadOnly] First, Collections, Keyed(hashes::hgetall), "Reads all fields with their values";
        "hgetdel" -5 [Fast Write] First, Extended, Keyed(field_expiry::hgetdel), "Reads fields and deletes them";
        "hgetex" -5 [Fast Write] First, Collections, Keyed(field_expiry::get), "Reads fields and sets when they expire";
        "hincrby" 4 [DenyOom Fast Write] First, Collections, Keyed(hashes::hincrby), "Adds a number to a field";
        "hincrbyfloat" 4 [DenyOom Fast Write] First, Collections, Keyed(hashes::hincrbyfloat), "Adds a decimal number to a field";
        "hkeys" 2 [ReadOnly] First, Collections, Keyed(hashes::hkeys), "Lists the fields";
        "hlen" 2 [Fast ReadOnly] First, Collections, Keyed(hashes::hlen), "Counts the fields";
        "hmget" -3 [Fast ReadOnly] First, Collections, Keyed(hashes::hmget), "Reads fields";
        "hmset" -4 [DenyOom Fast Write] First, Collections, Keyed(hashes::hset), "Sets fields";
        "hpersist" -5 [Fast Write] First, Extended, Keyed(field_expiry::hpersist), "Lets fields never expire";
        "hpexpire" -6 [Fast Write] First, Extended, Keyed(field_expiry::expire), "Sets the milliseconds that fields have left";
        "hpexpireat" -6 [Fast Write] First, Extended, Keyed(field_expiry::expire), "Sets the millisecond at which fields expire";
        "hpexpiretime" -5 [Fast ReadOnly] First, Extended, Keyed(field_expiry::hpexpiretime),
            "Tells the millisecond at which fields expire";
        "hpttl" -5 [Fast ReadOnly] First, Extended, Keyed(field_expiry::hpttl), "Tells the milliseconds that fields have left";
        "hrandfield" -2 [ReadOnly] First, Collections, Keyed(hashes::hrandfield), "Finds some fields";
        "hscan" -3 [ReadOnly] First, Collections, Keyed(hashes::hscan), "Walks the fields";
        "hset" -4 [DenyOom Fast Write] First, Collections, Keyed(hashes::hset), "Sets fields";
        "hsetex" -6 [DenyOom Fast Write] First, Extended, Keyed(field_expiry::set), "Sets fields and when they expire";
        "hsetnx" 4 [DenyOom Fast Write] First, Collections, Keyed(hashes::hsetnx), "Sets a field if it does not exist";
        "hstrlen" 3 [Fast ReadOnly] First, Collections, Keyed(hashes::hstrlen), "Tells the length of a field";
        "httl" -5 [Fast ReadOnly] First, Extended, Keyed(field_expiry::httl), "Tells the seconds that fields have left";
        "hvals" 2 [ReadOnly] First, Collections, Keyed(hashes::hvals), "Lists the values";
    }
    HyperLogLog {
        "pfadd" -2 [DenyOom Fast Write] First, Extended, Keyed(cardinality::pfadd), "Adds elements to a HyperLogLog";
        "pfcount" -2 [ReadOnly] Range(1, -1, 1), Extended, Keyed(cardinality::pfcount),
            "Estimates how many different elements were added";
        "pfdebug" 3 [Admin DenyOom Write] Range(2, 2, 1), Strings, Refused, "it concerns the inside of Redis";
        "pfmerge" -2 [DenyOom Write] Range(1, -1, 1), Extended, Keyed(cardinality::pfmerge), "Merges HyperLogLogs";
        "pfselftest" 1 [Admin] None, Strings, Refused, "it concerns the inside of Redis";
    }
    List {
        "blmove" 6 [Blocking DenyOom NoScript Write] Range(1, 2, 1), Collections, Blocking(blocking::blmove),
            "Moves an element from one list to another, and waits for it";
        "blmpop" -5 [Blocking MovableKeys Write] Counted(2, 1), Collections, Blocking(blocking::blmpop),
            "Takes elements off the first list that has any, and waits for them";
        "blpop" -3 [Blocking NoScript Write] Range(1, -2, 1), Collections, Blocking(blocking::blpop),
            "Takes the first element off a list, and waits for it";
        "brpop" -3 [Blocking NoScript Write] Range(1, -2, 1), Collections, Blocking(blocking::brpop),
            "Takes the last element off a list, and waits for it";
        "brpoplpush" 4 [Blocking DenyOom NoScript Write] Range(1, 2, 1), Collections, Blocking(blocking::brpoplpush),
            "Moves the last element to the beginning of another list, and waits for it";
        "lindex" 3 [ReadOnly] First, Collections, Keyed(lists::lindex), "Reads the element with an index";
        "linsert" 5 [DenyOom Write] First, Collections, Keyed(lists::linsert), "Inserts an element beside another";
        "llen" 2 [Fast ReadOnly] First, Collections, Keyed(lists::llen), "Counts the elements";
        "lmove" 5 [DenyOom Write] Range(1, 2, 1), Collections, Keyed(lists::lmove),
            "Moves an element from one end of a list to one of another";
        "lmpop" -4 [MovableKeys Write] Counted(1, 1), Collections, Keyed(lists::lmpop),
            "Takes elements off the first list that has any";
        "lpop" -2 [Fast Write] First, Collections, Keyed(lists::lpop), "Takes elements off the beginning";
        "lpos" -3 [ReadOnly] First, Collections, Keyed(lists::find), "Finds elements with a value";
        "lpush" -3 [DenyOom Fast Write] First, Collections, Keyed(lists::push), "Adds elements at the beginning";
        "lpushx" -3 [DenyOom Fast Write] First, Collections, Keyed(lists::push),
            "Adds elements at the beginning if the list exists";
        "lrange" 4 [ReadOnly] First, Collections, Keyed(lists::lrange), "Reads elements in a row";
        "lrem" 4 [Write] First, Collections, Keyed(lists::lrem), "Removes elements with a value";
        "lset" 4 [DenyOom Write] First, Collections, Keyed(lists::lset), "Writes over the element with an index";
        "ltrim" 4 [Write] First, Collections, Keyed(lists::ltrim), "Removes all elements but some in a row";
        "rpop" -2 [Fast Write] First, Collections, Keyed(lists::rpop), "Takes elements off the end";
        "rpoplpush" 3 [DenyOom Write] Range(1, 2, 1), Collections, Keyed(lists::rpoplpush),
            "Moves the last element to the beginning of another list";
        "rpush" -3 [DenyOom Fast Write] First, Collections, Keyed(lists::push), "Adds elements at the end";
        "rpushx" -3 [DenyOom Fast Write] First, Collections, Keyed(lists::push), "Adds elements at the end if the list exists";
    }
    PubSub {
        "psubscribe" -2 [Loading NoScript PubSub Stale] None, Extended, Session(Local::Subscribe(Pattern)),
            "Subscribes to the channels that match patterns";
        "publish" 3 [Fast Loading PubSub Stale] None, Extended, Keyed(message::publish),
            "Sends a message to the subscribers at all nodes";
        "pubsub" -2 [] None, Extended, Session(Local::PubSub), "Lists and counts the subscriptions of all nodes";
        "punsubscribe" -1 [Loading NoScript PubSub Stale] None, Extended, Session(Local::Unsubscribe(Pattern)),
            "Ends subscriptions to patterns";
        "spublish" 3 [Fast Loading PubSub Stale] First, Extended, Keyed(message::publish),
            "Sends a message on a channel that is in a slot";
        "ssubscribe" -2 [Loading NoScript PubSub Stale] Range(1, -1, 1), Extended, Session(Local::Subscribe(ShardChannel)),
            "Subscribes to channels that are in slots";
        "subscribe" -2 [Loading NoScript PubSub Stale] None, Extended, Session(Local::Subscribe(Channel)),
            "Subscribes to channels";
        "sunsubscribe" -1 [Loading NoScript PubSub Stale] Range(1, -1, 1), Extended, Session(Local::Unsubscribe(ShardChannel)),
            "Ends subscriptions to channels that are in slots";
        "unsubscribe" -1 [Loading NoScript PubSub Stale] None, Extended, Session(Local::Unsubscribe(Channel)),
            "Ends subscriptions to channels";
    }
    Scripting {
        "eval" -3 [MovableKeys NoMandatoryKeys NoScript SkipMonitor Stale] Counted(2, 1), Extended, Session(Local::Call),
            "Runs a script";
        "eval_ro" -3 [MovableKeys NoMandatoryKeys NoScript ReadOnly SkipMonitor Stale] Counted(2, 1), Extended, Session(Local::Call),
            "Runs a script that only reads";
        "evalsha" -3 [MovableKeys NoMandatoryKeys NoScript SkipMonitor Stale] Counted(2, 1), Extended, Session(Local::Call),
            "Runs a script by its digest";
        "evalsha_ro" -3 [MovableKeys NoMandatoryKeys NoScript ReadOnly SkipMonitor Stale] Counted(2, 1), Extended, Session(Local::Call),
            "Runs a script that only reads, by its digest";
        "fcall" -3 [MovableKeys NoMandatoryKeys NoScript SkipMonitor Stale] Counted(2, 1), Extended, Session(Local::Call),
            "Calls a function";
        "fcall_ro" -3 [MovableKeys NoMandatoryKeys NoScript ReadOnly SkipMonitor Stale] Counted(2, 1), Extended, Session(Local::Call),
            "Calls a function that only reads";
        "function" -2 [] None, Extended, Session(Local::Function), "Loads, lists and deletes libraries of functions";
        "script" -2 [] None, Extended, Session(Local::Script), "Loads, finds and removes scripts";
    }
    Set {
        "sadd" -3 [DenyOom Fast Write] First, Collections, Keyed(sets::sadd), "Adds members";
        "scard" 2 [Fast ReadOnly] First, Collections, Keyed(sets::scard), "Counts the members";
        "sdiff" -2 [ReadOnly] Range(1, -1, 1), Collections, Keyed(sets::sdiff), "Lists the members of a set that others have not";
        "sdiffstore" -3 [DenyOom Write] Range(1, -1, 1), Collections, Keyed(sets::sdiffstore),
            "Keeps the members of a set that others have not";
        "sinter" -2 [ReadOnly] Range(1, -1, 1), Collections, Keyed(sets::sinter), "Lists the members that all sets have";
        "sintercard" -3 [MovableKeys ReadOnly] Counted(1, 1), Collections, Keyed(sets::sintercard),
            "Counts the members that all sets have";
        "sinterstore" -3 [DenyOom Write] Range(1, -1, 1), Collections, Keyed(sets::sinterstore),
            "Keeps the members that all sets have";
        "sismember" 3 [Fast ReadOnly] First, Collections, Keyed(sets::sismember), "Tells whether a set has a member";
        "smembers" 2 [ReadOnly] First, Collections, Keyed(sets::smembers), "Lists the members";
        "smismember" -3 [Fast ReadOnly] First, Collections, Keyed(sets::smismember), "Tells which members a set has";
        "smove" 4 [Fast Write] Range(1, 2, 1), Collections, Keyed(sets::smove), "Moves a member to another set";
        "spop" -2 [Fast Write] First, Collections, Keyed(sets::spop), "Takes some members out";
        "srandmember" -2 [ReadOnly] First, Collections, Keyed(sets::srandmember), "Finds some members";
        "srem" -3 [Fast Write] First, Collections, Keyed(sets::srem), "Removes members";
        "sscan" -3 [ReadOnly] First, Collections, Keyed(sets::sscan), "Walks the members";
        "sunion" -2 [ReadOnly] Range(1, -1, 1), Collections, Keyed(sets::sunion), "Lists the members of all sets";
        "sunionstore" -3 [DenyOom Write] Range(1, -1, 1), Collections, Keyed(sets::sunionstore), "Keeps the members of all sets";
    }
    SortedSet {
        "bzmpop" -5 [Blocking MovableKeys Write] Counted(2, 1), Collections, Blocking(blocking::bzmpop),
            "Takes members off the first sorted set that has any, and waits for them";
        "bzpopmax" -3 [Blocking Fast NoScript Write] Range(1, -2, 1), Collections, Blocking(blocking::bzpopmax),
            "Takes off the member with the highest score, and waits for it";
        "bzpopmin" -3 [Blocking Fast NoScript Write] Range(1, -2, 1), Collections, Blocking(blocking::bzpopmin),
            "Takes off the member with the lowest score, and waits for it";
        "zadd" -4 [DenyOom Fast Write] First, Collections, Keyed(sorted_sets::add), "Gives members their scores";
        "zcard" 2 [Fast ReadOnly] First, Collections, Keyed(sorted_sets::zcard), "Counts the members";
        "zcount" 4 [Fast ReadOnly] First, Collections, Keyed(ranges::zcount), "Counts the members with some scores";
        "zdiff" -3 [MovableKeys ReadOnly] Counted(1, 1), Collections, Keyed(sorted_sets::zdiff),
            "Lists the members of a sorted set that others have not";
        "zdiffstore" -4 [DenyOom MovableKeys Write] FirstAndCounted, Collections, Keyed(sorted_sets::zdiffstore),
            "Keeps the members of a sorted set that others have not";
        "zincrby" 4 [DenyOom Fast Write] First, Collections, Keyed(sorted_sets::zincrby), "Adds to a score";
        "zinter" -3 [MovableKeys ReadOnly] Counted(1, 1), Collections, Keyed(sorted_sets::zinter),
            "Lists the members that all sorted sets have";
        "zintercard" -3 [MovableKeys ReadOnly] Counted(1, 1), Collections, Keyed(sorted_sets::zintercard),
            "Counts the members that all sorted sets have";
        "zinterstore" -4 [DenyOom MovableKeys Write] FirstAndCounted, Collections, Keyed(sorted_sets::zinterstore),
            "Keeps the members that all sorted sets have";
        "zlexcount" 4 [Fast ReadOnly] First, Collections, Keyed(ranges::zlexcount), "Counts the members between two names";
        "zmpop" -4 [MovableKeys Write] Counted(1, 1), Collections, Keyed(sorted_sets::zmpop),
            "Takes members off the first sorted set that has any";
        "zmscore" -3 [Fast ReadOnly] First, Collections, Keyed(sorted_sets::zmscore), "Reads scores";
        "zpopmax" -2 [Fast Write] First, Collections, Keyed(sorted_sets::zpopmax),
            "Takes off the members with the highest scores";
        "zpopmin" -2 [Fast Write] First, Collections, Keyed(sorted_sets::zpopmin), "Takes off the members with the lowest scores";
        "zrandmember" -2 [ReadOnly] First, Collections, Keyed(sorted_sets::zrandmember), "Finds some members";
        "zrange" -4 [ReadOnly] First, Collections, Keyed(ranges::zrange), "Lists a part, by rank, score or name";
        "zrangebylex" -4 [ReadOnly] First, Collections, Keyed(ranges::zrangebylex), "Lists the members between two names";
        "zrangebyscore" -4 [ReadOnly] First, Collections, Keyed(ranges::zrangebyscore), "Lists the members with some scores";
        "zrangestore" -5 [DenyOom Write] Range(1, 2, 1), Collections, Keyed(ranges::keep), "Keeps a part as another sorted set";
        "zrank" -3 [Fast ReadOnly] First, Collections, Keyed(sorted_sets::rank), "Tells the rank of a member";
        "zrem" -3 [Fast Write] First, Collections, Keyed(sorted_sets::zrem), "Removes members";
        "zremrangebylex" 4 [Write] First, Collections, Keyed(ranges::zremrangebylex), "Removes the members between two names";
        "zremrangebyrank" 4 [Write] First, Collections, Keyed(ranges::zremrangebyrank), "Removes the members with some ranks";
        "zremrangebyscore" 4 [Write] First, Collections, Keyed(ranges::zremrangebyscore), "Removes the members with some scores";
        "zrevrange" -4 [ReadOnly] First, Collections, Keyed(ranges::zrevrange), "Lists a part by rank, from the end";
        "zrevrangebylex" -4 [ReadOnly] First, Collections, Keyed(ranges::zrevrangebylex),
            "Lists the members between two names, from the end";
        "zrevrangebyscore" -4 [ReadOnly] First, Collections, Keyed(ranges::zrevrangebyscore),
            "Lists the members with some scores, from the end";
        "zrevrank" -3 [Fast ReadOnly] First, Collections, Keyed(sorted_sets::rank), "Tells the rank of a member, from the end";
        "zscan" -3 [ReadOnly] First, Collections, Keyed(sorted_sets::zscan), "Walks the members";
        "zscore" 3 [Fast ReadOnly] First, Collections, Keyed(sorted_sets::zscore), "Reads a score";
        "zunion" -3 [MovableKeys ReadOnly] Counted(1, 1), Collections, Keyed(sorted_sets::zunion),
            "Lists the members of all sorted sets";
        "zunionstore" -4 [DenyOom MovableKeys Write] FirstAndCounted, Collections, Keyed(sorted_sets::zunionstore),
            "Keeps the members of all sorted sets";
    }
    Stream {
        "xack" -4 [Fast Write] First, Extended, Keyed(groups::acknowledge), "Acknowledges entries that a consumer has got";
        "xackdel" -6 [Fast Write] First, Counted, Keyed(entries::xdelex), "Acknowledges entries and deletes them";
        "xadd" -5 [DenyOom Fast Write] First, Extended, Keyed(entries::xadd), "Adds an entry to a stream";
        "xautoclaim" -6 [Fast Write] First, Extended, Keyed(groups::auto_claim), "Gives idle pending entries to another consumer";
        "xclaim" -6 [Fast Write] First, Extended, Keyed(groups::claim), "Gives named pending entries to another consumer";
        "xdel" -3 [Fast Write] First, Extended, Keyed(entries::xdel), "Deletes entries of a stream";
        "xdelex" -5 [Fast Write] First, Counted, Keyed(entries::xdelex), "Deletes entries, with regard to the consumer groups";
        "xgroup" -2 [Write] OfSubcommand, Extended, Keyed(groups::xgroup),
            "Creates, moves and deletes consumer groups and their consumers";
        "xinfo" -2 [ReadOnly] OfSubcommand, Extended, Keyed(entries::xinfo),
            "Describes a stream, its groups or their consumers";
        "xlen" 2 [Fast ReadOnly] First, Extended, Keyed(entries::xlen), "Counts the entries of a stream";
        "xnack" -7 [Fast Write] First, Counted, Keyed(groups::give_back), "Lets any consumer claim pending entries immediately";
        "xpending" -3 [ReadOnly] First, Extended, Keyed(groups::pending), "Lists the entries that a group has not acknowledged";
        "xrange" -4 [ReadOnly] First, Extended, Keyed(entries::xrange), "Reads the entries between two ids";
        "xread" -4 [Blocking MovableKeys ReadOnly] Streams, Extended, Mixed(reads::read),
            "Reads the entries behind an id, and may wait for them";
        "xreadgroup" -7 [Blocking MovableKeys Write] Streams, Extended, Mixed(reads::read),
            "Delivers entries to a consumer of a group, and may wait for them";
        "xrevrange" -4 [ReadOnly] First, Extended, Keyed(entries::xrange),
            "Reads the entries between two ids, the last one first";
        "xsetid" -3 [DenyOom Fast Write] First, Extended, Keyed(entries::xsetid), "Sets the last id of a stream";
        "xtrim" -4 [Write] First, Extended, Keyed(entries::xtrim), "Removes the oldest entries of a stream";
    }
};

/// No command has a longer name.
const NAME_BYTES_MAX: usize = 32;
static BY_NAME: LazyLock<HashMap<&'static [u8], &'static Spec, FixedState>> =
    LazyLock::new(|| SPECS.iter().map(|spec| (spec.name.as_bytes(), spec)).collect());

/// The entry of a command, whose name may have capitals.
pub(crate) fn find(name: &[u8]) -> Option<&'static Spec> {
    let mut room = [0; NAME_BYTES_MAX];
    let lower = room.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    BY_NAME.get(&*lower).copied()
}

/// The entry of a command, or of a subcommand with a name like `client|list`.
pub(crate) fn find_full(name: &[u8]) -> Option<&'static Spec> {
    match name.iter().position(|byte| *byte == b'|') {
        Some(at) => Container::of(find(&name[..at])?)?.find(&name[at + 1..]),
        None => find(name),
    }
}

/// Each command, followed by its subcommands.
pub(crate) fn all() -> impl Iterator<Item = &'static Spec> {
    SPECS.iter().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands()))
}

/// The error for a request whose subcommand is unknown, or does not take its number of words.
pub(crate) fn wrong_subcommand(request: &[Bytes]) -> ErrorText {
    let named = find(&request[0]).map(|spec| spec.resolve(request));
    let what = match named.filter(|spec| spec.container().is_some()) {
        Some(spec) if !spec.takes(request.len()) => return wrong_arity(spec.name),
        Some(_) => "unknown subcommand or wrong number of arguments for",
        None => "unknown subcommand",
    };
    let (command, name) = (quoted(&request[0]).to_uppercase(), quoted(&request[1]));
    format!("ERR {what} '{name}'. Try {command} HELP.").into()
}

/// A command within `IMPORT`. It is in database 0, unless `DB number` comes before it.
fn imported(request: &[Bytes]) -> Result<Command, ErrorText> {
    let command = imported_with_any_patterns(request)?;
    sort::check_patterns(command.unwrapped().1).map(|()| command)
}

fn imported_with_any_patterns(request: &[Bytes]) -> Result<Command, ErrorText> {
    let (database, request) = match request {
        [db, number, rest @ ..] if db.eq_ignore_ascii_case(b"db") => {
            (databases::database(number)?, rest)
        }
        _ => (Database::FIRST, request),
    };
    databases::resolve(imported_command(request)?, database)
}

/// Only within `IMPORT`, `EXTEND key payload` adds the next part to a large value.
fn imported_command(request: &[Bytes]) -> Result<Command, ErrorText> {
    let name = request.first().ok_or(SYNTAX)?;
    if let [_, key, payload] = request
        && name.eq_ignore_ascii_case(b"extend")
    {
        let (key, payload, existing) = (key.clone(), payload.clone(), Existing::Extend);
        return Ok(Dump::Restore { key, payload, expiry: Expiry::Keep, existing }.into());
    }
    let refused = || ErrorText::from("ERR the command can't be a part of an import");
    let spec = find(name).filter(|it| !is_hidden(it.name)).ok_or("ERR unknown command")?;
    // The rules of a user are checked for `IMPORT` as a whole, which names no channel.
    if !spec.is_covered() || spec.name == "import" || spec.is(Flag::PubSub) {
        return Err(refused());
    }
    if !spec.takes(request.len()) {
        return Err(wrong_arity(spec.name));
    }
    let Operation::Keyed(Keyed { command, .. }) = spec.parse(request)?.without_waiting() else {
        return Err(refused());
    };
    if may_be_imported(&command) { Ok(command) } else { Err(refused()) }
}

/// The slot of a command that is to be sent within `IMPORT`. None if it needs several, and must be sent by itself.
///
/// # Errors
/// The error with which a node would refuse it, whatever the data.
pub fn slot_of_imported(request: &[Bytes]) -> Result<Option<Slot>, String> {
    let command = imported_with_any_patterns(request)?;
    let has_one_slot =
        command.is_in_one_slot() && sort::check_patterns(command.unwrapped().1).is_ok();
    Ok(command.slot().filter(|_| has_one_slot))
}

/// The keys of a request, each with whether it is written. None if the command is not known, or has a wrong number of words.
pub fn keys_of(request: &[Bytes]) -> Option<Vec<(Bytes, bool)>> {
    let spec =
        find(request.first()?).filter(|spec| spec.is_covered() && spec.takes(request.len()))?;
    Some(spec.key_uses(request).iter().map(|it| (it.key.clone(), it.needs_write())).collect())
}
