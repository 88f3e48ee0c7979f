//! The service that a node gives to its operators: it executes their commands, and answers the calls of the console.
//!
//! | module | what it does | what a client API passes in |
//! |---|---|---|
//! | [`command`] | executes the commands of operators, such as the move of a replica | the encoded request, and its user |
//! | [`console`] | answers the calls of the console, and keeps its history and events | a [`ConsoleLogin`](console::ConsoleLogin) |
//! | [`archive`] | sets the continuous backup by command or by flags | |
//! | [`certificates`] | revokes certificates, and has all members confirm that | |
//! | [`hung`] | answers all requests with the cause while root's event loop hangs | |
//! | [`standby`] | answers probes and scrapers at a member of a standby, and refuses all else | |
//! | [`address_check`] | logs the members whose peer URLs are out of date | |
//!
//! The traits and types that the APIs implement and use are in [`quorate_admin`], with the metrics, the probes and the spans.
//!
//! What must never live here: a dependency on a keyspace or a client API, or code that a request for data passes. This crate is
//! compiled without optimisation.
//!
//! Open first: `command.rs`, `console.rs`, `console/calls.rs`.

pub mod address_check;
pub mod archive;
mod behaviours;
pub mod certificates;
mod checkup;
pub mod command;
mod connections;
pub mod console;
mod health;
pub mod hung;
mod purge;
mod quotas;
mod recovery;
mod recovery_concerns;
mod restored;
mod settling;
mod shards;
pub mod standby;
pub mod topology;
mod users;
mod version;
