//! Commands on streams.

mod arguments;
pub(crate) mod entries;
pub(crate) mod events;
pub(crate) mod groups;
pub(crate) mod reads;
mod replies;
