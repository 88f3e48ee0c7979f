//! The store of a shard, by data type and by feature. The tests are one program, so that what they share is compiled once.

mod bitmap;
mod capture;
mod collections;
mod databases;
mod dump;
mod events;
mod eviction;
mod field_expiry;
mod journal;
mod large;
mod limits;
mod lock;
mod long_names;
mod merge;
mod message;
mod packed;
mod replication;
mod script;
mod statistics;
mod store;
mod stream;
mod task;
mod time;
mod visits;
mod watches;
