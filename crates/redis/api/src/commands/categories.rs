//! The ACL categories of a command. They are those of Valkey, so that its ACL rules mean the same here.

use super::spec::{Category, Flag, Spec};

/// A set of commands that an ACL rule can name, such as `@read`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AclCategory {
    Keyspace,
    Read,
    Write,
    Set,
    SortedSet,
    List,
    Hash,
    String,
    Bitmap,
    HyperLogLog,
    Geo,
    Stream,
    PubSub,
    Admin,
    Fast,
    Slow,
    Blocking,
    Dangerous,
    Connection,
    Transaction,
    Scripting,
}

impl AclCategory {
    /// In the order in which Valkey lists them.
    pub(crate) const ALL: [Self; 21] = [
        Self::Keyspace,
        Self::Read,
        Self::Write,
        Self::Set,
        Self::SortedSet,
        Self::List,
        Self::Hash,
        Self::String,
        Self::Bitmap,
        Self::HyperLogLog,
        Self::Geo,
        Self::Stream,
        Self::PubSub,
        Self::Admin,
        Self::Fast,
        Self::Slow,
        Self::Blocking,
        Self::Dangerous,
        Self::Connection,
        Self::Transaction,
        Self::Scripting,
    ];

    /// The category with a name, which has no `@` and may have capitals.
    pub(crate) fn named(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|it| name.eq_ignore_ascii_case(it.name().as_bytes()))
    }

    /// The name without `@`.
    pub(crate) fn name(self) -> &'static str {
        &self.tag()[1..]
    }

    /// The name with `@`.
    pub(crate) fn tag(self) -> &'static str {
        match self {
            Self::Keyspace => "@keyspace",
            Self::Read => "@read",
            Self::Write => "@write",
            Self::Set => "@set",
            Self::SortedSet => "@sortedset",
            Self::List => "@list",
            Self::Hash => "@hash",
            Self::String => "@string",
            Self::Bitmap => "@bitmap",
            Self::HyperLogLog => "@hyperloglog",
            Self::Geo => "@geo",
            Self::Stream => "@stream",
            Self::PubSub => "@pubsub",
            Self::Admin => "@admin",
            Self::Fast => "@fast",
            Self::Slow => "@slow",
            Self::Blocking => "@blocking",
            Self::Dangerous => "@dangerous",
            Self::Connection => "@connection",
            Self::Transaction => "@transaction",
            Self::Scripting => "@scripting",
        }
    }
}

impl Spec {
    /// Whether an ACL rule for the category applies. For a request, ask the entry that [`Spec::resolve`] returns.
    pub(crate) fn is_in(&self, category: AclCategory) -> bool {
        // The subcommands of a container have the categories. Only `COMMAND` also runs without one.
        if self.name != "command" && self.subcommands().next().is_some() {
            return category == AclCategory::Slow;
        }
        let by_flag = match category {
            AclCategory::Read => self.is(Flag::ReadOnly) && self.category != Category::Scripting,
            AclCategory::Write => self.is(Flag::Write),
            AclCategory::PubSub => self.is(Flag::PubSub),
            AclCategory::Admin | AclCategory::Dangerous => self.is(Flag::Admin),
            AclCategory::Fast => self.is(Flag::Fast),
            AclCategory::Slow => !self.is(Flag::Fast),
            AclCategory::Blocking => self.is(Flag::Blocking),
            _ => false,
        };
        by_flag || self.categories_by_subject().contains(&category)
    }

    /// The categories that do not follow from the flags.
    fn categories_by_subject(&self) -> &'static [AclCategory] {
        use AclCategory::{Admin, Connection, Dangerous, Keyspace, List, Set, SortedSet};
        match (self.container().unwrap_or(self.name), self.category) {
            ("flushall" | "flushdb" | "import" | "keys" | "migrate" | "swapdb", _)
            | ("restore" | "restore-asking" | "task.queues", _) => &[Keyspace, Dangerous],
            ("sort" | "sort_ro", _) => &[Set, SortedSet, List, Dangerous],
            ("info", _) => &[Dangerous],
            ("lastsave" | "role", _) => &[Admin, Dangerous],
            ("asking" | "command" | "readonly" | "readwrite" | "wait" | "waitaof", _)
            | (_, Category::Connection) => &[Connection],
            ("clusterscan" | "dbsize", _) | (_, Category::Generic) => &[Keyspace],
            ("cache.get" | "cache.set" | "lock.set", _) | (_, Category::String) => {
                &[AclCategory::String]
            }
            ("event.append" | "event.delete" | "event.read" | "event.streams", _)
            | ("event.version", _)
            | (_, Category::Stream) => &[AclCategory::Stream],
            (_, Category::Bitmap) => &[AclCategory::Bitmap],
            (_, Category::Geo) => &[AclCategory::Geo],
            (_, Category::Hash) => &[AclCategory::Hash],
            (_, Category::HyperLogLog) => &[AclCategory::HyperLogLog],
            (_, Category::List) => &[List],
            (_, Category::Scripting) => &[AclCategory::Scripting],
            (_, Category::Set) => &[Set],
            (_, Category::SortedSet) => &[SortedSet],
            (_, Category::Transactions) => &[AclCategory::Transaction],
            (_, Category::Cluster | Category::PubSub | Category::Quorate | Category::Server) => &[],
        }
    }
}
