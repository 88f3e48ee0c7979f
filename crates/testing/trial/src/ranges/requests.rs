//! What the clients ask: random requests over few keys, so that they often affect each other, and transfers between accounts.

use bytes::Bytes;
use quorate_core::SortedMap;
use quorate_duties::root_calls::{Execute, ReadStore};
use quorate_duties::store_requests::StoreRequest;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{
    Command, CompactRequest, Compare, CompareTarget, DeleteRangeRequest, KeyRange, KeyValue,
    LeaseGrantRequest, LeaseId, Operation, PutRequest, Query, RangeEnd, RangeRequest, Relation,
    Response, Revision, SortOrder, SortTarget, TxnRequest,
};
use quorate_kv::store::Store;
use quorate_kv::validate::is_read_only;
use quorate_node::service::RequestBody;
use quorate_sim::Rng;

const KEYS: [&str; 7] = ["a", "b", "c", "d", "e", "f", "g"];
/// They lie before all other keys, so that no other request writes them.
const ACCOUNTS: [&str; 4] = ["A", "B", "C", "D"];
/// What all accounts hold together.
pub(super) const TOTAL: u64 = 400;

/// A key before which to split.
pub(super) fn any_bound(rng: &mut Rng) -> Bytes {
    let keys: Vec<&str> = ACCOUNTS.into_iter().chain(KEYS).collect();
    Bytes::from(*rng.pick(&keys))
}

pub(super) fn accounts() -> KeyRange {
    KeyRange { start: "A".into(), end: RangeEnd::Before("E".into()) }
}

pub(super) fn balance(account: &KeyValue) -> u64 {
    String::from_utf8_lossy(&account.value).parse().expect("an account holds a number")
}

fn all() -> RangeRequest {
    RangeRequest::of(KeyRange { start: "\0".into(), end: RangeEnd::Unbounded })
}

pub(super) fn read_all() -> RequestBody {
    ReadStore { query: Query::Range(all()), serializable: false }.into()
}

/// The keys of a store now.
pub(super) fn contents(store: &Store) -> Result<Vec<KeyValue>, StoreError> {
    let (_, range) =
        RangeRequest::typed((0, store.query(&all().untyped())?)).expect("a read gives a range");
    Ok(range.kvs)
}

pub(super) fn put(key: Bytes, value: Bytes) -> PutRequest {
    PutRequest {
        key,
        value,
        lease: LeaseId(0),
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    }
}

/// What the clients remember.
#[derive(Default)]
pub(super) struct Requests {
    written: u64,
    /// The leases that were asked for.
    leases: i64,
    /// The clients that have asked for the accounts, and what they were told.
    balances: SortedMap<u64, Option<Vec<KeyValue>>>,
}

impl Requests {
    /// A client has its answer, or an error.
    pub(super) fn learn(&mut self, client: u64, response: Option<&Response>) {
        if let Some(balances) = self.balances.get_mut(&client) {
            *balances = if let Some(Response::Range(range)) = response {
                Some(range.kvs.clone())
            } else {
                None
            };
        }
    }

    /// A client's next request. It compacts no change that a watcher lacks.
    pub(super) fn draw(
        &mut self,
        client: u64,
        (newest, watched): (Revision, Revision),
        rng: &mut Rng,
    ) -> RequestBody {
        if let Some(Some(accounts)) = self.balances.remove(&client) {
            return Execute(Command::Txn(transfer(&accounts, rng))).into();
        }
        let query = |query, serializable| ReadStore { query, serializable }.into();
        Execute(match rng.below(100) {
            0..15 => {
                self.balances.insert(client, None);
                return query(Query::Range(RangeRequest::of(accounts())), false);
            }
            15..30 => return query(Query::Range(any_read(newest, rng)), rng.below(5) == 0),
            30..50 => Command::Put(self.any_put(rng)),
            50..57 => Command::DeleteRange(any_deletion(rng)),
            57..85 => match self.any_txn(newest, 2, rng) {
                txn if is_read_only(&txn) => return query(Query::Txn(txn), false),
                txn => Command::Txn(txn),
            },
            85..92 => {
                self.leases += 1;
                let ttl_seconds = *rng.pick(&[0, 1000, 1000]);
                Command::LeaseGrant(LeaseGrantRequest { id: LeaseId(self.leases), ttl_seconds })
            }
            92..98 => Command::LeaseRevoke(self.any_lease(rng)),
            _ => Command::Compact(CompactRequest { revision: watched, physical: false }),
        })
        .into()
    }

    /// One of the last.
    fn any_lease(&self, rng: &mut Rng) -> LeaseId {
        LeaseId((self.leases - *rng.pick(&[0, 0, 0, 1])).max(1))
    }

    fn any_put(&mut self, rng: &mut Rng) -> PutRequest {
        self.written += 1;
        let plain = put(any_key(rng), self.written.to_string().into());
        let plain = PutRequest { prev_kv: rng.below(3) == 0, ..plain };
        match rng.below(20) {
            0 => PutRequest { ignore_value: true, value: Bytes::new(), ..plain },
            1 => PutRequest { ignore_lease: true, ..plain },
            2..8 => PutRequest { lease: self.any_lease(rng), ..plain },
            _ => plain,
        }
    }

    fn any_txn(&mut self, newest: Revision, depth: u32, rng: &mut Rng) -> TxnRequest {
        let compare = (0..rng.below(3)).map(|_| any_compare(newest, rng)).collect();
        let mut block = |most| {
            let operation = |_| match rng.below(10) {
                0..3 => Operation::Range(any_read(newest, rng)),
                3..5 => Operation::DeleteRange(any_deletion(rng)),
                5 if depth > 1 => Operation::Txn(self.any_txn(newest, depth - 1, rng)),
                _ => Operation::Put(self.any_put(rng)),
            };
            (0..most).map(operation).collect()
        };
        TxnRequest { compare, success: block(1 + newest.0 % 4), failure: block(newest.0 % 3) }
    }
}

/// Opens the accounts, or moves money between two of them unless either has changed.
fn transfer(accounts: &[KeyValue], rng: &mut Rng) -> TxnRequest {
    let is_at = |key: &Bytes, revision| Compare {
        range: KeyRange::only(key),
        relation: Relation::Equal,
        target: CompareTarget::ModRevision(revision),
    };
    let set = |key: &Bytes, money: u64| Operation::Put(put(key.clone(), money.to_string().into()));
    if accounts.len() < 2 {
        let keys = ACCOUNTS.map(Bytes::from);
        let success = keys.iter().map(|key| set(key, TOTAL / keys.len() as u64)).collect();
        return TxnRequest {
            compare: vec![is_at(&keys[0], Revision(0))],
            success,
            failure: Vec::new(),
        };
    }
    let first = rng.below(accounts.len() as u64) as usize;
    let second = (first + 1 + rng.below(accounts.len() as u64 - 1) as usize) % accounts.len();
    let (from, to) = (&accounts[first], &accounts[second]);
    let money = rng.below(balance(from) + 1);
    TxnRequest {
        compare: vec![is_at(&from.key, from.mod_revision), is_at(&to.key, to.mod_revision)],
        success: vec![set(&from.key, balance(from) - money), set(&to.key, balance(to) + money)],
        failure: Vec::new(),
    }
}

fn any_key(rng: &mut Rng) -> Bytes {
    Bytes::from(*rng.pick(&KEYS))
}

fn any_range(rng: &mut Rng) -> KeyRange {
    let end = match rng.below(6) {
        0..3 => RangeEnd::Single,
        3..5 => RangeEnd::Before(any_key(rng)),
        _ => RangeEnd::Unbounded,
    };
    KeyRange { start: any_key(rng), end }
}

/// One near the newest.
fn any_revision(newest: Revision, rng: &mut Rng) -> Revision {
    Revision((newest.0 + 2 - rng.below(10) as i64).max(1))
}

fn any_deletion(rng: &mut Rng) -> DeleteRangeRequest {
    DeleteRangeRequest { range: any_range(rng), prev_kv: rng.below(2) == 0 }
}

fn any_read(newest: Revision, rng: &mut Rng) -> RangeRequest {
    use SortTarget::{CreateRevision, Key, ModRevision, Value, Version};
    let sort = (
        *rng.pick(&[Key, Version, CreateRevision, ModRevision, Value]),
        *rng.pick(&[SortOrder::Ascending, SortOrder::Descending]),
    );
    let mut seldom = |one_in| (rng.below(one_in) == 0).then(|| any_revision(newest, rng));
    RangeRequest {
        revision: seldom(6),
        min_mod_revision: seldom(8).unwrap_or_default(),
        max_mod_revision: seldom(8).unwrap_or_default(),
        min_create_revision: seldom(8).unwrap_or_default(),
        max_create_revision: seldom(8).unwrap_or_default(),
        limit: rng.below(4) as usize,
        sort: (rng.below(3) == 0).then_some(sort),
        keys_only: rng.below(4) == 0,
        count_only: rng.below(8) == 0,
        ..RangeRequest::of(any_range(rng))
    }
}

fn any_compare(newest: Revision, rng: &mut Rng) -> Compare {
    let target = match rng.below(5) {
        0 => CompareTarget::Version(rng.below(3) as i64),
        1 => CompareTarget::CreateRevision(any_revision(newest, rng)),
        2 => CompareTarget::ModRevision(any_revision(newest, rng)),
        3 => CompareTarget::Value(rng.below(10).to_string().into()),
        _ => CompareTarget::Lease(LeaseId(0)),
    };
    let relations = [Relation::Equal, Relation::Greater, Relation::Less, Relation::NotEqual];
    Compare { range: any_range(rng), relation: *rng.pick(&relations), target }
}
