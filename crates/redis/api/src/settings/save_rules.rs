//! The value of `save`.

use std::time::Duration;

use quorate_redis::number::parse_integer;

const RULES_MAX: usize = 16;
const INVALID: &str = "Invalid save parameters";

/// When a node writes its RDB file by itself. Each rule has seconds and changes that must both have passed since the last file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SaveRules([(u32, u32); RULES_MAX]);

impl SaveRules {
    /// The rules after one more `save` line of a configuration: an empty line removes all, and any other adds its own.
    ///
    /// # Errors
    /// If the text has no pairs of numbers, or there would be too many rules.
    pub fn followed_by(mut self, text: &[u8]) -> Result<Self, String> {
        let number = |word: &[u8]| match parse_integer(word) {
            Some(number @ 0..) => Ok(u32::try_from(number).unwrap_or(u32::MAX)),
            _ => Err(INVALID),
        };
        let words = text.split(|byte| *byte == b' ').filter(|word| !word.is_empty());
        let numbers = words.map(number).collect::<Result<Vec<_>, _>>()?;
        if numbers.is_empty() {
            return Ok(Self::default());
        }
        for pair in numbers.chunks(2) {
            let [seconds @ 1..=u32::MAX, changes] = *pair else { return Err(INVALID.into()) };
            let free = self.0.iter_mut().find(|rule| rule.0 == 0);
            *free.ok_or_else(|| format!("save takes at most {RULES_MAX} rules"))? =
                (seconds, changes);
        }
        Ok(self)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rules().next().is_none()
    }

    /// The fewest changes for which a file of this age is replaced; none if it is too young for every rule.
    pub(crate) fn changes_min(&self, age: Duration) -> Option<u64> {
        let due = self.rules().filter(|(seconds, _)| age.as_secs() >= u64::from(*seconds));
        due.map(|(_, changes)| changes.into()).min()
    }

    /// The numbers, as `CONFIG GET` tells them.
    pub(crate) fn words(&self) -> Vec<String> {
        self.rules().flat_map(<[u32; 2]>::from).map(|number| number.to_string()).collect()
    }

    /// A rule of 0 seconds is a free place.
    fn rules(&self) -> impl Iterator<Item = (u32, u32)> {
        self.0.into_iter().take_while(|rule| rule.0 > 0)
    }
}
