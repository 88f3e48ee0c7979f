//! The ACL rules of the user that has called a script. They come with the call, so every node applies the same.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use mlua::{LuaString, Variadic};
use quorate_frontend::origin::ClientOrigin;
use quorate_redis::database::Database;
use quorate_redis::script::Call;

use super::errors::coded;
use crate::acl::log::{self, Event, IN_SCRIPT};
use crate::acl::rights::Rights;
use crate::commands::spec::Spec;
use crate::commands::table;
use crate::resp::value::ErrorText;

/// For how many users a thread keeps the parsed rules.
const PARSED_MAX: usize = 16;
/// How many refusals of one script are logged.
const LOGGED_MAX: usize = 128;

thread_local! {
    static PARSED: RefCell<Vec<Rc<Rights>>> = const { RefCell::new(Vec::new()) };
    /// The rules and the database of the script that runs, if its user is restricted.
    static RUNNING: RefCell<Option<(Rc<Rights>, Database)>> = const { RefCell::new(None) };
}

/// The checks of one run of a script whose user is restricted.
pub(super) struct Permissions {
    rights: Rc<Rights>,
    refused: Vec<Event>,
}

impl Permissions {
    /// None if the user may do everything.
    pub(super) fn of(call: &Call) -> Option<Self> {
        let rights = parsed(call.rules.as_ref()?);
        RUNNING.set(Some((rights.clone(), call.database)));
        Some(Permissions { rights, refused: Vec::new() })
    }

    /// Refuses a command that the user may not run. It [takes](Spec::takes) the request's length.
    pub(super) fn check(
        &mut self,
        spec: &'static Spec,
        request: &[Bytes],
        database: Database,
    ) -> Result<(), ErrorText> {
        let Err(refusal) = self.rights.check(spec, request, database) else { return Ok(()) };
        let Some((reason, object)) = refusal.reason() else { return Err(refusal.error().into()) };
        if self.refused.len() < LOGGED_MAX {
            self.refused.push(Event {
                reason,
                context: "lua",
                object,
                user: self.rights.user.clone(),
            });
        }
        Err(format!("{IN_SCRIPT}: {}", refusal.text()).into())
    }

    /// The script has selected a database.
    pub(super) fn select(&self, database: Database) {
        RUNNING.set(Some((self.rights.clone(), database)));
    }

    /// Logs the refusals. It is not called for a run that is aborted, because the script may be run again.
    pub(super) fn log(&mut self) {
        self.refused.drain(..).for_each(|event| log::record(event, "", &ClientOrigin::default()));
    }
}

impl Drop for Permissions {
    fn drop(&mut self) {
        RUNNING.set(None);
    }
}

/// `redis.acl_check_cmd`
pub(super) fn permits(words: &Variadic<LuaString>) -> mlua::Result<bool> {
    let too_long = words.iter().map(|word| word.as_bytes().len()).sum::<usize>()
        > super::commands::COMMAND_BYTES_MAX;
    if too_long {
        return Err(coded("ERR the command is too long"));
    }
    let mut words: Vec<Bytes> =
        words.iter().map(|word| Bytes::copy_from_slice(&word.as_bytes())).collect();
    crate::settings::dialect::translate(&mut words);
    let name = words
        .first()
        .ok_or_else(|| coded("ERR Please specify at least one argument for this call"))?;
    let spec = table::find(name)
        .ok_or_else(|| coded("ERR Invalid command passed to server.acl_check_cmd()"))?;
    if !spec.takes(words.len()) {
        return Err(coded("ERR Wrong number of args for server.acl_check_cmd()"));
    }
    Ok(RUNNING.with_borrow(|running| {
        running
            .as_ref()
            .is_none_or(|(rights, database)| rights.check(spec, &words, *database).is_ok())
    }))
}

fn parsed(encoded: &[u8]) -> Rc<Rights> {
    PARSED.with_borrow_mut(|parsed| {
        if let Some(known) = parsed.iter().find(|known| known.encoded == encoded) {
            return known.clone();
        }
        if parsed.len() == PARSED_MAX {
            parsed.remove(0);
        }
        let rights = Rc::new(Rights::decode(encoded));
        parsed.push(rights.clone());
        rights
    })
}
