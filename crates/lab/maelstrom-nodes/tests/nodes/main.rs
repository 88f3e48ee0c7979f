//! The nodes in memory, and as programs.

mod program;
mod shows;
