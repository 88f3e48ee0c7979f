//! The client side of HTTP/1.1, on hyper, and of HTTP/2, on h2.
//!
//! | to | use |
//! |---|---|
//! | send one request, and get its answer as text | [`TextClient`] |
//! | choose the headers, or read a body in pieces | [`Connection`] |
//! | use a connection again | [`IdleConnections`] |
//! | send many requests at a time on one connection | [`Multiplexed`] |
//! | reach a server through a proxy | [`tunnel`] |
//!
//! hyper's client is generic over the stream and the body, and is compiled again for each pair. Here the stream is always
//! a [`quorate_tls::Stream`], and the body is always in memory. No function is generic, and the futures are boxed, so the
//! crates that call them compile none of that code.
//!
//! What must never live here: a retry or a redirect. Only the caller knows whether a request may be sent again, and where.
//!
//! Open first: `connection.rs`, `text.rs`, `idle.rs`.

mod connection;
mod idle;
mod multiplexed;
#[cfg(test)]
mod tests;
mod text;

pub use connection::{Connection, HeadOptions, SendError, tunnel};
pub use idle::IdleConnections;
pub use multiplexed::{Multiplexed, StreamError, StreamedBody};
pub use text::{Answer, TextClient};
