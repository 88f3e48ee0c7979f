//! The store as its callers see it: etcd's rules one by one, and random requests compared with a very simple model.

mod acls;
mod arbitrary;
mod ask;
mod auth;
mod compaction;
mod crashes;
mod dumps;
mod grants;
mod judged;
mod ledger;
mod model;
mod model_check;
mod needs;
mod parts;
mod prefix_compaction;
mod prepared;
mod reads;
mod recoveries;
mod redis_users;
mod rotation;
mod snapshots;
mod transactions;
mod validation;
mod watch;
mod wire;
mod writes;
