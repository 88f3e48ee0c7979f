//! The keyspaces that a client leaves out of a backup.

use quorate_core::SortedSet;
use quorate_multiraft::backup::StateInfo;
use quorate_multiraft::directory::{ArchiveOmissions, Directory, Kind, RANGE_KEYSPACE};

use crate::{BackupService, MemberView};

/// How many keyspaces an error names.
const ADVISED_MAX: usize = 20;

/// Parses the values of `--exclude`.
pub fn parse_omissions(names: &[String]) -> Result<ArchiveOmissions, String> {
    let left_out = ArchiveOmissions::from_names(names)?;
    if left_out.contains(Kind::RANGES, RANGE_KEYSPACE) {
        return Err(
            "a snapshot cannot leave out etcd's keys, because the file is etcd's database".into()
        );
    }
    Ok(left_out)
}

impl BackupService {
    /// The same service, for backups without some keyspaces.
    #[must_use]
    pub fn leaving_out(self, left_out: ArchiveOmissions) -> Self {
        BackupService { left_out, ..self }
    }

    /// The end of an error, with the flag that leaves out the topics with an unavailable group. It is empty if there is none.
    pub fn exclusion_advice(
        &self,
        directory: &Directory,
        is_available: &dyn Fn(u32) -> bool,
    ) -> String {
        let topics = directory
            .keyspaces()
            .filter(|it| it.kind == Kind::TOPIC && !self.left_out.contains(it.kind, it.name));
        let blocking =
            topics.filter(|it| it.shards.iter().any(|shard| !is_available(shard.group().0)));
        let names = Vec::from_iter(blocking.map(|it| it.name).take(ADVISED_MAX)).join(",");
        if names.is_empty() { names } else { format!(" (--exclude {names} leaves that data out)") }
    }

    /// The error for views that lack a wanted shard.
    pub(crate) fn lack(&self, directory: &Directory, states: &[StateInfo]) -> Option<String> {
        let lost = directory.lost(states, &self.left_out).into_iter().next()?;
        let mut groups = SortedSet::new();
        groups.extend(states.iter().map(|it| it.group));
        Some(format!(
            "no leader has {lost}{}",
            self.exclusion_advice(directory, &|group| groups.contains(&group))
        ))
    }

    /// Drops the views that are left out. A partition that the directory lacks may be of any topic, and no restore uses it.
    pub(crate) fn drop_omitted(&self, directory: &Directory, views: &mut Vec<MemberView>) {
        let wanted = directory.keyspaces().filter(|it| !self.left_out.contains(it.kind, it.name));
        let mut groups = SortedSet::new();
        groups.extend(wanted.flat_map(|it| it.shards).map(|it| it.group().0));
        views.retain(|MemberView { info, .. }| {
            !self.left_out.kinds.contains(&info.kind)
                && (info.kind != u32::from(Kind::TOPIC.0) || groups.contains(&info.group))
        });
    }
}
