//! Makes mimalloc the allocator of a program that says `use quorate_allocator as _;`.
//!
//! A request allocates dozens of small pieces, and the engine's threads free what the event loop has allocated. The C library's
//! allocator takes more CPU time for both.
//!
//! The entry points of an allocator are compiled where it is declared. This crate is optimised, and the programs are not.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
