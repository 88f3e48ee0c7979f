//! The clients that are connected, for `CLIENT LIST` and `INFO`.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use crate::inbox::Inbox;
use crate::mutex::lock;
use crate::resp::value::Resp;
use quorate_redis::database::Database;

/// A connected client.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) id: u64,
    address: SocketAddr,
    /// Where it has reached this node, unless that is a Unix socket.
    pub(crate) local_ip: Option<IpAddr>,
    connected: Instant,
    about: Mutex<About>,
    pub(crate) inbox: Inbox,
}

/// What a client has said of itself.
#[derive(Clone, Debug)]
pub(crate) struct About {
    pub(crate) name: String,
    pub(crate) user: String,
    pub(crate) library: String,
    pub(crate) library_version: String,
    pub(crate) resp: Resp,
    pub(crate) database: Database,
    pub(crate) last_command: &'static str,
    pub(crate) last_seen: Instant,
    /// Whether it waits in a command like `BLPOP`.
    pub(crate) is_blocked: bool,
}

/// All connected clients by their numbers, which rise.
#[derive(Debug, Default)]
pub(crate) struct Clients {
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    last: u64,
    clients: BTreeMap<u64, Arc<Client>>,
}

impl Clients {
    pub(crate) fn add(&self, address: SocketAddr, local_ip: Option<IpAddr>) -> Arc<Client> {
        let mut table = lock(&self.table);
        table.last += 1;
        let now = Instant::now();
        let about = About {
            name: String::new(),
            user: "default".into(),
            library: String::new(),
            library_version: String::new(),
            resp: Resp::V2,
            database: Database::FIRST,
            last_command: "NULL",
            last_seen: now,
            is_blocked: false,
        };
        let (about, inbox) = (Mutex::new(about), Inbox::default());
        let client =
            Arc::new(Client { id: table.last, address, local_ip, connected: now, about, inbox });
        table.clients.insert(client.id, client.clone());
        client
    }

    pub(crate) fn remove(&self, id: u64) {
        lock(&self.table).clients.remove(&id);
    }

    pub(crate) fn get(&self, id: u64) -> Option<Arc<Client>> {
        lock(&self.table).clients.get(&id).cloned()
    }

    pub(crate) fn count(&self) -> usize {
        lock(&self.table).clients.len()
    }

    /// How many clients have connected since the node started.
    pub(crate) fn total(&self) -> u64 {
        lock(&self.table).last
    }

    /// How many clients wait in a command like `BLPOP`.
    pub(crate) fn blocked(&self) -> usize {
        let clients: Vec<_> = lock(&self.table).clients.values().cloned().collect();
        clients.iter().filter(|client| client.about().is_blocked).count()
    }

    /// A line for each client, or for those of some numbers.
    pub(crate) fn list(&self, ids: Option<&[u64]>) -> String {
        let clients: Vec<_> = lock(&self.table).clients.values().cloned().collect();
        let listed = clients.iter().filter(|it| ids.is_none_or(|ids| ids.contains(&it.id)));
        listed.map(|client| client.line()).collect()
    }
}

impl Client {
    pub(crate) fn about(&self) -> MutexGuard<'_, About> {
        lock(&self.about)
    }

    pub(crate) fn line(&self) -> String {
        let about = self.about().clone();
        let mut line = String::new();
        // Writing to a string does not fail.
        let _ = writeln!(
            line,
            "id={} addr={} name={} age={} idle={} db={} resp={} cmd={} user={} lib-name={} lib-ver={}",
            self.id,
            self.address,
            about.name,
            self.connected.elapsed().as_secs(),
            about.last_seen.elapsed().as_secs(),
            about.database,
            if about.resp == Resp::V2 { 2 } else { 3 },
            about.last_command,
            escaped(&about.user),
            about.library,
            about.library_version,
        );
        line
    }
}

/// A user's name as one field of a line. The other fields need no escapes: they are checked when they are set.
fn escaped(name: &str) -> String {
    let escape = |character: char| match character {
        ' ' => r"\x20".to_owned(),
        '"' | '\'' => character.to_string(),
        _ => character.escape_debug().to_string(),
    };
    name.chars().map(escape).collect()
}
