//! A user's rights on etcd's keys as grants: its direct grants, and the permissions of its roles.

use bytes::Bytes;
use quorate_admin::command::CommandError;
use quorate_admin::users::{
    DIRECT, GrantEdit, GrantLanguage, ReadWrite, RolePlan, UserPlan, UserView, listed, verdict,
};
use quorate_admin::wire::{CheckUserRequest, CheckUserResponse, DescribeUserResponse, Grant};
use quorate_kv::auth::grants::KeyGrant;
use quorate_kv::auth::roles::RoleDefinition;
use quorate_kv::auth::{Access, Permission};
use quorate_kv::request::{KeyRange, RangeEnd};
use quorate_kv::reserved;
use quorate_kv::store::AuthTable;

const PREFIX: &str = "etcd";
const KEY: &str = "etcd-key";
/// No key is empty, so a range from here on has all keys.
const FIRST_KEY: &[u8] = &[0];
const REGISTRY_TOO: &str = "the service registry keeps its records below /quorate/registry/, so this grant on etcd keys also gives \
    rights on services, Consul's keys or sessions; `quorate user get` lists the effective rights";

#[derive(Debug)]
pub(crate) struct EtcdGrants;

impl GrantLanguage for EtcdGrants {
    fn kinds(&self) -> &'static [&'static str] {
        &[PREFIX, KEY]
    }

    fn describe(&self, user: UserView<'_>, found: &mut DescribeUserResponse) {
        let direct = user.table.grants(user.name).into_iter().flat_map(|it| &it.keys);
        found.grants.extend(direct.map(|it| as_grant(&it.permission(), DIRECT)));
    }

    fn edit(&self, plan: &mut UserPlan<'_>, edit: GrantEdit<'_>) -> Result<bool, CommandError> {
        if reaches_registry(edit)? {
            plan.note(REGISTRY_TOO);
        }
        edit_keys(&mut plan.grants()?.keys, edit)
    }

    fn describe_role(&self, _: &AuthTable, role: &RoleDefinition, source: &str) -> Vec<Grant> {
        role.keys.iter().map(|it| as_grant(&it.permission(), source)).collect()
    }

    fn edit_role(&self, plan: &mut RolePlan, edit: GrantEdit<'_>) -> Result<bool, CommandError> {
        if reaches_registry(edit)? {
            plan.note(REGISTRY_TOO);
        }
        edit_keys(&mut plan.role.keys, edit)
    }

    fn check(
        &self,
        user: UserView<'_>,
        request: &CheckUserRequest,
    ) -> Result<CheckUserResponse, CommandError> {
        let (rights, name) = ReadWrite::of_check(request)?;
        let prefix = name.strip_suffix('*').filter(|_| request.kind == PREFIX);
        let (access, range) =
            (access_of(rights), prefix.map_or_else(|| only(name), |it| with_prefix(it.as_bytes())));
        let is_allowed = user.table.permits_all(&user.principal(), access, &range);
        let decides = |it: &Permission| {
            is_allowed && it.access.includes(access) && it.range.within(&range).is_some()
        };
        Ok(user.general_verdict().unwrap_or_else(|| verdict(is_allowed, grants(user, &decides))))
    }
}

fn range_of(edit: GrantEdit<'_>) -> Result<KeyRange, CommandError> {
    if edit.kind == KEY {
        return Ok(only(edit.name));
    }
    Ok(with_prefix(edit.name_or_prefix()?.0.as_bytes()))
}

fn reaches_registry(edit: GrantEdit<'_>) -> Result<bool, CommandError> {
    Ok(!edit.revokes && range_of(edit)?.within(&reserved::keys()).is_some())
}

fn edit_keys(keys: &mut Vec<KeyGrant>, edit: GrantEdit<'_>) -> Result<bool, CommandError> {
    let range = range_of(edit)?;
    let place = keys.iter().position(|it| it.permission().range == range);
    let had = place.map_or(ReadWrite::NONE, |at| rights_of(keys.remove(at).permission().access));
    let has = edit.applied_to(had);
    if has != ReadWrite::NONE {
        keys.push(KeyGrant::new(&Permission { range, access: access_of(has) }));
    }
    Ok(has != had)
}

fn grants(user: UserView<'_>, is_wanted: &dyn Fn(&Permission) -> bool) -> Vec<Grant> {
    let direct =
        user.table.grants(user.name).into_iter().flat_map(|it| &it.keys).map(KeyGrant::permission);
    let mut found: Vec<Grant> = direct.filter(is_wanted).map(|it| as_grant(&it, DIRECT)).collect();
    for (name, role) in user.table.roles_of(&user.principal()) {
        let (source, permissions) = (format!("role {name}"), &role.permissions);
        found.extend(permissions.iter().filter(|it| is_wanted(it)).map(|it| as_grant(it, &source)));
    }
    found
}

fn as_grant(Permission { range, access }: &Permission, source: &str) -> Grant {
    let start = String::from_utf8_lossy(&range.start);
    let (kind, name) = match &range.end {
        RangeEnd::Single => (KEY, start.into_owned()),
        _ if *range == with_prefix(&[]) => (PREFIX, "*".into()),
        _ if *range == with_prefix(&range.start) => (PREFIX, format!("{start}*")),
        RangeEnd::Before(end) => (PREFIX, format!("[{start}, {})", String::from_utf8_lossy(end))),
        RangeEnd::Unbounded => (PREFIX, format!("[{start}, the end)")),
    };
    listed(kind, &name, rights_of(*access).words(), source)
}

fn only(key: &str) -> KeyRange {
    KeyRange::only(&Bytes::copy_from_slice(key.as_bytes()))
}

fn with_prefix(prefix: &[u8]) -> KeyRange {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX);
    let end = last.map(|at| Bytes::from([&prefix[..at], &[prefix[at] + 1]].concat()));
    let start = Bytes::copy_from_slice(if prefix.is_empty() { FIRST_KEY } else { prefix });
    KeyRange { start, end: end.map_or(RangeEnd::Unbounded, RangeEnd::Before) }
}

fn rights_of(access: Access) -> ReadWrite {
    ReadWrite { reads: access.includes(Access::Read), writes: access.includes(Access::Write) }
}

fn access_of(rights: ReadWrite) -> Access {
    match (rights.reads, rights.writes) {
        (true, true) => Access::ReadWrite,
        (true, false) => Access::Read,
        (false, _) => Access::Write,
    }
}
