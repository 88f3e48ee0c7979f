//! The command table, and the replies and checks that follow from it alone.

pub(crate) mod categories;
pub(crate) mod describe;
pub(crate) mod key_specs;
pub(crate) mod selection;
pub(crate) mod spec;
mod subcommands;
pub(crate) mod table;
#[cfg(test)]
pub(crate) mod tests;
