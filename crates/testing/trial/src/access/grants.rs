//! Grants that are given and revoked with the code of `quorate grant` and `quorate role grant`, and the checks of three APIs.
//!
//! Each grant lets one user read an etcd key, a topic and a service with a name of its own. It is given once and revoked once,
//! either directly or through a role. So at any time a node must admit by it, must not, or may do both.
//!
//! | API | the users that a node asks |
//! |---|---|
//! | etcd | root's store, for a real read |
//! | Kafka | its copy, whenever that has its lease |
//! | the registry | those of its agent, after a linearizable read |

use std::sync::{Arc, Mutex, Weak};

use futures_util::future::ready;
use quorate_access::UsersBarrier;
use quorate_access::changes::{UsersChange, UsersEdit};
use quorate_core::{NodeId, SortedMap};
use quorate_duties::LocalNode;
use quorate_kafka_keyspace::acl::ClientAcls;
use quorate_kv::auth::acl::{self, Acl, Effect, Operation, Pattern, ResourceType};
use quorate_kv::auth::grants::{KeyGrant, UserChange};
use quorate_kv::auth::policy::{Disposition, Resource, Rule};
use quorate_kv::auth::roles::{self, ROLE_PREFIX};
use quorate_kv::auth::{Access, AuthCommand, Permission, Principal, ROOT, TokenKey};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Command, KeyRange, Query, RangeRequest};
use quorate_kv::store::AuthTable;
use quorate_node::error::Error;
use quorate_registry::DEFAULT_DATACENTER;
use quorate_registry::rights::Rights;
use quorate_sim::Rng;

use crate::administrator::Administrator;
use crate::duties::lock;

/// The user that gets the grants, and has the role.
const GRANTEE: &str = "carol";
const ROLE: &str = "readers";
/// A user that never gets a grant.
const STRANGER: &str = "dave";
/// The error of a revocation that finds no grant.
const MISSING: Error = Error::Store(StoreError::PermissionNotGranted);
/// How many grants are given or in force at the same time.
const OPEN_MAX: usize = 4;

/// The grants of a run. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Grants(Arc<Mutex<GrantLedger>>);

#[derive(Default)]
struct GrantLedger {
    grants: Vec<Grant>,
    /// Numbers the acknowledgements. The first ones are those of the setup, which enables authentication.
    acknowledged: u64,
    /// For each machine, the last acknowledgement at which it was a member. The barrier does not wait for a removed node.
    in_force: SortedMap<NodeId, u64>,
    /// For each machine, the acknowledgement and the version of the users at the last check of its copy.
    checked: SortedMap<NodeId, (u64, u64)>,
    /// How many answers had to admit, and how many had to refuse after a revocation.
    admitted: u64,
    refused: u64,
    violation: Option<String>,
}

#[derive(Default)]
struct Grant {
    /// The acknowledgements.
    given: Option<u64>,
    revoked: Option<u64>,
    /// Whether a revocation was ever sent.
    is_revoking: bool,
    /// The one command in flight holds the strong reference. A second one could be planned after the revocation.
    command: Weak<()>,
}

impl Grants {
    /// Starts the operator's next command through a node: the setup, a grant, or a revocation.
    pub(super) fn operate(&self, node: &LocalNode, barrier: UsersBarrier, rng: &mut Rng) {
        let (root, mut ledger) = (node.on_behalf_of(Administrator::principal()), lock(&self.0));
        if ledger.acknowledged == 0 {
            return node.spawn("setup of users", self.clone().set_up(root, barrier));
        }
        let is_open = |it: &Grant| it.revoked.is_none();
        if ledger.grants.iter().filter(|it| is_open(it)).count() < OPEN_MAX {
            ledger.grants.push(Grant::default());
        }
        let idle = (0..ledger.grants.len()).filter(|number| {
            let grant = &ledger.grants[*number];
            is_open(grant) && grant.command.strong_count() == 0
        });
        let idle = Vec::from_iter(idle);
        if !idle.is_empty() {
            let (number, in_flight) = (*rng.pick(&idle), Arc::new(()));
            let grant = &mut ledger.grants[number];
            (grant.command, grant.is_revoking) =
                (Arc::downgrade(&in_flight), grant.given.is_some());
            let change = self.clone().change(root, barrier, number, grant.is_revoking);
            node.spawn("change of a grant", async move { (change.await, in_flight) });
        }
    }

    /// Has a user read the etcd key of a recent grant through a node.
    pub(super) fn read_key(&self, node: &LocalNode, rng: &mut Rng) {
        let number = lock(&self.0).grants.len().saturating_sub(rng.below(8) as usize);
        let user = if rng.below(4) == 0 { STRANGER } else { GRANTEE };
        let (grants, client) = (self.clone(), node.on_behalf_of(principal(user)));
        let in_force = self.in_force_at(node.me());
        node.spawn("read of a user", async move {
            let read = RangeRequest::of(key_of(number));
            let is_admitted = match client.query(Query::Range(read), false).await {
                Ok(_) => true,
                Err(Error::Store(StoreError::PermissionDenied)) => false,
                Err(_) => return,
            };
            let question = (user, Access::Read, number);
            lock(&grants.0).check("etcd", client.me(), in_force, question, is_admitted);
        });
    }

    /// The last acknowledgement that binds a machine now.
    pub(crate) fn in_force_at(&self, machine: NodeId) -> u64 {
        lock(&self.0).in_force.get(&machine).copied().unwrap_or(0)
    }

    /// Checks a copy of the users that has its lease.
    pub(super) fn check_kafka(&self, machine: NodeId, table: &AuthTable) {
        let state = (self.in_force_at(machine), table.version());
        if lock(&self.0).checked.insert(machine, state) != Some(state) {
            self.check_all("Kafka", machine, state.0, &|user, access, name| {
                let acls =
                    ClientAcls::new(table.acls(), user, None).with_roles(table, &principal(user));
                let operation =
                    if access == Access::Read { Operation::Read } else { Operation::Write };
                !table.is_enabled() || acls.operations(ResourceType::Topic, name).has(operation)
            });
        }
    }

    /// Checks an agent's users after a linearizable read, which began when `in_force` bound the machine.
    pub(crate) fn check_registry(&self, machine: NodeId, in_force: u64, table: &Arc<AuthTable>) {
        self.check_all("the registry", machine, in_force, &|user, access, name| {
            let rights = Rights::of_user(table.clone(), &principal(user), DEFAULT_DATACENTER);
            rights.may(access, Resource::Service, name)
        });
    }

    pub(super) fn take_violation(&self) -> Option<String> {
        lock(&self.0).violation.take()
    }

    pub(super) fn tally(&self) -> Vec<(&'static str, u64)> {
        let ledger = lock(&self.0);
        let revoked = |is_of_role| {
            let all = ledger.grants.iter().enumerate();
            all.filter(|(number, it)| it.revoked.is_some() && is_by_role(*number) == is_of_role)
                .count()
        };
        vec![
            ("grants: given to a user and revoked", revoked(false) as u64),
            ("grants: given to a role and revoked", revoked(true) as u64),
            ("grants: answers that had to admit", ledger.admitted),
            ("grants: answers that had to refuse after a revocation", ledger.refused),
        ]
    }

    /// Asks an API about each grant, and about the next one.
    fn check_all(
        &self,
        api: &str,
        machine: NodeId,
        in_force: u64,
        admits: &dyn Fn(&str, Access, &str) -> bool,
    ) {
        let mut ledger = lock(&self.0);
        for number in 0..=ledger.grants.len() {
            let name = name_of(number);
            for (user, access) in
                [(GRANTEE, Access::Read), (GRANTEE, Access::Write), (STRANGER, Access::Read)]
            {
                ledger.check(
                    api,
                    machine,
                    in_force,
                    (user, access, number),
                    admits(user, access, &name),
                );
            }
        }
    }

    /// Adds the users and the role, and enables authentication. Each step may be repeated at any time.
    async fn set_up(self, node: LocalNode, barrier: UsersBarrier) -> Option<()> {
        let add = |name: &str| AuthCommand::AddUser { name: name.into(), password: None };
        let assign = |user: &str, role: &str| AuthCommand::GrantRole {
            user: user.into(),
            role: role.into(),
        };
        let steps = [
            add(ROOT),
            add(GRANTEE),
            add(STRANGER),
            AuthCommand::AddRole(ROLE.into()),
            assign(ROOT, ROOT),
            assign(GRANTEE, ROLE),
            AuthCommand::Enable(TokenKey("signed".into())),
        ];
        for step in steps {
            match node.command(Command::Auth(step)).await {
                Ok(_) | Err(Error::Store(StoreError::UserExists | StoreError::RoleExists)) => {}
                Err(_) => return None,
            }
        }
        barrier.pass().await.ok()?;
        self.acknowledge(&node).await.map(drop)
    }

    async fn change(
        self,
        node: LocalNode,
        barrier: UsersBarrier,
        number: usize,
        revokes: bool,
    ) -> Option<()> {
        node.status().await.ok().filter(|status| status.level >= roles::LEVEL)?;
        let user = (!is_by_role(number)).then_some(GRANTEE);
        let is_missing = |error: &Error| *error == MISSING;
        let change = UsersChange { node: &node, barrier: Some(&barrier), user, is_missing };
        let outcome = change.run(&|table| Box::pin(ready(plan(&table, number, revokes)))).await;
        if !outcome.map_or_else(|error| is_missing(&error), |notes| notes.is_some()) {
            return None;
        }
        let acknowledgement = Some(self.acknowledge(&node).await?);
        let grant = &mut lock(&self.0).grants[number];
        *if revokes { &mut grant.revoked } else { &mut grant.given } = acknowledgement;
        Some(())
    }

    /// Numbers an acknowledgement, and binds the members by it.
    async fn acknowledge(&self, node: &LocalNode) -> Option<u64> {
        let members = node.members(false).await.ok()?.members;
        let mut ledger = lock(&self.0);
        ledger.acknowledged += 1;
        let number = ledger.acknowledged;
        for member in members {
            ledger.in_force.insert(member.node, number);
        }
        Some(number)
    }
}

impl GrantLedger {
    /// Checks one answer of a machine that the acknowledgements up to `in_force` bind.
    fn check(
        &mut self,
        api: &str,
        machine: NodeId,
        in_force: u64,
        (user, access, number): (&str, Access, usize),
        is_admitted: bool,
    ) {
        let binds = |acknowledgement: Option<u64>| acknowledgement.is_some_and(|it| it <= in_force);
        let (is_due, why) = match self.grants.get(number) {
            _ if in_force == 0 => return,
            Some(grant) if (user, access) == (GRANTEE, Access::Read) => {
                if binds(grant.revoked) {
                    self.refused += 1;
                    (false, "admits after the revocation")
                } else if binds(grant.given) && !grant.is_revoking {
                    self.admitted += 1;
                    (true, "refuses after the grant")
                } else {
                    return;
                }
            }
            _ => (false, "admits without a grant"),
        };
        if is_admitted != is_due {
            let name = name_of(number);
            self.violation =
                Some(format!("{api} on {machine} {why}: {access:?} of {name} by {user}"));
        }
    }
}

/// The records of a user or a role after a grant or a revocation. This stands for the APIs' languages of grants.
fn plan(
    table: &AuthTable,
    number: usize,
    revokes: bool,
) -> Result<(UsersEdit, Vec<String>), Error> {
    let key = KeyGrant::new(&Permission { range: key_of(number), access: Access::Read });
    let rule = Rule::new(Resource::Service, &name_of(number), false, Disposition::Read);
    let acl = |principal| Acl {
        resource_type: ResourceType::Topic.into(),
        pattern: Pattern::Literal.into(),
        name: name_of(number),
        principal,
        host: acl::WILDCARD.into(),
        operation: Operation::Read.into(),
        effect: Effect::Allow.into(),
    };
    let edit_keys_and_rules = |keys: &mut Vec<KeyGrant>, rules: &mut Vec<Rule>| {
        if revokes && !keys.contains(&key) {
            return Err(MISSING);
        }
        keys.retain(|it| *it != key);
        keys.extend((!revokes).then(|| key.clone()));
        set(rules, rule.clone(), revokes);
        Ok(())
    };
    let edit = if is_by_role(number) {
        let mut role = table.role(ROLE).ok_or(StoreError::RoleNotFound)?.definition(ROLE);
        edit_keys_and_rules(&mut role.keys, &mut role.grants.rules)?;
        set(&mut role.grants.acls, acl(format!("{ROLE_PREFIX}{ROLE}")), revokes);
        UsersEdit::Batch(vec![AuthCommand::SetRole(Box::new(role))])
    } else {
        let mut grants = table.grants(GRANTEE).cloned().unwrap_or_default();
        edit_keys_and_rules(&mut grants.keys, &mut grants.rules)?;
        let mut change =
            UserChange { user: GRANTEE.into(), grants: Some(grants), ..UserChange::default() };
        let acls = if revokes { &mut change.deleted_acls } else { &mut change.created_acls };
        acls.push(acl(format!("{}{GRANTEE}", acl::USER_PREFIX)));
        UsersEdit::User(Box::new(change))
    };
    Ok((edit, Vec::new()))
}

/// Adds a record to a sorted list, or removes it.
fn set<T: Ord>(records: &mut Vec<T>, record: T, removes: bool) {
    match records.binary_search(&record) {
        Ok(at) if removes => drop(records.remove(at)),
        Err(at) if !removes => records.insert(at, record),
        _ => {}
    }
}

fn is_by_role(number: usize) -> bool {
    number % 2 == 1
}

fn name_of(number: usize) -> String {
    format!("granted-{number}")
}

fn key_of(number: usize) -> KeyRange {
    KeyRange::only(&name_of(number).into())
}

fn principal(user: &str) -> Principal {
    Principal::new(user.into(), None)
}
