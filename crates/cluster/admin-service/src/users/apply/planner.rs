//! Finds the commands that make the users and roles equal to a list.

use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

use prost::Message;
use quorate_access::logins::NodeLogins;
use quorate_admin::audit::part;
use quorate_admin::command::CommandError;
use quorate_admin::users::{GrantLanguage, RolePlan, UserPlan, UserView, add_note, listed};
use quorate_admin::wire::{AccessDifference, AccessHolder, ApplyAccessResponse, Grant};
use quorate_core::{SortedMap, SortedSet};
use quorate_kv::auth::grants::UserChange;
use quorate_kv::auth::roles::{BATCH_COMMANDS_MAX, LEVEL, REDIS_ROLE, RoleDefinition};
use quorate_kv::auth::{AuthCommand, PasswordHash, Principal, ROOT};
use quorate_kv::behaviours::Behaviours;
use quorate_kv::request::{Command, RaiseLevelRequest};
use quorate_kv::store::{AuthTable, Store};
use quorate_kv::validate::validate;
use quorate_root::error::Error;

use super::lines::{Languages, Line, Lines, ROLE, holders};
use crate::users::login_names::{self, ENDED, LoginNames};
use crate::users::{edit_of, revoke_all, roles};

/// The wanted holders with their lines, by whether they are roles and by their names.
type Wanted<'a> = SortedMap<(bool, &'a str), (&'a AccessHolder, Lines)>;

struct Planner<'a> {
    languages: &'a Languages,
    logins: &'a NodeLogins,
    /// Has the users after the commands so far.
    copy: Store,
    commands: Vec<AuthCommand>,
    notes: Vec<String>,
}

/// The commands, and the response that describes them. There is no command unless something differs.
pub(super) fn plan(
    languages: &Languages,
    logins: &NodeLogins,
    before: &Arc<AuthTable>,
    list: &[AccessHolder],
    caller: Option<Principal>,
) -> Result<(Vec<AuthCommand>, ApplyAccessResponse), CommandError> {
    let wanted = read(languages, before, list)?;
    let mut copy = Store::for_permissions(before.clone(), &[]);
    let raise = RaiseLevelRequest { level: LEVEL, term: 1, kept: Behaviours::NONE };
    copy.apply(&Command::RaiseLevel(raise)).map_err(Error::Store)?;
    let mut planner = Planner { languages, logins, copy, commands: Vec::new(), notes: Vec::new() };
    let mut unlisted = holders(before);
    unlisted.retain(|(is_role, name)| !wanted.contains_key(&(*is_role, name.as_str())));
    // A login name may pass to another user, so users and login names go first. Roles go last, when no user has them.
    for (_, name) in unlisted.iter().filter(|(is_role, _)| !is_role) {
        planner.delete_user(name)?;
    }
    for (holder, lines) in wanted.values().filter(|(holder, _)| !holder.is_role) {
        planner.revoke_login_names(&holder.name, lines)?;
    }
    for (holder, lines) in wanted.values().rev() {
        let set = if holder.is_role { Planner::set_role } else { Planner::set_user };
        set(&mut planner, holder, lines)?;
    }
    for (_, name) in unlisted.iter().filter(|(is_role, _)| *is_role) {
        if *name == ROOT {
            let root = AccessHolder { is_role: true, name: ROOT.into(), ..AccessHolder::default() };
            planner.set_role(&root, &Lines::new())?;
        } else {
            planner.execute(AuthCommand::DeleteRole(name.to_string()))?;
        }
    }
    let Planner { copy, mut commands, mut notes, .. } = planner;
    let after = copy.auth();
    check_administrator(before, after, caller)?;
    if commands.len() > BATCH_COMMANDS_MAX {
        return Err(CommandError::Refused(format!(
            "nothing was changed: the difference takes {} steps, and one change may have 16,384; add the users in several parts",
            commands.len()
        )));
    }
    let differences = compare(languages, before, after, &wanted);
    let mut digest = DefaultHasher::new();
    let changes = Vec::from_iter(differences.iter().filter(|it| it.action != "keep"));
    changes.iter().for_each(|it| digest.write(&it.encode_length_delimited_to_vec()));
    if changes.is_empty() {
        (commands, notes) = (Vec::new(), Vec::new());
    } else {
        notes.extend(login_names::bare_name_notes(before, after));
        if !before.is_enabled() {
            notes.push("grants have no effect until `quorate auth enable`".into());
        }
    }
    let awaits_password =
        |name: &&String| after.password(name).is_some() && !has_password(after, name);
    let users_without_password = after.user_names().filter(awaits_password).cloned().collect();
    Ok((
        commands,
        ApplyAccessResponse {
            differences,
            digest: digest.finish().max(1),
            notes,
            users_without_password,
        },
    ))
}

impl Planner<'_> {
    fn execute(&mut self, command: AuthCommand) -> Result<(), CommandError> {
        let whole = Command::Auth(command.clone());
        validate(&whole, 0).and_then(|()| self.copy.apply(&whole)).map_err(Error::Store)?;
        self.commands.push(command);
        Ok(())
    }

    /// Executes the change that `edit` plans for a user.
    fn change_user(
        &mut self,
        name: &str,
        edit: &dyn Fn(&mut UserPlan<'_>) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let table = self.copy.auth().clone();
        let blank =
            UserChange { version: table.version(), user: name.into(), ..UserChange::default() };
        let user = UserView { table: &table, name };
        let mut plan = UserPlan { user, change: blank.clone(), notes: Vec::new() };
        edit(&mut plan)?;
        if plan.change == blank {
            return Ok(());
        }
        if !plan.change.deletes_user {
            login_names::complete(&mut plan, self.logins, LEVEL)
                .map_err(|it| CommandError::Refused(format!("{}: {it}", title(false, name))))?;
        }
        self.note(false, name, &plan.notes);
        self.execute(AuthCommand::User(Box::new(plan.change)))
    }

    fn note(&mut self, is_role: bool, name: &str, notes: &[String]) {
        const NOTES_MAX: usize = 100;
        for note in notes.iter().take(NOTES_MAX.saturating_sub(self.notes.len())) {
            add_note(&mut self.notes, &format!("{}: {note}", title(is_role, name)));
        }
    }

    fn delete_user(&mut self, name: &str) -> Result<(), CommandError> {
        let languages = self.languages;
        self.change_user(name, &|plan| {
            revoke_all(plan, true, &languages.0);
            Ok(())
        })
    }

    fn revoke_login_names(&mut self, name: &str, wanted: &Lines) -> Result<(), CommandError> {
        self.change_user(name, &|plan| {
            let mut found = Default::default();
            LoginNames.describe(plan.user, &mut found);
            for line in found.grants.into_iter().map(Line::of).filter(|it| !wanted.contains(it)) {
                if Line::without_rights(&line.kind, &line.name).as_ref() == Some(&line) {
                    LoginNames
                        .edit(plan, edit_of(&listed(&line.kind, &line.name, "", ""), true)?)?;
                }
            }
            Ok(())
        })
    }

    fn set_role(&mut self, holder: &AccessHolder, wanted: &Lines) -> Result<(), CommandError> {
        let table = self.copy.auth().clone();
        let known = roles::definition(&table, &holder.name).ok();
        let role = known.clone().unwrap_or_else(|| blank_role(&holder.name));
        let held = self.languages.of_role(&table, &role);
        let mut plan = RolePlan { role, notes: Vec::new() };
        for (grant, revokes) in self.edits(&held, holder, wanted) {
            self.languages
                .edit_role(&mut plan, &grant, revokes)
                .map_err(|it| at(&grant.source, it))?;
        }
        if known.as_ref() == Some(&plan.role) {
            return Ok(());
        }
        self.note(true, &holder.name, &plan.notes);
        self.execute(AuthCommand::SetRole(Box::new(plan.role))).map_err(|it| at(&holder.source, it))
    }

    fn set_user(&mut self, holder: &AccessHolder, wanted: &Lines) -> Result<(), CommandError> {
        let (languages, name) = (self.languages, &holder.name);
        if !self.copy.auth().has_user(name) {
            // No password matches an empty hash. Unlike a user without a password, this one can be given one later.
            let password = Some(PasswordHash(String::new()));
            self.execute(AuthCommand::AddUser { name: name.clone(), password })
                .map_err(|it| at(&holder.source, it))?;
        }
        let held = languages.held(self.copy.auth(), false, name).unwrap_or_default();
        let opens_redis =
            |it: &Line| it.kind == ROLE && [ROOT, REDIS_ROLE].contains(&it.name.as_str());
        let loses_redis = held.iter().any(opens_redis) && !wanted.iter().any(opens_redis);
        let edits = self.edits(&held, holder, wanted);
        let changed = self.change_user(name, &|plan| {
            for (grant, revokes) in edits.iter().filter(|(it, _)| it.kind != ROLE) {
                let edited = languages.find(&grant.kind)?.edit(plan, edit_of(grant, *revokes)?);
                edited.map_err(|it| at(&grant.source, it))?;
            }
            // As with `quorate user revoke-role`, no password of its own keeps Redis open to the user.
            for language in languages.0.iter().filter(|_| loses_redis) {
                language.end_own_passwords(plan);
            }
            Ok(())
        });
        changed.map_err(|it| {
            if matches!(it, CommandError::Node(_)) { at(&holder.source, it) } else { it }
        })?;
        for line in held.symmetric_difference(wanted).filter(|it| it.kind == ROLE) {
            let (user, role) = (name.clone(), line.name.clone());
            self.execute(match held.contains(line) {
                true => AuthCommand::RevokeRole { user, role },
                false => AuthCommand::GrantRole { user, role },
            })?;
        }
        self.end_names(holder)
    }

    /// Ends the names that the list marks so. A name stays ended if a later list lacks it.
    fn end_names(&mut self, holder: &AccessHolder) -> Result<(), CommandError> {
        let table = self.copy.auth().clone();
        let user = UserView { table: &table, name: &holder.name };
        let names = Vec::from_iter(
            holder.grants.iter().filter_map(|it| login_names::newly_ended(user, it)),
        );
        if names.is_empty() {
            return Ok(());
        }
        let change = UserChange {
            version: table.version(),
            user: holder.name.clone(),
            ..UserChange::default()
        };
        let mut plan = UserPlan { user, change, notes: Vec::new() };
        plan.grants()?.ended_names.extend(names);
        self.execute(AuthCommand::User(Box::new(plan.change)))
    }

    /// The revocations and then the grants that turn one holder's lines into the wanted ones.
    fn edits(&self, held: &Lines, holder: &AccessHolder, wanted: &Lines) -> Vec<(Grant, bool)> {
        let missing = SortedSet::from_iter(wanted.difference(held).map(|it| (&it.kind, &it.name)));
        let is_revoked = |line: &&Line| {
            (line.is_direct() && missing.contains(&(&line.kind, &line.name)))
                || self.languages.grant_for(self.copy.auth(), line).is_some()
        };
        let revocation = |line: &Line| (listed(&line.kind, &line.name, "", &holder.source), true);
        let mut edits = Vec::from_iter(held.difference(wanted).filter(is_revoked).map(revocation));
        // A revocation takes all rights on its name, so the grants on a kind with a difference are all given again.
        let kinds =
            SortedSet::from_iter(held.symmetric_difference(wanted).map(|it| self.family(&it.kind)));
        if !(edits.is_empty() && missing.is_empty()) {
            let grants = holder.grants.iter().filter(|it| it.rights != ENDED);
            let grants = grants.filter(|it| kinds.contains(&self.family(&it.kind)));
            edits.extend(grants.map(|grant| (grant.clone(), false)));
        }
        edits
    }

    /// All kinds of the language that has this kind.
    fn family(&self, kind: &str) -> &'static [&'static str] {
        self.languages.find(kind).map_or(&[], |it| it.kinds())
    }
}

/// Checks a list, and finds the lines that each holder is to have.
fn read<'a>(
    languages: &Languages,
    table: &AuthTable,
    list: &'a [AccessHolder],
) -> Result<Wanted<'a>, CommandError> {
    let invalid = |source: &str, why: String| at(source, CommandError::Invalid(why));
    let roles =
        SortedSet::from_iter(list.iter().filter(|it| it.is_role).map(|it| it.name.as_str()));
    let mut wanted = Wanted::new();
    for holder in list {
        let role = blank_role(if holder.is_role { &holder.name } else { "" });
        let (mut plan, mut lines) = (RolePlan { role, notes: Vec::new() }, Lines::new());
        for grant in &holder.grants {
            let Grant { kind, name, rights, source } = grant;
            if rights == ENDED {
                check_ended(holder, grant).map_err(|it| at(source, it))?;
                continue;
            }
            edit_of(grant, false).map_err(|it| at(source, it))?;
            match Line::without_rights(kind, name) {
                None => {
                    languages.edit_role(&mut plan, grant, false).map_err(|it| at(source, it))?
                }
                Some(_) if holder.is_role => {
                    return Err(invalid(source, format!("only a user can have a {kind}")));
                }
                Some(_) if !rights.is_empty() => {
                    return Err(invalid(
                        source,
                        format!("a {kind} cannot be read-only or write-only"),
                    ));
                }
                Some(_) if kind == ROLE && name != ROOT && !roles.contains(name.as_str()) => {
                    return Err(invalid(
                        source,
                        format!("the file defines no role {}", part(name)),
                    ));
                }
                Some(line) => drop(lines.insert(line)),
            }
        }
        lines.extend(languages.of_role(table, &plan.role));
        if wanted.insert((holder.is_role, &holder.name), (holder, lines)).is_some() {
            return Err(invalid(
                &holder.source,
                format!("the {} is there twice", title(holder.is_role, &holder.name)),
            ));
        }
    }
    let is_root = |it: &Line| it.kind == ROLE && it.name == ROOT;
    if table.is_enabled()
        && !wanted.get(&(false, ROOT)).is_some_and(|(_, lines)| lines.iter().any(is_root))
    {
        return Err(CommandError::Refused(
            "nothing was changed: while authentication is on, the file must have the user root with the role root".into(),
        ));
    }
    Ok(wanted)
}

/// Checks a line that ends a name.
fn check_ended(holder: &AccessHolder, grant: &Grant) -> Result<(), CommandError> {
    edit_of(&listed(&grant.kind, &grant.name, "", ""), true)?;
    let is_granted =
        |it: &Grant| it.rights != ENDED && it.kind == grant.kind && it.name == grant.name;
    let why = if holder.is_role || !LoginNames.kinds().contains(&grant.kind.as_str()) {
        "only a user's certificate or subject can have ended"
    } else if holder.grants.iter().any(is_granted) {
        "the user has this name as a login name too"
    } else {
        return Ok(());
    };
    Err(CommandError::Invalid(why.into()))
}

/// Refuses a change after which its author could not undo it.
fn check_administrator(
    before: &AuthTable,
    after: &AuthTable,
    caller: Option<Principal>,
) -> Result<(), CommandError> {
    let Some(caller) = caller.filter(|_| before.is_enabled()) else { return Ok(()) };
    let login_names = |table: &AuthTable| {
        table.grants(&caller.user).map(|it| it.login_names.clone()).unwrap_or_default()
    };
    let (had, has) = (login_names(before), login_names(after));
    let keeps_login = has_password(after, &caller.user)
        || had.is_empty()
        || had.iter().any(|it| has.contains(it));
    let why = if !after.has_role(&Principal { checked_at: None, ..caller.clone() }, ROOT) {
        "would take the role root from your own login; let another administrator apply it"
    } else if !keeps_login {
        "would take all login names from your own user, which has no password; add the new name first"
    } else {
        return Ok(());
    };
    Err(CommandError::Refused(format!("nothing was changed: the file {why}")))
}

/// All differences, and the lines that stay though they are not wanted.
fn compare(
    languages: &Languages,
    before: &Arc<AuthTable>,
    after: &Arc<AuthTable>,
    wanted: &Wanted<'_>,
) -> Vec<AccessDifference> {
    let all = holders(before).into_iter().chain(holders(after));
    let mut found = Vec::new();
    for (is_user, name) in
        SortedSet::from_iter(all.map(|(is_role, name)| (!is_role, name.as_str())))
    {
        let is_role = !is_user;
        let [had, has] = [before, after].map(|table| languages.held(table, is_role, name));
        if had.is_some() != has.is_some() {
            let action = if has.is_some() { "add" } else { "remove" };
            found.push(AccessDifference {
                action: action.into(),
                is_role,
                name: name.into(),
                grant: None,
            });
        }
        let (had, has) = (had.unwrap_or_default(), has.unwrap_or_default());
        let is_wanted =
            |line: &Line| wanted.get(&(is_role, name)).is_some_and(|it| it.1.contains(line));
        found.extend(had.difference(&has).map(|it| it.difference("remove", is_role, name)));
        found.extend(has.difference(&had).map(|it| it.difference("add", is_role, name)));
        let kept = has.iter().filter(|it| had.contains(it) && !is_wanted(it));
        found.extend(kept.map(|it| it.difference("keep", is_role, name)));
        for grant in wanted.get(&(is_role, name)).into_iter().flat_map(|it| &it.0.grants) {
            if login_names::newly_ended(UserView { table: before, name }, grant).is_some() {
                let line = Line::of(listed(&grant.kind, &grant.name, ENDED, ""));
                found.push(line.difference("add", is_role, name));
            }
        }
    }
    found
}

fn has_password(table: &AuthTable, user: &str) -> bool {
    table.password(user).is_some_and(|it| !it.0.is_empty())
        || table.verifiers(user).is_some_and(|it| !it.is_empty())
}

fn blank_role(name: &str) -> RoleDefinition {
    RoleDefinition { name: name.into(), ..RoleDefinition::default() }
}

fn title(is_role: bool, name: &str) -> String {
    format!("{} {}", if is_role { "role" } else { "user" }, part(name))
}

/// An error with the place in the operator's file.
fn at(source: &str, error: CommandError) -> CommandError {
    CommandError::Invalid(format!("{source}: {error}"))
}
