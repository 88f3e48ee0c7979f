//! The lab's commands as processes: `cargo test -p quorate --test lab NAME`.

mod book;
mod explore;
mod lab_command;
mod maelstrom;
