//! Finds the keys of a command that the source has sent.

use bytes::Bytes;
use quorate_api_redis::keys_of;
use quorate_redis::database::Database;
use quorate_redis::number::parse_integer;
use quorate_resp_client::{RespConnection, RespValue, words};

use crate::server::Server;

/// A key of a command.
pub(crate) struct UsedKey {
    pub(crate) database: Database,
    pub(crate) name: Bytes,
    pub(crate) is_written: bool,
}

/// The keys of a command that the cluster knows. `name` is in lower case.
pub(crate) fn known(name: &str, command: &[Bytes], database: Database) -> Option<Vec<UsedKey>> {
    let used = |(name, is_written)| UsedKey { database, name, is_written };
    let mut keys: Vec<UsedKey> = keys_of(command)?.into_iter().map(used).collect();
    match name {
        "move" => {
            let database = database_named(&command[2])?;
            keys.push(UsedKey { database, name: command[1].clone(), is_written: true });
        }
        "copy" => {
            if let Some(option) =
                command[3..].windows(2).rfind(|it| it[0].eq_ignore_ascii_case(b"db"))
            {
                keys.last_mut()?.database = database_named(&option[1])?;
            }
        }
        _ => {}
    }
    Some(keys)
}

pub(crate) fn database_named(word: &[u8]) -> Option<Database> {
    Database::new(u64::try_from(parse_integer(word)?).ok()?)
}

/// Asks the source for the keys of the commands that only it knows, such as those of modules.
pub(crate) struct KeyFinder<'a> {
    source: &'a Server,
    link: Option<RespConnection>,
}

impl<'a> KeyFinder<'a> {
    pub(crate) fn new(source: &'a Server) -> Self {
        KeyFinder { source, link: None }
    }

    /// The keys, or why the source does not name them.
    pub(crate) fn find(
        &mut self,
        command: &[Bytes],
        database: Database,
    ) -> Result<Vec<UsedKey>, String> {
        // Redis 6 and older tell no flags.
        let keys =
            self.ask("GETKEYSANDFLAGS", command).or_else(|_| self.ask("GETKEYS", command))?;
        let used = |key: RespValue| {
            let (name, is_written) = match key {
                RespValue::Text(name) => (name, true),
                RespValue::Array(parts) => match <[RespValue; 2]>::try_from(parts).ok()? {
                    [RespValue::Text(name), flags] => {
                        (name, !flags.texts()?.iter().any(|flag| flag == "RO"))
                    }
                    _ => return None,
                },
                _ => return None,
            };
            Some(UsedKey { database, name, is_written })
        };
        keys.into_iter().map(used).collect::<Option<_>>().ok_or_else(|| UNEXPECTED.into())
    }

    fn ask(&mut self, subcommand: &str, command: &[Bytes]) -> Result<Vec<RespValue>, String> {
        let request = [[&words(&["COMMAND", subcommand])[..], command].concat()];
        let ask = |mut link: RespConnection| link.ask_all(&request).map(|replies| (link, replies));
        // The source may have closed an idle connection.
        let asked = self.link.take().and_then(|link| ask(link).ok());
        let asked = asked.map_or_else(|| self.source.connect().and_then(ask), Ok);
        let (link, mut replies) = asked.map_err(|error| error.to_string())?;
        self.link = Some(link);
        match replies.pop() {
            Some(RespValue::Array(keys)) => Ok(keys),
            Some(RespValue::Error(why)) => Err(why),
            _ => Err(UNEXPECTED.into()),
        }
    }
}

const UNEXPECTED: &str = "its reply has an unexpected form";
