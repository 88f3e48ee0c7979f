//! Which part of the store carries out the commands of which family.

use super::Store;
use super::elements::Outcome;
use crate::command::UnixMillis;
use crate::extended::Extended;
use crate::reply::Refusal;

impl Store {
    pub(super) fn read_extended(&self, now: UnixMillis, command: &Extended) -> Outcome {
        match command {
            Extended::AllKeys(command) => self.read_all_keys(now, command),
            Extended::Bitmap(command) => self.read_bitmap(now, command),
            Extended::Capture(command) => self.read_capture(command),
            Extended::Cardinality(command) => self.read_cardinality(now, command),
            Extended::Block(_) | Extended::CrossShard(_) | Extended::Merge(_) => {
                Err(Refusal::Unsupported.into())
            }
            Extended::Dump(command) => self.read_dump(now, command),
            Extended::Eviction(command) => self.read_eviction(now, command),
            Extended::FieldExpiry(command) => self.read_field_expiry(now, command),
            Extended::Geo(command) => self.read_geo(now, command),
            Extended::Lock(command) => self.read_lock(now, command),
            Extended::Message(command) => self.read_message(now, command),
            Extended::RateLimit(command) => self.read_rate_limit(now, command),
            Extended::Script(command) => self.read_script(now, command),
            Extended::Sort(command) => self.read_sort(now, command),
            Extended::Statistics(command) => self.read_statistics(now, command),
            Extended::Stream(command) => self.read_stream(now, command),
            Extended::Task(command) => self.read_task(now, command),
        }
    }

    pub(super) fn change_extended(&mut self, command: &Extended) -> Outcome {
        match command {
            Extended::AllKeys(command) => self.change_all_keys(command),
            Extended::Bitmap(command) => self.change_bitmap(command),
            Extended::Block(_) | Extended::Merge(_) | Extended::Statistics(_) => {
                Err(Refusal::Unsupported.into())
            }
            Extended::Capture(command) => self.change_capture(command),
            Extended::Cardinality(command) => self.change_cardinality(command),
            Extended::CrossShard(command) => self.change_cross_shard(command),
            Extended::Dump(command) => self.change_dump(command),
            Extended::Eviction(command) => self.change_eviction(command),
            Extended::FieldExpiry(command) => self.change_field_expiry(command),
            Extended::Geo(command) => self.change_geo(command),
            Extended::Lock(command) => self.change_lock(command),
            Extended::Message(command) => self.change_message(command),
            Extended::RateLimit(command) => self.change_rate_limit(command),
            Extended::Script(command) => self.change_script(command),
            Extended::Sort(command) => self.change_sort(command),
            Extended::Stream(command) => self.change_stream(command),
            Extended::Task(command) => self.change_task(command),
        }
    }
}
