//! The subcommands of each container command, such as `CLIENT LIST`.
//!
//! A subcommand has an entry like a command, named `client|list`. `COMMAND`, ACLs, `HELP` and the docs read it. The parser of
//! the container executes it. Each container gets the subcommand `HELP` from here.

use std::collections::HashMap;
use std::sync::LazyLock;

use foldhash::fast::FixedState;

use super::spec::{Flag, Keys, Spec};
use super::table;
use crate::resp::value::Value;

/// A subcommand as it is written below. Its other fields are those of its container.
struct Line {
    name: &'static str,
    arity: i64,
    flags: &'static [Flag],
    keys: Keys,
    /// The arguments, as `HELP` shows them.
    syntax: &'static str,
    summary: &'static str,
}

/// The subcommands of one command.
pub(super) struct Container {
    pub(super) subcommands: Vec<Spec>,
    help: Vec<String>,
}

/// An entry is `name arity [flags] keys syntax, summary;` within its container. The keys are left out if there are none.
macro_rules! subcommands {
    (@keys) => { Keys::None };
    (@keys $keys:ident) => { Keys::$keys };
    ($($container:literal {$(
        $name:literal $arity:literal [$($flag:ident)*] $($keys:ident)? $syntax:literal, $summary:literal;
    )*})*) => {
        &[$(($container, &[
            $(Line {
                name: concat!($container, "|", $name),
                arity: $arity,
                flags: &[$(Flag::$flag),*],
                keys: subcommands!(@keys $($keys)?),
                syntax: $syntax,
                summary: $summary,
            },)*
            Line {
                name: concat!($container, "|help"),
                arity: 2,
                flags: &[Flag::Loading, Flag::Stale],
                keys: Keys::None,
                syntax: "",
                summary: "Lists the subcommands",
            },
        ]),)*]
    };
}

static LINES: &[(&str, &[Line])] = subcommands! {
    "acl" {
        "cat" -2 [Loading NoScript Stale] "[<category>]", "Lists the categories, or the commands of one";
        "deluser" -3 [Admin Loading NoScript Stale] "<username> [<username> ...]", "Deletes users, and closes their connections";
        "dryrun" -4 [Admin Loading NoScript Stale] "<username> <command> [<arg> ...]", "Tells whether a user may run a command";
        "genpass" -2 [Loading NoScript Stale] "[<bits>]", "Makes a random password";
        "getuser" 3 [Admin Loading NoScript Stale] "<username>", "Describes a user";
        "list" 2 [Admin Loading NoScript Stale] "", "Lists the users with their rules";
        "load" 2 [Admin Loading NoScript Stale] "", "Replaces the users with those of this node's ACL file";
        "log" -2 [Admin Loading NoScript Stale] "[<count>|RESET]", "Lists what this node has refused";
        "save" 2 [Admin Loading NoScript Stale] "", "Writes the users to this node's ACL file";
        "setuser" -3 [Admin Loading NoScript Stale] "<username> [<rule> ...]", "Creates or changes a user, for all nodes";
        "users" 2 [Admin Loading NoScript Stale] "", "Lists the names of the users";
        "whoami" 2 [Loading NoScript Stale] "", "Tells the user of the connection";
    }
    "client" {
        "caching" 3 [AllowBusy Loading NoScript Stale] "YES|NO", "Says whether the keys of the next command are tracked";
        "capa" -3 [AllowBusy Loading NoScript Stale] "<capability> [<capability> ...]", "Records what the client can do";
        "getname" 2 [AllowBusy Loading NoScript Stale] "", "Tells the name of the connection";
        "getredir" 2 [AllowBusy Loading NoScript Stale] "", "Tells which connection gets the invalidations";
        "id" 2 [AllowBusy Loading NoScript Stale] "", "Tells the id of the connection";
        "info" 2 [Loading NoScript Stale] "", "Describes the connection";
        "kill" -3 [Admin Loading NoScript Stale] "<address>|<filter> <value> ...", "Closes connections of this node";
        "list" -2 [Admin Loading NoScript Stale] "[<filter> <value> ...]", "Describes the connections of this node";
        "no-evict" 3 [Admin AllowBusy Loading NoScript Stale] "ON|OFF", "Sets the flag e; connections are never evicted";
        "no-touch" 3 [AllowBusy Loading NoScript Stale] "ON|OFF", "Keeps reads from counting as accesses for eviction";
        "pause" -3 [Admin Loading NoScript Stale] "<milliseconds> [WRITE|ALL]", "Holds back the commands of this node's clients";
        "reply" 3 [AllowBusy Loading NoMulti NoScript Stale] "ON|OFF|SKIP", "Turns replies on or off";
        "setinfo" 4 [AllowBusy Loading NoScript Stale] "LIB-NAME|LIB-VER <value>", "Records the library of the client";
        "setname" 3 [AllowBusy Loading NoScript Stale] "<name>", "Names the connection";
        "tracking" -3 [Loading NoScript Stale] "ON|OFF [REDIRECT <id>] [BCAST] [PREFIX <prefix> ...] [OPTIN|OPTOUT] [NOLOOP]",
            "Sends invalidations for the keys that the client caches";
        "trackinginfo" 2 [Loading NoScript Stale] "", "Describes the tracking of the connection";
        "unblock" -3 [Admin Loading NoScript Stale] "<id> [TIMEOUT|ERROR]", "Ends the wait of a blocked client";
        "unpause" 2 [Admin Loading NoScript Stale] "", "Ends a pause";
    }
    "cluster" {
        "countkeysinslot" 3 [Stale] "<slot>", "Counts the keys in a slot";
        "getkeysinslot" 4 [Stale] "<slot> <count>", "Lists keys in a slot";
        "info" 2 [Loading Stale] "", "Tells the state of the cluster";
        "keyslot" 3 [Stale] "<key>", "Tells the slot of a key";
        "myid" 2 [Loading Stale] "", "Tells the id of this node";
        "nodes" 2 [Loading Stale] "", "Lists the nodes, with the slots that they lead";
        "shards" 2 [Loading Stale] "", "Lists the shards, with their slots and replicas";
        "slots" 2 [Loading Stale] "", "Lists the ranges of slots, with their leaders";
    }
    "command" {
        "count" 2 [Loading Stale] "", "Counts the commands";
        "docs" -2 [Loading Stale] "[<command> ...]", "Tells what commands do";
        "getkeys" -3 [Loading Stale] "<command> [<argument> ...]", "Finds the keys in a request";
        "getkeysandflags" -3 [Loading Stale] "<command> [<argument> ...]", "Finds the keys in a request, and how each is used";
        "info" -2 [Loading Stale] "[<command> ...]", "Tells the arity, flags, keys and ACL categories of commands";
        "list" -2 [Loading Stale] "[FILTERBY MODULE <name>|ACLCAT <category>|PATTERN <pattern>]", "Lists the names of commands";
    }
    "commandlog" {
        "get" 4 [Admin Loading Stale] "<count> SLOW|LARGE-REQUEST|LARGE-REPLY", "Lists the latest entries of a log";
        "len" 3 [Admin Loading Stale] "SLOW|LARGE-REQUEST|LARGE-REPLY", "Counts the entries of a log";
        "reset" 3 [Admin Loading Stale] "SLOW|LARGE-REQUEST|LARGE-REPLY", "Empties a log";
    }
    "config" {
        "get" -3 [Admin Loading NoScript Stale] "<pattern> [<pattern> ...]", "Shows settings";
        "resetstat" 2 [Admin Loading NoScript Stale] "", "Resets this node's statistics";
        "rewrite" 2 [Admin Loading NoScript Stale] "", "Writes the settings into this node's redis.conf";
        "set" -4 [Admin Loading NoScript Stale] "<name> <value> [<name> <value> ...]", "Changes settings";
    }
    "function" {
        "delete" 3 [NoScript Write] "<library>", "Deletes a library";
        "dump" 2 [NoScript] "", "Reads all libraries in the RDB format";
        "flush" -2 [NoScript Write] "[ASYNC|SYNC]", "Deletes all libraries";
        "kill" 2 [AllowBusy NoScript] "", "Stops the functions that run for long";
        "list" -2 [NoScript] "[LIBRARYNAME <pattern>] [WITHCODE]", "Lists the libraries with their functions";
        "load" -3 [DenyOom NoScript Write] "[REPLACE] <code>", "Loads a library for all nodes";
        "restore" -3 [DenyOom NoScript Write] "<payload> [APPEND|REPLACE|FLUSH]", "Loads libraries from the RDB format";
        "stats" 2 [AllowBusy NoScript] "", "Counts the libraries and functions, and names a call that runs for long at this node";
    }
    "latency" {
        "histogram" -2 [Admin Loading NoScript Stale] "[<command> ...]", "Tells how long the calls of each command took";
        "history" 3 [Admin Loading NoScript Stale] "<event>", "Lists the samples of an event";
        "latest" 2 [Admin Loading NoScript Stale] "", "Lists the last sample of each event";
        "reset" -2 [Admin Loading NoScript Stale] "[<event> ...]", "Forgets samples";
    }
    "memory" {
        "usage" -3 [ReadOnly] OfSubcommand "<key> [SAMPLES <count>]", "Tells the bytes that a key takes";
    }
    "module" {
        "list" 2 [Admin NoScript] "", "Finds nothing: there are no modules";
    }
    "object" {
        "encoding" 3 [ReadOnly] OfSubcommand "<key>", "Tells how Redis would keep a value";
        "freq" 3 [ReadOnly] OfSubcommand "<key>", "Tells how often a key is used";
        "idletime" 3 [ReadOnly] OfSubcommand "<key>", "Tells the seconds since a key was used";
    }
    "pubsub" {
        "channels" -2 [Loading PubSub Stale] "[<pattern>]", "Lists the channels that have subscribers";
        "numpat" 2 [Loading PubSub Stale] "", "Counts the patterns that have subscribers";
        "numsub" -2 [Loading PubSub Stale] "[<channel> ...]", "Counts the subscribers of channels";
        "shardchannels" -2 [Loading PubSub Stale] "[<pattern>]", "Lists the shard channels that have subscribers";
        "shardnumsub" -2 [Loading PubSub Stale] "[<channel> ...]", "Counts the subscribers of shard channels";
    }
    "script" {
        "exists" -3 [NoScript Stale] "<digest> [<digest> ...]", "Tells which scripts are loaded";
        "flush" -2 [NoScript Stale] "[ASYNC|SYNC]", "Removes all scripts";
        "kill" 2 [AllowBusy NoScript] "", "Stops the scripts that run for long";
        "load" 3 [NoScript Stale] "<script>", "Loads a script for all nodes, and tells its digest";
        "show" 3 [NoScript Stale] "<digest>", "Tells the text of a script";
    }
    "sentinel" {
        "ckquorum" 3 [Loading NoScript Stale] "<name>", "Tells whether the primary's shard has a majority";
        "get-master-addr-by-name" 3 [Loading NoScript Stale] "<name>", "Tells the host and port of the primary";
        "get-primary-addr-by-name" 3 [Loading NoScript Stale] "<name>", "Tells the host and port of the primary";
        "master" 3 [Loading NoScript Stale] "<name>", "Describes the primary";
        "masters" 2 [Loading NoScript Stale] "", "Describes the primary under each of its names";
        "myid" 2 [Loading NoScript Stale] "", "Tells this node's id";
        "primaries" 2 [Loading NoScript Stale] "", "Describes the primary under each of its names";
        "primary" 3 [Loading NoScript Stale] "<name>", "Describes the primary";
        "replicas" 3 [Loading NoScript Stale] "<name>", "Lists no replicas, since every node takes writes";
        "sentinels" 3 [Loading NoScript Stale] "<name>", "Lists the other live nodes";
        "slaves" 3 [Loading NoScript Stale] "<name>", "Lists no replicas, since every node takes writes";
    }
    "slowlog" {
        "get" -2 [Admin Loading Stale] "[<count>]", "Lists the latest slow commands";
        "len" 2 [Admin Loading Stale] "", "Counts the entries of the slow log";
        "reset" 2 [Admin Loading Stale] "", "Empties the slow log";
    }
    "xgroup" {
        "create" -5 [DenyOom Write] OfSubcommand "<key> <group> <id>|$ [MKSTREAM] [ENTRIESREAD <count>]",
            "Creates a consumer group";
        "createconsumer" 5 [DenyOom Write] OfSubcommand "<key> <group> <consumer>", "Adds a consumer to a group";
        "delconsumer" 5 [Write] OfSubcommand "<key> <group> <consumer>", "Deletes a consumer with its pending entries";
        "destroy" 4 [Write] OfSubcommand "<key> <group>", "Deletes a consumer group";
        "setid" -5 [Write] OfSubcommand "<key> <group> <id>|$ [ENTRIESREAD <count>]", "Sets the last id that a group has got";
    }
    "xinfo" {
        "consumers" 4 [ReadOnly] OfSubcommand "<key> <group>", "Describes the consumers of a group";
        "groups" 3 [ReadOnly] OfSubcommand "<key>", "Describes the consumer groups of a stream";
        "stream" -3 [ReadOnly] OfSubcommand "<key> [FULL [COUNT <count>]]", "Describes a stream";
    }
};

static CONTAINERS: LazyLock<HashMap<&'static str, Container, FixedState>> = LazyLock::new(|| {
    let container = |(name, lines): &(&'static str, &[Line])| {
        let spec = table::find(name.as_bytes()).expect("each container is in the command table");
        (*name, Container::new(spec, lines))
    };
    LINES.iter().map(container).collect()
});

impl Container {
    fn new(container: &Spec, lines: &[Line]) -> Self {
        let name = container.name.to_uppercase();
        let mut help = vec![format!("{name} <subcommand> [<argument> ...]. The subcommands:")];
        let mut subcommands = Vec::new();
        for &Line { name, arity, flags, keys, syntax, summary } in lines {
            let word = name[container.name.len() + 1..].to_uppercase();
            help.push(format!("{word} {syntax}").trim_end().to_owned());
            help.push(format!("    {summary}."));
            subcommands.push(Spec { name, arity, flags, keys, summary, ..*container });
        }
        Container { subcommands, help }
    }

    /// The subcommands of a command, if it has any.
    pub(super) fn of(spec: &Spec) -> Option<&'static Container> {
        // The commands on keys need no look-up.
        matches!(spec.keys, Keys::None | Keys::OfSubcommand).then(|| CONTAINERS.get(spec.name))?
    }

    /// The subcommand that a word names.
    pub(super) fn find(&self, word: &[u8]) -> Option<&Spec> {
        let is_named = |spec: &&Spec| {
            spec.name
                .split_once('|')
                .is_some_and(|(_, it)| word.eq_ignore_ascii_case(it.as_bytes()))
        };
        self.subcommands.iter().find(is_named)
    }

    /// The reply to `HELP`.
    pub(super) fn help(&'static self) -> Value {
        Value::Array(self.help.iter().map(|line| Value::Simple(line)).collect())
    }
}
