//! `ACL` and its subcommands.

use std::sync::Arc;

use bytes::Bytes;

use super::state::Session;
use crate::acl::rights::shown;
use crate::acl::selector::Selector;
use crate::acl::user::{User, to_hex};
use crate::acl::{Acl, ChangeError, log};
use crate::answer;
use crate::commands::categories::AclCategory;
use crate::commands::table;
use crate::parse::words::{integer, wrong_arity};
use crate::resp::value::{ErrorText, Value};

const PASSWORD_BITS_MAX: i64 = 4096;

impl Session {
    /// `ACL`
    pub(super) async fn respond_on_acl(&mut self, request: &[Bytes]) -> Value {
        self.answer_acl(request).await.unwrap_or_else(Value::Error)
    }

    /// `CONFIG SET requirepass`, for all nodes. An empty password takes the password away.
    pub(crate) async fn set_requirepass(&mut self, password: &[u8]) -> Result<(), ErrorText> {
        self.acl()?.set_requirepass(&self.access, password).await.map_err(error_text)
    }

    async fn answer_acl(&mut self, request: &[Bytes]) -> Result<Value, ErrorText> {
        let name = [b"acl|", &request[1][..request[1].len().min(128)]].concat();
        let unknown = || format!("ERR unknown subcommand '{}'. Try ACL HELP.", shown(&name[4..]));
        let spec = table::find_full(&name).ok_or_else(unknown)?;
        if !spec.takes(request.len()) {
            return Err(wrong_arity(spec.name));
        }
        let done =
            |outcome: Result<(), ChangeError>| outcome.map(|()| Value::OK).map_err(error_text);
        match (spec.name, &request[2..]) {
            ("acl|whoami", _) => Ok(Value::bulk(self.client.about().user.clone())),
            ("acl|cat", []) => {
                Ok(Value::Array(AclCategory::ALL.map(|it| Value::bulk(it.name())).into()))
            }
            ("acl|cat", [category]) => commands_of(category),
            ("acl|genpass", []) => password(256),
            ("acl|genpass", [bits]) => password(integer(bits)?),
            ("acl|log", []) => Ok(log::newest(10)),
            ("acl|log", [word]) if word.eq_ignore_ascii_case(b"reset") => {
                log::clear();
                Ok(Value::OK)
            }
            ("acl|log", [count]) => Ok(log::newest(integer(count)?.try_into().unwrap_or(0))),
            ("acl|setuser", [name, rules @ ..]) => {
                done(self.acl()?.set_user(&self.access, name, rules).await)
            }
            ("acl|deluser", names) => {
                let count = self.acl()?.delete_users(&self.access, names).await;
                Ok(Value::Integer(count.map_err(error_text)? as i64))
            }
            ("acl|load", _) => done(self.acl()?.load(&self.access).await),
            ("acl|save", _) => done(self.confirmed_acl().await?.save().await),
            ("acl|users", _) => {
                let acl = self.confirmed_acl().await?;
                let table = acl.table();
                Ok(Value::Array(acl.names(&table).into_iter().map(Value::bulk).collect()))
            }
            ("acl|list", _) => {
                let acl = self.confirmed_acl().await?;
                Ok(Value::Array(
                    acl.lines(&acl.table()).into_iter().map(|it| Value::Bulk(it.into())).collect(),
                ))
            }
            ("acl|getuser", [name]) => {
                let acl = self.confirmed_acl().await?;
                let user = str::from_utf8(name).ok().and_then(|name| acl.shown(&acl.table(), name));
                Ok(user.as_ref().map_or(Value::Null, describe))
            }
            ("acl|dryrun", [name, words @ ..]) => {
                self.dry_run(&*self.confirmed_acl().await?, name, words)
            }
            _ => {
                let word = shown(&request[1]);
                Err(format!("ERR unknown subcommand or wrong number of arguments for '{word}'. Try ACL HELP.").into())
            }
        }
    }

    fn acl(&self) -> Result<Arc<Acl>, ErrorText> {
        Ok(self.service.acl.clone().ok_or("ERR this server keeps no users")?)
    }

    /// The users, once this node's copy is known to have every acknowledged change.
    async fn confirmed_acl(&self) -> Result<Arc<Acl>, ErrorText> {
        self.access.confirm().await.map_err(|error| error_text(error.into()))?;
        self.acl()
    }

    fn dry_run(&self, acl: &Acl, name: &[u8], words: &[Bytes]) -> Result<Value, ErrorText> {
        let account = str::from_utf8(name).ok().and_then(|name| acl.account(&acl.table(), name));
        let account = account.ok_or_else(|| format!("ERR User '{}' not found", shown(name)))?;
        let unknown = || format!("ERR Command '{}' not found", shown(&words[0]));
        let command = table::find(&words[0]).ok_or_else(unknown)?;
        let spec = command.resolve(words);
        if words.len() > 1 && spec.subcommands().next().is_some() {
            return Err(unknown().into());
        }
        if !command.takes(words.len()) || !spec.takes(words.len()) {
            return Err(wrong_arity(spec.name));
        }
        let checked =
            account.rights.as_ref().map(|it| it.check(command, words, self.selection.database()));
        Ok(checked
            .and_then(Result::err)
            .map_or(Value::OK, |refusal| Value::bulk(refusal.detailed())))
    }
}

fn error_text(error: ChangeError) -> ErrorText {
    match error {
        ChangeError::Refused(text) => text.into(),
        ChangeError::Outdated => format!("TRYAGAIN {error}; the command did not happen").into(),
        ChangeError::Unavailable(error) => answer::unavailable_text(&error),
    }
}

/// `ACL CAT category`
fn commands_of(name: &[u8]) -> Result<Value, ErrorText> {
    let category = AclCategory::named(name)
        .ok_or_else(|| format!("ERR Unknown category '{}'", shown(name)))?;
    let commands = table::all().filter(|spec| spec.is_in(category));
    Ok(Value::Array(commands.map(|spec| Value::bulk(spec.name)).collect()))
}

/// `ACL GENPASS`
fn password(bits: i64) -> Result<Value, ErrorText> {
    if !(1..=PASSWORD_BITS_MAX).contains(&bits) {
        let rule = "must be the number of bits for the output password, a positive number up to";
        return Err(format!("ERR ACL GENPASS argument {rule} {PASSWORD_BITS_MAX}").into());
    }
    let digits = (bits as usize).div_ceil(4);
    let mut random = vec![0; digits.div_ceil(2)];
    getrandom::fill(&mut random)
        .map_err(|error| format!("ERR the system gives no random bytes: {error}"))?;
    Ok(Value::bulk(&to_hex(&random)[..digits]))
}

/// `ACL GETUSER`
fn describe(user: &User) -> Value {
    let of_selector = |selector: &Selector| {
        let text = |rules: Vec<Bytes>| Value::Bulk(rules.join(&b' ').into());
        vec![
            (Value::bulk("commands"), text(selector.command_rules())),
            (Value::bulk("keys"), text(selector.key_rules())),
            (Value::bulk("channels"), text(selector.channel_rules())),
            (Value::bulk("databases"), Value::Bulk(selector.database_rule())),
        ]
    };
    let passwords = user.passwords.iter().map(|digest| Value::bulk(to_hex(digest)));
    let selectors = user.selectors.iter().map(|selector| Value::Map(of_selector(selector)));
    let mut fields = vec![
        (Value::bulk("flags"), Value::Set(user.flags().map(Value::bulk).collect())),
        (Value::bulk("passwords"), Value::Array(passwords.collect())),
    ];
    fields.extend(of_selector(&user.root));
    fields.push((Value::bulk("selectors"), Value::Array(selectors.collect())));
    Value::Map(fields)
}
