//! The flag that chooses a timeline of an archive.

use std::sync::Arc;

use clap::Args;
use quorate_archive::{Archive, ArchiveError, ObjectStore, Timelines};

#[derive(Debug, Args)]
pub(super) struct TimelineArgs {
    /// Use this timeline of the archive [default: the newest]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    timeline: Option<u64>,
}

/// One timeline of an archive.
pub(super) struct ChosenTimeline {
    pub(super) archive: Archive,
    pub(super) number: u64,
    /// The numbers of all timelines.
    pub(super) all: Vec<u64>,
}

impl TimelineArgs {
    pub(super) fn is_given(&self) -> bool {
        self.timeline.is_some()
    }

    /// Opens the timeline. If there was a choice to make, it says which one it took.
    pub(super) async fn open(
        &self,
        store: Arc<dyn ObjectStore>,
    ) -> Result<ChosenTimeline, ArchiveError> {
        let timelines = Timelines::list(store).await?;
        let number = self.timeline.unwrap_or(timelines.newest());
        if !self.is_given() && number > 1 {
            eprintln!(
                "note: this is timeline {number}, the newest; --timeline chooses an earlier one"
            );
        }
        let archive = timelines.open(number).await?;
        Ok(ChosenTimeline { archive, number, all: timelines.numbers })
    }
}
