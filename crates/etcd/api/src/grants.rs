//! A user's rights on etcd's keys as grants: its direct grants, and the permissions of its roles.

use bytes::Bytes;
use quorate_admin::command::CommandError;
use quorate_admin::users::{
    DIRECT, GrantEdit, GrantLanguage, ReadWrite, UserPlan, UserView, listed, verdict,
};
use quorate_admin::wire::{CheckUserRequest, CheckUserResponse, DescribeUserResponse, Grant};
use quorate_kv::auth::grants::KeyGrant;
use quorate_kv::auth::{Access, Permission};
use quorate_kv::request::{KeyRange, RangeEnd};

const PREFIX: &str = "etcd";
const KEY: &str = "etcd-key";
/// No key is empty, so a range from here on has all keys.
const FIRST_KEY: &[u8] = &[0];

#[derive(Debug)]
pub(crate) struct EtcdGrants;

impl GrantLanguage for EtcdGrants {
    fn kinds(&self) -> &'static [&'static str] {
        &[PREFIX, KEY]
    }

    fn describe(&self, user: UserView<'_>, found: &mut DescribeUserResponse) {
        found.grants.extend(grants(user, &|_| true));
    }

    fn edit(&self, plan: &mut UserPlan<'_>, edit: GrantEdit<'_>) -> Result<bool, CommandError> {
        let range = if edit.kind == KEY {
            only(edit.name)
        } else {
            with_prefix(edit.name_or_prefix()?.0.as_bytes())
        };
        let keys = &mut plan.grants()?.keys;
        let place = keys.iter().position(|it| it.permission().range == range);
        let had =
            place.map_or(ReadWrite::NONE, |at| rights_of(keys.remove(at).permission().access));
        let has = edit.applied_to(had);
        if has != ReadWrite::NONE {
            keys.push(KeyGrant::new(&Permission { range, access: access_of(has) }));
        }
        Ok(has != had)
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

fn grants(user: UserView<'_>, is_wanted: &dyn Fn(&Permission) -> bool) -> Vec<Grant> {
    let direct =
        user.table.grants(user.name).into_iter().flat_map(|it| &it.keys).map(KeyGrant::permission);
    let mut found: Vec<Grant> = direct.filter(is_wanted).map(|it| as_grant(&it, DIRECT)).collect();
    for (role, permissions) in user.table.roles_of(user.name) {
        let source = format!("role {role}");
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
