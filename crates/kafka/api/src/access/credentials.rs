//! What `kafka-configs` asks about users: their SCRAM credentials.
//!
//! The client salts a password, so only the comparison with that of a JAAS user takes milliseconds.

use quorate_access::scram::{Mechanism, ScramKeys};
use quorate_access::users::VerifiedLogin;
use quorate_core::{SortedMap, SortedSet, StableSort};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult, CredentialInfo, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse, DescribeUserScramCredentialsResult,
    ScramCredentialUpsertion,
};
use quorate_kv::auth::acl::{AccessChange, VerifierChange};
use quorate_kv::store::AuthTable;
use tokio::time::Instant;

use super::{Operation, Resource, TIMEOUT_MS};
use crate::context::{Context, deadline};
use crate::errors::{Refused, code_of};
use crate::listener::ListenerRules;
use crate::topics::{attempt, repeated};

const OF_JAAS: &str = "the password of this user is in the JAAS settings or KAFKA_CLIENT_PASSWORDS; change it there, and restart the nodes";
const NO_VERIFIER: &str = "the user has no SCRAM credential; `quorate user passwd` gives it one";

/// What a request has for one user.
#[derive(Default)]
struct Wanted<'a> {
    deleted: Vec<i8>,
    set: Vec<&'a ScramCredentialUpsertion>,
}

pub(crate) async fn describe(
    cx: &Context,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let table = match cx.check(Operation::Describe, Resource::Cluster) {
        Ok(()) => cx.newest_users().await,
        Err(code) => Err(code.into()),
    };
    let (error_code, error_message) = cx.report(table.as_ref().err().cloned());
    let named = request.users.iter().flatten().map(|user| &user.name);
    let (repeated, mut names) = (repeated(named.clone()), SortedSet::from_iter(named));
    if let (true, Ok(table)) = (names.is_empty(), &table) {
        names.extend(table.user_names().filter(|name| credentials(table, name).is_ok()));
    }
    let results = names.into_iter().map(|name| {
        let found = match &table {
            Err(refused) => Err(refused.clone()),
            Ok(_) if repeated.contains(name) => Err(twice()),
            Ok(table) => credentials(table, name),
        };
        let (error_code, error_message) = cx.report(found.as_ref().err().cloned());
        let (user, credential_infos) = (name.clone(), found.unwrap_or_default());
        DescribeUserScramCredentialsResult { user, error_code, error_message, credential_infos }
    });
    let results = results.collect();
    DescribeUserScramCredentialsResponse { error_code, error_message, results, throttle_time_ms: 0 }
}

fn credentials(table: &AuthTable, user: &str) -> Result<Vec<CredentialInfo>, Refused> {
    let verifiers = match table.verifiers(user) {
        None => return Err(Refused::new(ErrorCode::RESOURCE_NOT_FOUND, "there is no such user")),
        Some([]) => return Err(Refused::new(ErrorCode::RESOURCE_NOT_FOUND, NO_VERIFIER)),
        Some(verifiers) => verifiers.iter(),
    };
    Ok(Vec::from_iter(verifiers.map(|verifier| CredentialInfo {
        mechanism: verifier.mechanism as i8,
        iterations: verifier.iterations as i32,
    })))
}

/// The changes of each user happen together, or not at all.
pub(crate) async fn alter(
    cx: &Context,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let mut users = SortedMap::<&String, Wanted<'_>>::new();
    for deletion in &request.deletions {
        users.entry(&deletion.name).or_default().deleted.push(deletion.mechanism);
    }
    for upsertion in &request.upsertions {
        users.entry(&upsertion.name).or_default().set.push(upsertion);
    }
    let (permission, deadline) =
        (cx.check(Operation::Alter, Resource::Cluster), deadline(TIMEOUT_MS));
    let mut outcomes = Vec::new();
    for (name, wanted) in users {
        let entry = cx.audit("AlterUserScramCredentials", name);
        let outcome = match permission.map_err(Refused::from).and_then(|()| wanted.change(name)) {
            Ok(change) => alter_one(cx, change, deadline).await,
            Err(refused) => Err(refused),
        };
        entry.finish(code_of(&outcome));
        outcomes.push((name.clone(), outcome));
    }
    let everywhere = if permission.is_ok() { cx.await_all_nodes().await } else { Ok(()) };
    let results = outcomes.into_iter().map(|(user, outcome)| {
        let (error_code, error_message) = cx.report(outcome.and(everywhere.clone()).err());
        AlterUserScramCredentialsResult { user, error_code, error_message }
    });
    AlterUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
}

async fn alter_one(cx: &Context, change: VerifierChange, deadline: Instant) -> Result<(), Refused> {
    if is_overruled_by_jaas(cx, &change) {
        // The answer tells that this is not the JAAS user's password, so it counts as a guess.
        let guess = change.set.first().map_or(&[][..], |it| &it.stored_key[..]);
        cx.session.admission.delay_refusal(change.user.as_bytes(), guess).await;
        return Err(Refused::new(ErrorCode::UNACCEPTABLE_CREDENTIAL, OF_JAAS));
    }
    let node = cx.node_of_user();
    let own = cx.session.admission.login().clone().filter(|login| login.user == change.user);
    let own = own.filter(|_| cx.session.admission.identity().is_none());
    // The change ends its user's logins. This connection keeps its own, or it would get no reply. Root checks the old login.
    if let Some(own) = &own {
        cx.session.set_login(VerifiedLogin { revision: u64::MAX, ..own.clone() });
    }
    let change = cx.change_users(&node, AccessChange::Verifiers(change));
    let outcome = attempt(cx, None, deadline, change).await;
    if let Some(own) = own {
        let revision = outcome.as_ref().map_or(own.revision, |revision| *revision);
        cx.session.set_login(VerifiedLogin { revision, ..own });
    }
    outcome.map(|_| ())
}

/// Whether a part of the change would hold on no SASL listener, because they all have a JAAS user of that name.
fn is_overruled_by_jaas(cx: &Context, change: &VerifierChange) -> bool {
    let deleted = change.deleted.iter().map(|number| (*number, None));
    let mut parts = deleted.chain(change.set.iter().map(|it| (it.mechanism, Some(it))));
    parts.any(|(number, verifier)| {
        let name = Mechanism::try_from(number).map_or("", Mechanism::name);
        let mut listeners =
            cx.session.service.config.sasl_listeners.iter().filter(|it| it.allows(name)).peekable();
        listeners.peek().is_some()
            && listeners.all(|ListenerRules { users, .. }| {
                users.has(&change.user)
                    && !verifier.is_some_and(|it| users.share_password(&change.user, it))
            })
    })
}

impl Wanted<'_> {
    fn change(&self, user: &str) -> Result<VerifierChange, Refused> {
        let unacceptable = |why| Err(Refused::new(ErrorCode::UNACCEPTABLE_CREDENTIAL, why));
        let numbers = self.deleted.iter().copied().chain(self.set.iter().map(|it| it.mechanism));
        if user.is_empty() {
            return unacceptable("a user's name is not empty");
        } else if !repeated(numbers).is_empty() {
            return Err(twice());
        }
        let mut change = VerifierChange { user: user.into(), ..Default::default() };
        for number in &self.deleted {
            change.deleted.push(mechanism(*number)?.into());
        }
        for given in &self.set {
            let mechanism = mechanism(given.mechanism)?;
            let keys = ScramKeys::of_salted_password(mechanism, &given.salted_password);
            let verifier = keys.verifier(&given.salt, given.iterations.max(0) as u32);
            if !verifier.is_valid() || given.salted_password.len() != mechanism.key_bytes() {
                return unacceptable(
                    "a credential has 4,096 to 16,384 iterations, a salt of 1 to 256 bytes, and a whole salted password",
                );
            }
            change.set.push(verifier);
        }
        change.set.stable_sort_by_key(|verifier| verifier.mechanism);
        Ok(change)
    }
}

fn mechanism(number: i8) -> Result<Mechanism, Refused> {
    Mechanism::try_from(i32::from(number)).map_err(|_| ErrorCode::UNSUPPORTED_SASL_MECHANISM.into())
}

fn twice() -> Refused {
    Refused::new(ErrorCode::DUPLICATE_RESOURCE, "the request names it twice")
}
