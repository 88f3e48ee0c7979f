//! `CONFIG`. It refuses a change that promises an effect which it would not have.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_core::{SortedSet, lock};
use quorate_redis::eviction::Eviction;
use quorate_redis::pattern;
use quorate_settings::Verdict;

use super::state::Session;
use super::{memory_limit, notifications};
use crate::answer;
use crate::keyspace::{Keyspace, Unavailable};
use crate::parse::words::{SYNTAX, wrong_arity};
use crate::port::Port;
use crate::resp::value::{ErrorText, Value};
use crate::service::Service;
use crate::settings::Setting;
use crate::settings::catalog;
use crate::settings::dialect::database_count;
use crate::settings::rewrite::Users;

const PASSWORD: &str = "requirepass";
/// How much of a client's word an error repeats.
const SHOWN_BYTES_MAX: usize = 128;

/// `CONFIG subcommand …`
pub(super) async fn respond(session: &mut Session, request: &[Bytes]) -> Value {
    let outcome = match (request[1].to_ascii_lowercase().as_slice(), &request[2..]) {
        (b"get", patterns @ [_, ..]) => get(session, patterns).await,
        (b"set", pairs @ [_, _, ..]) => set(session, pairs).await,
        (b"rewrite", []) => rewrite(session).await,
        (b"resetstat", []) => {
            session.service.reset_stats();
            Ok(Value::OK)
        }
        (name @ (b"get" | b"set" | b"rewrite" | b"resetstat"), _) => {
            Ok(Value::Error(wrong_arity(&format!("config|{}", shown(name)))))
        }
        _ => {
            let name = shown(&request[1]);
            Ok(Value::error(format!("ERR unknown subcommand '{name}'. Try CONFIG HELP.")))
        }
    };
    outcome.unwrap_or_else(|error| answer::unavailable(&error))
}

impl Service {
    /// Gives settings these values. Stored settings that have them already are not written. A standby or a fenced cluster
    /// keeps its stored settings.
    ///
    /// # Errors
    /// If a shard does not answer. The call can be repeated.
    pub async fn configure(&self, settings: &[Setting]) -> Result<(), Unavailable> {
        let mut changes = self.changeable(settings);
        let present = self.read_settings(&*self.keyspace, &changes).await?;
        changes.retain(|it| !present.contains(it));
        self.write_settings(&*self.keyspace, &changes).await
    }

    /// Leaves out the stored settings while the cluster takes no writes. The node's file then has their later values.
    fn changeable(&self, settings: &[Setting]) -> Vec<Setting> {
        let is_read_only = self.keyspace.is_read_only();
        settings.iter().copied().filter(|it| !(is_read_only && it.is_stored())).collect()
    }

    /// The same settings with their present values. Asks shards only for stored ones.
    async fn read_settings(
        &self,
        keyspace: &dyn Keyspace,
        settings: &[Setting],
    ) -> Result<Vec<Setting>, Unavailable> {
        let is_memory = |it: &Setting| matches!(it, Setting::MemoryLimit(_) | Setting::Policy(_));
        let memory = match settings.iter().any(is_memory) {
            true => memory_limit::get(keyspace).await?,
            false => Default::default(),
        };
        let (mut present, logs) = (Vec::new(), &self.monitoring.command_logs);
        for setting in settings {
            present.push(match setting {
                Setting::MemoryLimit(_) => Setting::MemoryLimit(memory.bytes_max),
                Setting::Policy(_) => Setting::Policy(memory.policy),
                Setting::Notifications(_) => {
                    Setting::Notifications(notifications::get(keyspace).await?)
                }
                Setting::Save(_) => Setting::Save(lock(&self.saves.status).rules),
                Setting::IdleTimeout(_) => {
                    Setting::IdleTimeout(self.settings.idle_timeout_s.load(Ordering::Relaxed))
                }
                Setting::ReplicaTimeout(_) => {
                    Setting::ReplicaTimeout(self.settings.replica_timeout().as_secs())
                }
                Setting::ProtectedMode(_) => {
                    Setting::ProtectedMode(self.settings.is_protected.load(Ordering::Relaxed))
                }
                Setting::LogThreshold(log, _) => {
                    Setting::LogThreshold(*log, logs.of(*log).threshold.load(Ordering::Relaxed))
                }
                Setting::LogLength(log, _) => Setting::LogLength(*log, logs.of(*log).entries_max()),
                Setting::LoggedWords(_) => {
                    Setting::LoggedWords(logs.shown_words.load(Ordering::Relaxed))
                }
                Setting::LoggedWordBytes(_) => {
                    Setting::LoggedWordBytes(logs.shown_word_bytes.load(Ordering::Relaxed))
                }
                Setting::OutputLimits(_) => Setting::OutputLimits(self.hub.limits.output.get()),
                Setting::Tuning(tuning) => {
                    let given = lock(&self.settings.tunings).get(&tuning.place).copied();
                    Setting::Tuning(given.unwrap_or_else(|| tuning.at_default()))
                }
                Setting::LatencyThreshold(_) => {
                    Setting::LatencyThreshold(self.latency_threshold_ms())
                }
                Setting::ScriptTimeLimit(_) => {
                    Setting::ScriptTimeLimit(self.scripts.time_limit_ms.load(Ordering::Relaxed))
                }
                Setting::BulkLength(_) => {
                    Setting::BulkLength(self.bulk_bytes_max.load(Ordering::Relaxed) as u64)
                }
                Setting::AclLogLength(_) => Setting::AclLogLength(self.acl_log_max_len()),
                Setting::AllChannels(_) => Setting::AllChannels(self.acl_all_channels()),
            });
        }
        Ok(present)
    }

    /// Writes the stored settings first, because only they can fail.
    async fn write_settings(
        &self,
        keyspace: &dyn Keyspace,
        settings: &[Setting],
    ) -> Result<(), Unavailable> {
        let (mut bytes_max, mut policy, mut classes) = (None, None, None);
        for setting in settings {
            match *setting {
                Setting::MemoryLimit(bytes) => bytes_max = Some(bytes),
                Setting::Policy(chosen) => policy = Some(chosen),
                Setting::Notifications(chosen) => classes = Some(chosen),
                _ => {}
            }
        }
        let has_memory = bytes_max.is_some() || policy.is_some();
        if has_memory {
            memory_limit::set(keyspace, Eviction::Configure { bytes_max, policy }).await?;
        }
        if let Some(classes) = classes {
            let partly = |error: Unavailable| Unavailable::Unknown(error.to_string());
            let written = notifications::set(keyspace, classes).await;
            if has_memory { written.map_err(partly) } else { written }?;
        }
        let logs = &self.monitoring.command_logs;
        for setting in settings {
            match *setting {
                Setting::MemoryLimit(_) | Setting::Policy(_) | Setting::Notifications(_) => {}
                Setting::Save(rules) => lock(&self.saves.status).rules = rules,
                Setting::IdleTimeout(seconds) => {
                    self.settings.idle_timeout_s.store(seconds, Ordering::Relaxed);
                }
                Setting::ReplicaTimeout(seconds) => {
                    self.settings.replica_timeout_s.store(seconds, Ordering::Relaxed);
                }
                Setting::ProtectedMode(is_on) => {
                    self.settings.is_protected.store(is_on, Ordering::Relaxed);
                }
                Setting::LogThreshold(log, it) => {
                    logs.of(log).threshold.store(it, Ordering::Relaxed)
                }
                Setting::LogLength(log, length) => logs.of(log).set_entries_max(length),
                Setting::LoggedWords(words) => logs.shown_words.store(words, Ordering::Relaxed),
                Setting::LoggedWordBytes(it) => logs.shown_word_bytes.store(it, Ordering::Relaxed),
                Setting::OutputLimits(limits) => self.hub.limits.output.set(limits),
                Setting::Tuning(it) => lock(&self.settings.tunings).extend([(it.place, it)]),
                Setting::LatencyThreshold(millis) => self.set_latency_threshold_ms(millis),
                Setting::ScriptTimeLimit(millis) => {
                    self.scripts.time_limit_ms.store(millis, Ordering::Relaxed)
                }
                Setting::BulkLength(bytes) => {
                    self.bulk_bytes_max.store(bytes as usize, Ordering::Relaxed)
                }
                Setting::AclLogLength(length) => self.set_acl_log_max_len(length),
                Setting::AllChannels(is_all) => self.set_acl_all_channels(is_all),
            }
        }
        Ok(())
    }
}

/// The settings that never change, as they are on the session's port.
fn facts(session: &Session) -> Vec<(&'static str, String)> {
    let (service, is_cluster) = (&session.service, session.port == Port::Cluster);
    let keep_alive_s = service.config.keep_alive.map_or(0, |it| it.interval.as_secs().max(1));
    let mut facts = catalog::fixed();
    facts.extend([
        ("aclfile", service.acl_file().map(|it| it.display().to_string()).unwrap_or_default()),
        ("cluster-enabled", if is_cluster { "yes" } else { "no" }.into()),
        ("databases", database_count().to_string()),
        ("maxclients", service.config.connections_max.to_string()),
        ("tcp-keepalive", keep_alive_s.to_string()),
    ]);
    facts.extend(service.settings.startup.facts.iter().cloned());
    for (name, value) in facts.iter_mut().filter(|_| is_cluster) {
        match (*name, value.parse::<u16>()) {
            ("databases", _) => *value = "1".into(),
            ("port" | "tls-port", Ok(port @ 1..)) => *value = port.saturating_add(1).to_string(),
            _ => {}
        }
    }
    facts
}

async fn get(session: &Session, patterns: &[Bytes]) -> Result<Value, Unavailable> {
    let lower: Vec<Vec<u8>> = patterns.iter().map(|it| it.to_ascii_lowercase()).collect();
    // As in Redis, a name without wildcards comes back as the client has written it.
    let key = |name: &'static str| match lower.iter().position(|it| it == name.as_bytes()) {
        Some(at) => Some(Value::Bulk(patterns[at].clone())),
        None => {
            lower.iter().any(|it| pattern::matches(it, name.as_bytes())).then(|| Value::bulk(name))
        }
    };
    let facts = facts(session).into_iter();
    let mut found: Vec<_> =
        facts.filter_map(|(name, value)| Some((key(name)?, Value::bulk(value)))).collect();
    let mut asked_for = Setting::defaults();
    asked_for.retain(|setting| setting.names().iter().any(|name| key(name).is_some()));
    for setting in session.service.read_settings(&*session.access, &asked_for).await? {
        let keys = setting.names().iter().filter_map(|name| key(name));
        found.extend(keys.map(|key| (key, Value::Bulk(setting.value()))));
    }
    let password = session.service.requirepass();
    found.extend(key(PASSWORD).zip(password.map(|password| Value::Bulk(password.into()))));
    Ok(Value::Map(found))
}

async fn set(session: &mut Session, pairs: &[Bytes]) -> Result<Value, Unavailable> {
    let (settings, password) = match parse_changes(&facts(session), pairs) {
        Ok(changes) => changes,
        Err(error) => return Ok(Value::Error(error)),
    };
    session.service.write_settings(&*session.access, &settings).await?;
    let Some(password) = password else { return Ok(Value::OK) };
    Ok(match session.set_requirepass(&password).await {
        Ok(()) => Value::OK,
        Err(error) if settings.is_empty() => Value::Error(error),
        Err(error) => {
            Value::error(format!("ERR all settings but {PASSWORD} have changed: {error}"))
        }
    })
}

/// Checks all names and values of `CONFIG SET`, and returns the new settings and password. A setting that cannot change may be
/// given the value that it has.
fn parse_changes(
    facts: &[(&str, String)],
    pairs: &[Bytes],
) -> Result<(Vec<Setting>, Option<Bytes>), ErrorText> {
    let (pairs, []) = pairs.as_chunks::<2>() else { return Err(SYNTAX) };
    let (mut settings, mut password, mut seen) = (Vec::new(), None, SortedSet::new());
    for [written, value] in pairs {
        let (written, name) = (shown(written), shown(written).to_ascii_lowercase());
        let failed = |name: &str, why: &str| -> ErrorText {
            format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}").into()
        };
        let Some(row) = catalog::row(&name) else {
            let text = "ERR Unknown option or number of arguments for CONFIG SET";
            return Err(format!("{text} - '{written}'").into());
        };
        if !seen.insert(Setting::named(&name).map_or(name.clone(), |it| it.name().into())) {
            return Err(failed(&written, "duplicate parameter"));
        }
        let fact = facts.iter().find(|(known, _)| *known == name).map(|(_, fact)| fact);
        let why = match (Setting::named(&name), fact) {
            (Some(setting), _) => {
                settings.push(setting.with_value(value).map_err(|why| failed(&name, &why))?);
                continue;
            }
            _ if name == PASSWORD => {
                password = Some(value.clone());
                continue;
            }
            (_, Some(fact)) if catalog::is_same_value(value, fact) => continue,
            (_, None) if catalog::is_neutral(row, value) => continue,
            (_, fact) => match (row.verdict, fact) {
                (Verdict::Honoured, _) => "can't set immutable config".into(),
                (Verdict::Harmless, Some(fact)) => {
                    format!("can't set immutable config; it is '{fact}' here")
                }
                (Verdict::Harmless, None) => format!("it has no meaning here: {}", row.reason),
                (Verdict::Refused, _) => row.reason.into(),
            },
        };
        return Err(failed(&written, &why));
    }
    Ok((settings, password))
}

async fn rewrite(session: &Session) -> Result<Value, Unavailable> {
    let service = &session.service;
    let Some(file) = service.settings.startup.file.clone() else {
        return Ok(Value::error("ERR The server is running without a config file"));
    };
    let _alone = service.settings.rewriting.lock().await;
    let own = service.changeable(&Setting::defaults());
    let settings = service.read_settings(&*session.access, &own).await?;
    let lines = if service.acl_file().is_none() { service.acl_lines() } else { Vec::new() };
    let users = Users { password: service.requirepass(), lines };
    let rewritten = tokio::task::spawn_blocking(move || file.rewrite(&settings, &users)).await;
    Ok(match rewritten.unwrap_or_else(|error| Err(error.to_string())) {
        Ok(()) => {
            tracing::info!(file = ?service.settings.config_file(), "CONFIG REWRITE has succeeded");
            Value::OK
        }
        Err(why) => Value::error(format!("ERR Rewriting config file: {why}")),
    })
}

pub(super) fn shown(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(SHOWN_BYTES_MAX)]).into_owned()
}
