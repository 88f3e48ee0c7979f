//! The commands beyond strings and collections. Each family has a module here, one in `store` and one in `wire`.

use bytes::Bytes;

use crate::all_keys::AllKeys;
use crate::bitmap::Bitmap;
use crate::blocking::Block;
use crate::capture::Capture;
use crate::cardinality::Cardinality;
use crate::cross_shard::CrossShard;
use crate::dump::Dump;
use crate::eviction::Eviction;
use crate::field_expiry::FieldExpiry;
use crate::geo::Geo;
use crate::lock::Lock;
use crate::merge::Merge;
use crate::message::Message;
use crate::rate_limit::RateLimit;
use crate::script::Script;
use crate::sort::Sort;
use crate::statistics::Statistics;
use crate::stream::Stream;
use crate::task::Task;

/// Why a node refuses a command that some member does not know yet.
pub const BEFORE_UPGRADE: &str = "the command is known only once all members are upgraded";
/// The same for a command in a transaction across shards. The text differs, since the cluster does know such transactions.
pub const PART_BEFORE_UPGRADE: &str =
    "a command of the transaction is known only once all members are upgraded";

/// What a node must know of a command to route it. See the methods of [`Command`](crate::Command) with the same names.
pub trait Family {
    /// Whether it changes nothing.
    fn is_read(&self) -> bool;

    /// Whether its reply may be long.
    fn gives_values(&self) -> bool;

    /// Whether it may make the data larger.
    fn takes_room(&self) -> bool;

    /// Visits each of its keys.
    fn for_each_key(&self, visit: &mut dyn FnMut(&Bytes));

    /// About how many bytes it has, without its keys.
    fn bytes(&self) -> usize;
}

/// A command of one of the families.
#[derive(Debug, PartialEq, Eq)]
pub enum Extended {
    /// On all keys, in one step.
    AllKeys(AllKeys),
    /// On strings as arrays of bits.
    Bitmap(Bitmap),
    /// Of blocked clients.
    Block(Box<Block>),
    /// On the outboxes of change feeds.
    Capture(Capture),
    /// On HyperLogLogs.
    Cardinality(Cardinality),
    /// Of transactions across shards.
    CrossShard(CrossShard),
    /// On whole values, to export and import them.
    Dump(Dump),
    /// On the memory limit.
    Eviction(Eviction),
    /// On fields of hashes that expire.
    FieldExpiry(FieldExpiry),
    /// On places on the earth.
    Geo(Geo),
    /// On locks and leases.
    Lock(Lock),
    /// Of merges of shards.
    Merge(Merge),
    /// On channels and notifications.
    Message(Message),
    /// On rate limits.
    RateLimit(RateLimit),
    /// On scripts and functions.
    Script(Script),
    /// On values in another order.
    Sort(Sort),
    /// For monitoring.
    Statistics(Statistics),
    /// On streams.
    Stream(Stream),
    /// On queues of tasks.
    Task(Task),
}

impl Extended {
    /// The command, of whichever family it is.
    pub fn family(&self) -> &dyn Family {
        match self {
            Extended::AllKeys(command) => command,
            Extended::Bitmap(command) => command,
            Extended::Block(command) => &**command,
            Extended::Capture(command) => command,
            Extended::Cardinality(command) => command,
            Extended::CrossShard(command) => command,
            Extended::Dump(command) => command,
            Extended::Eviction(command) => command,
            Extended::FieldExpiry(command) => command,
            Extended::Geo(command) => command,
            Extended::Lock(command) => command,
            Extended::Merge(command) => command,
            Extended::Message(command) => command,
            Extended::RateLimit(command) => command,
            Extended::Script(command) => command,
            Extended::Sort(command) => command,
            Extended::Statistics(command) => command,
            Extended::Stream(command) => command,
            Extended::Task(command) => command,
        }
    }
}

/// A derived `clone` would be compiled again in each crate that clones a command.
impl Clone for Extended {
    #[inline(never)]
    fn clone(&self) -> Self {
        match self {
            Extended::AllKeys(command) => Extended::AllKeys(command.clone()),
            Extended::Bitmap(command) => Extended::Bitmap(command.clone()),
            Extended::Block(command) => Extended::Block(command.clone()),
            Extended::Capture(command) => Extended::Capture(command.clone()),
            Extended::Cardinality(command) => Extended::Cardinality(command.clone()),
            Extended::CrossShard(command) => Extended::CrossShard(command.clone()),
            Extended::Dump(command) => Extended::Dump(command.clone()),
            Extended::Eviction(command) => Extended::Eviction(command.clone()),
            Extended::FieldExpiry(command) => Extended::FieldExpiry(command.clone()),
            Extended::Geo(command) => Extended::Geo(command.clone()),
            Extended::Lock(command) => Extended::Lock(command.clone()),
            Extended::Merge(command) => Extended::Merge(command.clone()),
            Extended::Message(command) => Extended::Message(command.clone()),
            Extended::RateLimit(command) => Extended::RateLimit(command.clone()),
            Extended::Script(command) => Extended::Script(command.clone()),
            Extended::Sort(command) => Extended::Sort(command.clone()),
            Extended::Statistics(command) => Extended::Statistics(command.clone()),
            Extended::Stream(command) => Extended::Stream(command.clone()),
            Extended::Task(command) => Extended::Task(command.clone()),
        }
    }
}

impl From<Extended> for crate::Command {
    fn from(command: Extended) -> Self {
        crate::Command::Extended(Box::new(command))
    }
}
