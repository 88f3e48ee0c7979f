//! The nodes in memory, and as programs.

mod shows;
mod program;
