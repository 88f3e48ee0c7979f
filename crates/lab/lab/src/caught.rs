//! A run that shows a deliberate bug: first where the tests have found one, and then anywhere.

use quorate_sim::seeds::quietly;

use crate::about::Mutant;
use crate::harness::Broken;
use crate::refusal::Refusal;
use crate::row::{GoOn, Row};
use crate::setup::Setup;

/// How many seeds, and as many drawn settings, are tried if what was recorded no longer shows the bug.
pub const SEEDS_MAX: u64 = 1_000;

impl dyn Row + '_ {
    /// A setup with a mutant in which the claim breaks that is to catch it, and how; none if there is none among the runs that
    /// are tried, or if `go_on` ends the search.
    pub fn caught(
        &self,
        mutant: &Mutant,
        go_on: GoOn<'_>,
    ) -> Result<Option<(Setup, Broken)>, Refusal> {
        let known = self.where_found(mutant);
        let others = (0..SEEDS_MAX).flat_map(|seed| [Source::Seed(seed), Source::Drawn(seed)]);
        for place in known.into_iter().chain(others) {
            let setup = self.setup_at(mutant, place)?;
            let ran = match quietly(|| self.run(&setup, false, go_on)) {
                Err(Refusal::TooLong { .. }) => return Ok(None),
                ran => ran?,
            };
            if let Some(broken) = ran.result.err().filter(|broken| broken.claim == mutant.breaks) {
                return Ok(Some((setup, broken)));
            }
        }
        Ok(None)
    }

    /// The runs in which the tests have found a mutant, as they were recorded.
    fn where_found(&self, mutant: &Mutant) -> Vec<Source> {
        let head = format!("mutant {} breaks {}: ", mutant.name, mutant.breaks);
        let found = self.about().status.lines().find_map(|line| line.strip_prefix(&head));
        let place = |way: &str| {
            let seed = way.strip_prefix("seed ").map(|seed| Some(Source::Seed(seed.parse().ok()?)));
            let drawn = || Some(Source::Drawn(way.strip_prefix("drawn setting ")?.parse().ok()?));
            seed.unwrap_or_else(drawn)
        };
        found.unwrap_or_default().split(", ").filter_map(place).collect()
    }

    fn setup_at(&self, mutant: &Mutant, place: Source) -> Result<Setup, Refusal> {
        let name = Some(mutant.name.to_owned());
        Ok(match place {
            Source::Seed(seed) => Setup { seed, mutant: name, ..self.setup_with(mutant.setup)? },
            Source::Drawn(seed) => Setup { mutant: name, ..self.drawn_setup(seed) },
        })
    }
}

/// Where a run is found.
#[derive(Clone, Copy, Debug)]
enum Source {
    /// With the mutant's own setup, and that seed.
    Seed(u64),
    /// With the setup that the seed draws.
    Drawn(u64),
}
