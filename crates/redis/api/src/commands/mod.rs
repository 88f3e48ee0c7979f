//! The command table, and the replies and checks that follow from it alone.

pub(crate) mod describe;
pub(crate) mod selection;
pub(crate) mod spec;
pub(crate) mod table;
#[cfg(test)]
mod tests;
