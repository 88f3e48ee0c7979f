//! The switch for mutants: named, deliberate bugs that the checks must catch.
//!
//! A protocol asks `config.mutants.has("counts_older_term")` on the line that the bug changes. Without the feature
//! `mutants`, which only tests enable, the answer is a constant `false`, the compiler removes the branch, and [`Mutants`]
//! has no other value than "none".

/// Which deliberate bug is switched on, if any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Mutants {
    #[cfg(feature = "mutants")]
    active: Option<&'static str>,
}

impl Mutants {
    /// Whether this is a build for tests, where a mutant can be switched on.
    pub const ARE_COMPILED_IN: bool = cfg!(feature = "mutants");

    /// No bug but those we don't know of.
    pub const NONE: Mutants = Mutants {
        #[cfg(feature = "mutants")]
        active: None,
    };

    /// Switches one bug on.
    #[cfg(feature = "mutants")]
    pub const fn only(name: &'static str) -> Self {
        Mutants { active: Some(name) }
    }

    /// Switches one bug on, if this build has them.
    pub const fn if_compiled_in(name: &'static str) -> Option<Self> {
        #[cfg(feature = "mutants")]
        return Some(Self::only(name));
        #[cfg(not(feature = "mutants"))]
        {
            let _ = name;
            None
        }
    }

    /// Whether the named bug is on.
    #[inline(always)]
    pub fn has(self, name: &str) -> bool {
        #[cfg(feature = "mutants")]
        return self.active == Some(name);
        #[cfg(not(feature = "mutants"))]
        {
            let _ = name;
            false
        }
    }
}

/// As [`Mutants`], of a protocol that only the lab runs: always compiled in, so that a reader can switch a bug on and watch
/// it being caught. What production runs asks [`Mutants`]; the crate `flawed` compiles it a second time with this switch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct LabMutants {
    active: Option<&'static str>,
}

impl LabMutants {
    /// No bug but those we don't know of.
    pub const NONE: LabMutants = LabMutants { active: None };

    /// Switches one bug on.
    pub const fn only(name: &'static str) -> Self {
        LabMutants { active: Some(name) }
    }

    /// Whether the named bug is on.
    #[inline]
    pub fn has(self, name: &str) -> bool {
        self.active == Some(name)
    }
}

#[cfg(test)]
mod tests {
    use super::Mutants;

    /// CI also runs this without the feature.
    #[test]
    fn no_bug_is_on_unless_it_is_asked_for() {
        assert!(!Mutants::NONE.has("counts_older_term"));
        assert!(!Mutants::default().has("counts_older_term"));
    }
}
