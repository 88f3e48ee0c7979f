//! Checks the further permissions that etcd requests need in the [registry's catalog](crate::reserved::catalog).
//!
//! The store checks queries and watches. A command is checked before it is proposed, so that all versions apply its entry alike.

use quorate_core::Mutants;

use super::demands::{self, Demand};
use super::table::{AuthTable, Rights};
use crate::auth::grants::KeyGrant;
use crate::auth::{Access, Denial, Principal};
use crate::request::{Command, KeyRange};
use crate::reserved::{self, catalog};

impl AuthTable {
    /// Whether a user's roles and grants give `Read` or `Write` on all keys of a range.
    pub fn permits_all(&self, user: &Principal, access: Access, range: &KeyRange) -> bool {
        self.rights(Some(user), Mutants::NONE)
            .and_then(|it| it.require(access, range, Mutants::NONE))
            .is_ok()
    }

    /// Whether a user's roles and grants name any key of a range.
    pub fn permits_any(&self, user: &Principal, range: &KeyRange) -> bool {
        let roles = self.roles_of(user);
        let direct =
            self.grants(&user.user).into_iter().flat_map(|it| &it.keys).map(KeyGrant::permission);
        let mut all =
            roles.into_iter().flat_map(|(_, role)| &role.permissions).cloned().chain(direct);
        all.any(|permission| permission.range.within(range).is_some())
    }
}

impl Rights<'_> {
    /// Refuses a query or a watch that may not see the stored values of a range.
    pub(super) fn require_values(self, range: &KeyRange, mutants: Mutants) -> Result<(), Denial> {
        self.require_read(range, mutants)?;
        catalog::needed_to_read(range).map_or(Ok(()), |needed| self.require_read(&needed, mutants))
    }
}

impl Command {
    /// The further permissions that the command needs, because it uses the registry's catalog.
    pub fn catalog_needs(&self) -> Vec<(Access, KeyRange)> {
        let mut needs = Vec::new();
        if matches!(self, Command::Put(put) if !reserved::holds(&put.key)) {
            return needs;
        }
        // The walk fails only if this closure does.
        let _ = demands::of_command(self, Mutants::NONE, &mut |demand| {
            let need = match demand {
                Demand::Read(range) => {
                    catalog::needed_to_read(range).map(|keys| (Access::Read, keys))
                }
                Demand::Write(range) => {
                    catalog::needed_to_write(range).map(|keys| (Access::Write, keys))
                }
                Demand::Unbind(_) => None,
            };
            let new = need.filter(|need| !needs.contains(need));
            needs.extend(new);
            Ok(())
        });
        needs
    }
}
