//! Declares, changes and lists the prefixes of eventual keys. The keys themselves are read and written like any others.

use bytes::Bytes;
use quorate_resp_client::Resp3Value as Value;

use super::command::Cmd;
use super::replies::{Fields, bytes, list, number, ok, parsed};
use super::request::Request;
use super::{RedisClient, ServiceError};
use crate::client::{BoxFuture, Client, Repeat};
use crate::error::ClientError;
use crate::proto::shards::GiveUpMemberRequest;

/// How the keys of a prefix are replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorums {
    /// How many nodes keep a key.
    pub n: u32,
    /// How many nodes a read waits for.
    pub r: u32,
    /// How many disks a write waits for.
    pub w: u32,
}

/// A prefix that is eventual, or being declared.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Prefix {
    /// What its keys begin with.
    pub prefix: Bytes,
    /// How they are replicated.
    pub quorums: Quorums,
    /// `active`; or `pending`, `closed` or `withdrawn` while a change is in flight.
    pub state: String,
    /// Whether its keys may expire.
    pub allows_expiry: bool,
}

impl RedisClient {
    /// Declares a prefix without keys eventual. A repeat with the same numbers succeeds too.
    ///
    /// The cluster looks at the names of all its keys first, so a large one needs a long timeout.
    ///
    /// # Errors
    /// If the prefix has keys or overlaps another, if the numbers are invalid, or if the cluster has no majority.
    pub async fn declare_eventual(
        &self,
        prefix: &[u8],
        quorums: Quorums,
    ) -> Result<(), ServiceError> {
        self.change_prefix(declaration(prefix, quorums)).await
    }

    /// As [`RedisClient::declare_eventual`], for keys that may expire.
    ///
    /// # Errors
    /// As there, and if the cluster is below feature level 19.
    pub async fn declare_eventual_with_expiry(
        &self,
        prefix: &[u8],
        quorums: Quorums,
    ) -> Result<(), ServiceError> {
        let mut command = declaration(prefix, quorums);
        command.arg("EXPIRY");
        self.change_prefix(command).await
    }

    /// Lets the keys of an eventual prefix expire.
    ///
    /// # Errors
    /// If the prefix is not declared, or the cluster has no majority or is below feature level 19.
    pub async fn allow_eventual_expiry(&self, prefix: &[u8]) -> Result<(), ServiceError> {
        let mut command = Cmd::new("EVENTUAL.ALTER");
        command.arg(prefix).arg("EXPIRY");
        self.change_prefix(command).await
    }

    /// Makes an eventual prefix without keys linearizable again. A repeat succeeds too.
    ///
    /// # Errors
    /// If the prefix has keys, a member is down, or the cluster is below feature level 19.
    pub async fn undeclare_eventual(&self, prefix: &[u8]) -> Result<(), ServiceError> {
        let mut command = Cmd::new("EVENTUAL.UNDECLARE");
        command.arg(prefix);
        self.change_prefix(command).await
    }

    async fn change_prefix(&self, command: Cmd) -> Result<(), ServiceError> {
        self.ask(&[], Request::Shared(command), Repeat::Idempotent, ok).await
    }

    /// The prefixes that one node knows. That needs no majority.
    ///
    /// # Errors
    /// If no node answers, or the user may not ask.
    pub async fn eventual_prefixes(&self) -> Result<Vec<Prefix>, ServiceError> {
        let request = Request::Shared(Cmd::new("EVENTUAL.LIST"));
        self.ask(&[], request, Repeat::Harmless, |reply| list(reply, prefix)).await
    }
}

impl Client {
    /// Removes a member, also if it is down and may have the last copy of eventual keys.
    pub fn give_up_member(&self, id: u64) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(
            async move { self.admin_give_up_member(GiveUpMemberRequest { id }).await.map(|_| ()) },
        )
    }
}

fn declaration(prefix: &[u8], Quorums { n, r, w }: Quorums) -> Cmd {
    let mut command = Cmd::new("EVENTUAL.DECLARE");
    command.arg(prefix).arg("N").arg(n).arg("R").arg(r).arg("W").arg(w);
    command
}

fn prefix(reply: Value) -> Option<Prefix> {
    let mut fields = Fields::of(reply)?;
    let mut count = |name| u32::try_from(number(fields.take(name))?).ok();
    let quorums = Quorums { n: count("n")?, r: count("r")?, w: count("w")? };
    let allows_expiry = count("expiry") == Some(1);
    Some(Prefix {
        allows_expiry,
        prefix: bytes(fields.take("prefix"))?,
        quorums,
        state: parsed(fields.take("state"))?,
    })
}
