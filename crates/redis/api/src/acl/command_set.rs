//! Sets of commands and subcommands, with one bit for each entry of the command table.

use std::collections::HashMap;
use std::sync::LazyLock;

use foldhash::fast::FixedState;

use crate::commands::categories::AclCategory;
use crate::commands::spec::Spec;
use crate::commands::table;

/// Valkey's commands that the table may lack. A rule for one has no effect, but an ACL file that has it must load.
const FOREIGN: &str = "client|import-source cluster|addslots cluster|addslotsrange cluster|bumpepoch \
    cluster|cancelslotmigrations cluster|count-failure-reports cluster|delslots cluster|delslotsrange cluster|failover \
    cluster|flushslot cluster|flushslots cluster|forget cluster|getslotmigrations cluster|links cluster|meet \
    cluster|migrateslots cluster|myshardid cluster|replicas cluster|replicate cluster|reset cluster|saveconfig \
    cluster|set-config-epoch cluster|setslot cluster|slaves cluster|slot-stats cluster|syncslots \
    config|resetstat config|rewrite function|dump function|restore \
    function|stats latency|graph memory|malloc-stats memory|purge module|load module|loadex module|unload object|refcount \
    script|debug";

static PLACES: LazyLock<HashMap<&'static str, usize, FixedState>> =
    LazyLock::new(|| table::all().enumerate().map(|(place, spec)| (spec.name, place)).collect());

/// In the order of [`AclCategory::ALL`].
static CATEGORIES: LazyLock<[CommandSet; AclCategory::ALL.len()]> = LazyLock::new(|| {
    AclCategory::ALL.map(|category| CommandSet::of(table::all().filter(|it| it.is_in(category))))
});

static ALL: LazyLock<CommandSet> = LazyLock::new(|| CommandSet::of(table::all()));

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CommandSet(Vec<u64>);

impl CommandSet {
    /// These commands with their subcommands.
    pub(super) fn of(commands: impl IntoIterator<Item = &'static Spec>) -> Self {
        let mut words = vec![0; PLACES.len().div_ceil(64)];
        let whole = |spec: &'static Spec| std::iter::once(spec).chain(spec.subcommands());
        for place in commands.into_iter().flat_map(whole).filter_map(|it| PLACES.get(it.name)) {
            words[place / 64] |= 1 << (place % 64);
        }
        CommandSet(words)
    }

    pub(super) fn all() -> &'static Self {
        &ALL
    }

    pub(super) fn of_category(category: AclCategory) -> &'static Self {
        &CATEGORIES[category as usize]
    }

    pub(super) fn has(&self, spec: &Spec) -> bool {
        PLACES.get(spec.name).is_some_and(|place| self.0[place / 64] & (1 << (place % 64)) != 0)
    }

    pub(super) fn includes(&self, other: &CommandSet) -> bool {
        self.0.iter().zip(&other.0).all(|(own, other)| own & other == *other)
    }

    /// Adds or removes the commands of another set.
    pub(super) fn change(&mut self, other: &CommandSet, adds: bool) {
        for (own, other) in self.0.iter_mut().zip(&other.0) {
            *own = if adds { *own | other } else { *own & !other };
        }
    }
}

/// A second command that tells what one with this name does. A rule that forbids the first forbids it too, so that a user who
/// may not list keys or see the commands of others gains nothing by it.
pub(super) fn twin_of(name: &str) -> Option<&'static Spec> {
    let twin = match name.strip_prefix("slowlog") {
        Some(subcommand) => format!("commandlog{subcommand}"),
        None => (name == "scan").then(|| "clusterscan".into())?,
    };
    table::find_full(twin.as_bytes())
}

/// Whether Valkey has a command or subcommand with this name in lower case, though the table has not.
pub(crate) fn is_foreign(name: &str) -> bool {
    FOREIGN.split(' ').any(|foreign| foreign == name)
}
