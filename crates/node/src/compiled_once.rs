//! Has the node with its engine in memory compiled in this crate. This changes only how long a build takes.
//!
//! Generic code is usually compiled in each crate that uses it: here the simulation, and each program of tests. But if a
//! function is `inline(never)` and a dependency has compiled it, the compiler calls that copy.

use quorate_core::{Input, Out, Protocol};
use quorate_engine::MemoryEngine;

use crate::{Config, Durable, Node};

#[used]
static RECOVER: fn(&Config, Durable<MemoryEngine>, &mut Out<'_, Node>) -> Node = Node::recover;

#[used]
static STEP: fn(&mut Node, &Config, Input<Node>, &mut Out<'_, Node>) = Node::step;
