//! `CLIENT`, but for tracking: a connection's own settings, and what it does to the other connections of its node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_frontend::clock::now;
use tokio::time::{Instant, sleep};

use super::blocked::NEVER;
use super::state::{Replies, Session};
use crate::clients::Client;
use crate::clients::filter::Filter;
use crate::commands::table::wrong_subcommand;
use crate::monitoring::pause::Pause;
use crate::parse::words::{Parsed, SYNTAX, integer, quoted};
use crate::resp::value::{ErrorText, Value};

/// For how long `CLIENT PAUSE` waits for writes in flight, and how often it looks.
const WRITES_END_WITHIN: Duration = Duration::from_secs(5);
const CHECK_EVERY: Duration = Duration::from_millis(1);

impl Session {
    pub(super) async fn respond_on_clients(&mut self, request: &[Bytes]) -> Parsed<Value> {
        let client = self.client.clone();
        self.publish_modes();
        match (request[1].to_ascii_lowercase().as_slice(), &request[2..]) {
            (b"id", []) => return Ok(Value::Integer(client.id as i64)),
            (b"info", []) => return Ok(Value::Text(client.line())),
            (b"getname", []) => {
                let name = client.about().name.clone();
                return Ok(if name.is_empty() { Value::Null } else { Value::bulk(name) });
            }
            (b"list", filters) => {
                let clients = self.select(&self.filter(filters)?, false);
                return Ok(Value::Text(clients.iter().map(|client| client.line()).collect()));
            }
            (b"kill", [address]) => {
                if self.kill(&Filter::of_address(address.clone())) == 0 {
                    return Err("ERR No such client".into());
                }
            }
            (b"kill", filters @ [_, ..]) => {
                return Ok(Value::Integer(self.kill(&self.filter(filters)?) as i64));
            }
            (b"unblock", [id, how @ ..]) if how.len() < 2 => {
                return self.unblock_other(id, how.first()).await;
            }
            (b"pause", [timeout, mode @ ..]) if mode.len() < 2 => {
                self.pause_clients(timeout, mode.first()).await?;
            }
            (b"unpause", []) => self.service.monitoring.pauses.end(),
            (b"setname", [name]) => client.about().name = is_name(name)?,
            (b"setinfo", [what, text]) => set_info(&client, what, text)?,
            (b"capa", capabilities @ [_, ..]) => {
                let redirects = capabilities.iter().any(|it| it.eq_ignore_ascii_case(b"redirect"));
                client.about().takes_redirects |= redirects;
            }
            (b"no-evict", [how]) => self.observer.no_evict = is_on(how)?,
            (b"no-touch", [how]) => self.access.set_no_touch(is_on(how)?),
            (b"reply", [which]) => {
                self.replies = match which.to_ascii_lowercase().as_slice() {
                    b"on" => Replies::All,
                    b"off" => Replies::None,
                    b"skip" if self.replies == Replies::None => Replies::None,
                    b"skip" => Replies::NotNext,
                    _ => return Err(SYNTAX),
                };
            }
            (b"import-source", _) => {
                return Err("ERR CLIENT IMPORT-SOURCE is refused: use quorate redis follow".into());
            }
            _ => return Err(wrong_subcommand(request)),
        }
        Ok(Value::OK)
    }

    fn filter(&self, words: &[Bytes]) -> Parsed<Filter> {
        Filter::parse(words, |name| {
            str::from_utf8(name).is_ok_and(|name| self.service.has_user(name))
        })
    }

    /// The clients that a filter selects. `skips_me` holds unless the filter says otherwise.
    fn select(&self, filter: &Filter, skips_me: bool) -> Vec<Arc<Client>> {
        let skipped = filter.skips_me.unwrap_or(skips_me).then_some(self.client.id);
        let mut clients = self.service.clients.all();
        clients.retain(|client| Some(client.id) != skipped && filter.matches(client));
        clients
    }

    /// Returns how many clients it has killed.
    fn kill(&mut self, filter: &Filter) -> usize {
        let clients = self.select(filter, true);
        clients.iter().for_each(|client| client.kill());
        self.is_over |= self.client.is_killed();
        clients.len()
    }

    async fn unblock_other(&self, id: &[u8], how: Option<&Bytes>) -> Parsed<Value> {
        let with_error = match how.map(|how| how.to_ascii_lowercase()).as_deref() {
            None | Some(b"timeout") => false,
            Some(b"error") => true,
            _ => return Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".into()),
        };
        Ok(Value::Integer(match self.service.clients.get(integer(id)? as u64) {
            Some(client) => client.unblock(with_error).await.into(),
            None => 0,
        }))
    }

    /// Begins a pause, and waits for the writes that began before it.
    async fn pause_clients(&self, timeout: &[u8], mode: Option<&Bytes>) -> Parsed<()> {
        let is_total = match mode.map(|mode| mode.to_ascii_lowercase()).as_deref() {
            None | Some(b"all") => true,
            Some(b"write") => false,
            _ => return Err("ERR CLIENT PAUSE mode must be WRITE or ALL".into()),
        };
        let ms = integer(timeout).map_err(|_| "ERR timeout is not an integer or out of range")?;
        let ms = u64::try_from(ms).map_err(|_| "ERR timeout is negative")?;
        if ms > i64::MAX.unsigned_abs() - now().0 {
            return Err("ERR timeout is out of range".into());
        }
        let (pauses, began) = (&self.service.monitoring.pauses, Instant::now());
        pauses.begin(Pause { until: began + Duration::from_millis(ms).min(NEVER), is_total });
        // The earlier commands of this connection have their replies.
        self.client.set_writing(false);
        for client in self.service.clients.writing() {
            while client.is_writing() && pauses.current().is_some() {
                if began.elapsed() > WRITES_END_WITHIN {
                    return Err(
                        "ERR the clients are paused, but an earlier write has not ended yet".into(),
                    );
                }
                sleep(CHECK_EVERY).await;
            }
        }
        Ok(())
    }
}

/// A name that a client may give itself.
pub(super) fn is_name(text: &[u8]) -> Result<String, ErrorText> {
    match str::from_utf8(text) {
        Ok(name) if text.iter().all(u8::is_ascii_graphic) => Ok(name.to_owned()),
        _ => Err("ERR Client names cannot contain spaces, newlines or special characters.".into()),
    }
}

fn set_info(client: &Client, what: &[u8], text: &[u8]) -> Parsed<()> {
    let mut about = client.about();
    let place = match what.to_ascii_lowercase().as_slice() {
        b"lib-name" => &mut about.library,
        b"lib-ver" => &mut about.library_version,
        _ => return Err(format!("ERR Unrecognized option '{}'", quoted(what)).into()),
    };
    let name = quoted(what);
    let invalid = |_| format!("ERR {name} cannot contain spaces, newlines or special characters.");
    *place = is_name(text).map_err(invalid)?;
    Ok(())
}

fn is_on(word: &[u8]) -> Parsed<bool> {
    match word.to_ascii_lowercase().as_slice() {
        b"on" => Ok(true),
        b"off" => Ok(false),
        _ => Err(SYNTAX),
    }
}
