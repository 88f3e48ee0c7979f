//! `CLIENT TRACKING`: a client caches what it has read, and is told when that changes.
//!
//! A key is noted before it is read, and its invalidation is not pushed before the reply. So each later change is told,
//! behind the value that it makes stale. A change shortly before the read may be told too, which costs one more read.
//!
//! The undeclared keys of a script are known only from its reply. A key that may have changed since the call is invalidated
//! right away.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{StableSort, lock};
use quorate_redis::message::Topic;

use super::state::Session;
use crate::answer;
use crate::commands::spec::{Flag, Spec};
use crate::inbox::Push;
use crate::messages::hub::INVALIDATIONS;
use crate::messages::signed::Signed;
use crate::messages::subscriber::{Options, Tracking};
use crate::parse::words::{SYNTAX, integer, wrong_arity};
use crate::resp::value::{ErrorText, Resp, Value};
use crate::scripting::reads::Report;

/// The most prefixes of a client, and the longest: each change is compared with them.
const PREFIXES_MAX: usize = 256;
const PREFIX_BYTES_MAX: usize = 1024;

impl Session {
    /// Answers the subcommands of `CLIENT` that are about tracking.
    pub(crate) async fn respond_on_tracking(&mut self, request: &[Bytes]) -> Option<Value> {
        let name = request.get(1)?.to_ascii_lowercase();
        let tracking = self.subscriber.tracking.as_deref_mut();
        let told = match (&name[..], &request[2..]) {
            (b"tracking", [switch, options @ ..]) => self.switch_tracking(switch, options).await,
            (b"caching", [which]) => make_exception(tracking, which),
            (b"getredir", []) => return Some(redirect(tracking.as_deref())),
            (b"trackinginfo", []) => return Some(describe(tracking.as_deref())),
            (b"tracking" | b"caching" | b"getredir" | b"trackinginfo", _) => {
                Err(wrong_arity(&format!("client|{}", String::from_utf8_lossy(&name))))
            }
            _ => return None,
        };
        Some(told.map_or_else(Value::Error, |()| Value::OK))
    }

    async fn switch_tracking(&mut self, switch: &[u8], words: &[Bytes]) -> Result<(), ErrorText> {
        let mut options = self.parse_options(words)?;
        if switch.eq_ignore_ascii_case(b"off") {
            self.subscriber.stop_tracking();
            return Ok(());
        }
        if !switch.eq_ignore_ascii_case(b"on") {
            return Err(SYNTAX);
        }
        options.follow(self.subscriber.tracking.as_ref().map(|tracking| &tracking.options))?;
        let hub = self.service.hub.clone();
        if self.subscriber.tracking.is_none() {
            let topics = [Topic::CHANGES].into();
            let version = hub.subscribe(&self.client, &topics)?;
            // From here on, the subscription ends with the connection.
            self.subscriber.tracking = Some(Box::default());
            if let Err(error) = hub.confirmation(version, &topics).await
                && let Value::Error(text) = answer::unavailable(&error)
            {
                self.subscriber.stop_tracking();
                return Err(text);
            }
        }
        let author = options.no_loop.then(|| getrandom::u64().unwrap_or_default() | 1);
        lock(&hub.readers).add(&self.client, author, &options.prefixes);
        let signed =
            author.map(|author| Arc::new(Signed { keyspace: self.access.clone(), author }));
        self.subscriber.tracking =
            Some(Box::new(Tracking { options, signed, ..Tracking::default() }));
        self.count_earlier_changes();
        Ok(())
    }

    fn parse_options(&self, mut words: &[Bytes]) -> Result<Options, ErrorText> {
        let mut options = Options::default();
        while let Some(word) = words.split_off_first() {
            match &word.to_ascii_lowercase()[..] {
                b"bcast" => options.broadcasts = true,
                b"optin" => options.opts_in = true,
                b"optout" => options.opts_out = true,
                b"noloop" => options.no_loop = true,
                b"prefix" => {
                    let prefix = words.split_off_first().ok_or(SYNTAX)?;
                    if prefix.len() > PREFIX_BYTES_MAX || options.prefixes.len() == PREFIXES_MAX {
                        return Err(TOO_MANY_PREFIXES.into());
                    }
                    options.prefixes.push(Bytes::copy_from_slice(prefix));
                }
                b"redirect" => {
                    let id = words.split_off_first().ok_or(SYNTAX)?;
                    if options.redirect.is_some() {
                        return Err(
                            "ERR A client can only redirect to a single other client".into()
                        );
                    }
                    let target = self.service.clients.get(integer(id)? as u64);
                    let missing = "ERR The client ID you want redirect to does not exist";
                    options.redirect = Some(target.ok_or(missing)?.id);
                }
                _ => return Err(SYNTAX),
            }
        }
        Ok(options)
    }

    /// Notes the keys that a request is about to read. Those of a transaction are noted at its `EXEC`.
    pub(crate) fn track(&mut self, spec: &Spec, request: &[Bytes], is_queued: bool) {
        let Some(tracking) = &mut self.subscriber.tracking else { return };
        if !is_queued {
            tracking.keys.clear();
            tracking.named.clear();
        }
        // An aborted transaction has no limit on its length.
        if is_queued && self.transaction.is_aborted {
            (tracking.keys, tracking.named) = Default::default();
        }
        tracking.named.extend(spec.keys_in(request).into_iter().cloned());
        let Options { broadcasts, opts_in, .. } = tracking.options;
        tracking.is_cached = !broadcasts && opts_in == tracking.has_exception;
        if tracking.is_cached && (spec.is(Flag::ReadOnly) || spec.is_call()) {
            tracking.keys.extend(spec.keys_in(request).into_iter().cloned());
        }
        let stays_queued = is_queued && !matches!(spec.name, "exec" | "discard");
        if !stays_queued && !matches!(spec.name, "multi" | "client") {
            tracking.has_exception = false;
        }
        if !is_queued || spec.name == "exec" {
            self.track_again();
        }
    }

    /// Whether the client caches the reply to the request that was [tracked](Session::track) last.
    pub(super) fn caches_reply(&self) -> bool {
        self.subscriber.tracking.as_ref().is_some_and(|it| it.is_cached)
    }

    /// Notes which changes the next requests are sure to see.
    pub(super) fn count_earlier_changes(&mut self) {
        if let Some(tracking) = &mut self.subscriber.tracking {
            tracking.earlier_changes = lock(&self.service.hub.readers).changes();
        }
    }

    /// Notes the keys that a script has reported, and returns its reply without them. Any other reply stays as it is.
    pub(super) fn track_script(&self, mut reply: Value) -> Value {
        if let Some(report) = Report::take(&mut reply)
            && let Some(tracking) = &self.subscriber.tracking
        {
            let (hub, earlier) = (&self.service.hub, tracking.earlier_changes);
            match report {
                Report::Keys(keys) => {
                    for key in &keys {
                        lock(&hub.readers).note_late(self.client.id, key, earlier, &hub.limits);
                    }
                }
                Report::TooMany => {
                    self.client.inbox.add(Push::Invalidation(None), &hub.limits);
                }
            }
        }
        reply
    }

    /// Flushes the client's cache if a queued subcommand of `CLIENT` has changed the tracking. The reads ran before it.
    pub(super) fn flush_untracked(&mut self, subcommand: &[u8], has_data: bool) {
        let Some(tracking) = &mut self.subscriber.tracking else { return };
        // An exception ends with its transaction.
        tracking.has_exception = false;
        if has_data && matches!(&subcommand.to_ascii_lowercase()[..], b"tracking" | b"caching") {
            self.client.inbox.add(Push::Invalidation(None), &self.service.hub.limits);
        }
    }

    /// Notes the keys of the last request. A command that has waited reads them again.
    pub(crate) fn track_again(&self) {
        let Some(tracking) = &self.subscriber.tracking else { return };
        let hub = &self.service.hub;
        for key in &tracking.keys {
            lock(&hub.readers).note(self.client.id, key, &hub.limits);
        }
    }

    /// What this client is sent for an invalidation of its own cache, unless that goes to another client.
    pub(crate) fn invalidation(&mut self, key: Option<Bytes>) -> Option<Value> {
        let tracking = self.subscriber.tracking.as_mut()?;
        // A broadcast names keys that the client has not read.
        if let (true, Some(rights), Some(key)) = (tracking.options.broadcasts, &self.rights, &key)
            && !rights.may_read(key)
        {
            return None;
        }
        let is_resp3 = self.resp == Resp::V3;
        let Some(id) = tracking.options.redirect else {
            return self.redirected(key).filter(|_| is_resp3);
        };
        if let Some(target) = self.service.clients.get(id) {
            target.inbox.add(Push::Redirected(key), &self.service.hub.limits);
            return None;
        }
        tracking.is_redirect_broken = true;
        let words = vec![Value::bulk("tracking-redir-broken"), Value::Integer(id as i64)];
        is_resp3.then_some(Value::Push(words))
    }

    /// An invalidation as this client can take it. In RESP2 only a subscriber can.
    pub(crate) fn redirected(&self, key: Option<Bytes>) -> Option<Value> {
        let keys = key.map_or(Value::Null, |key| Value::Array(vec![Value::Bulk(key)]));
        match self.resp {
            Resp::V3 => Some(Value::Push(vec![Value::bulk("invalidate"), keys])),
            Resp::V2 if self.is_in_subscriber_mode() => {
                Some(Value::Push(vec![Value::bulk("message"), Value::bulk(INVALIDATIONS), keys]))
            }
            Resp::V2 => None,
        }
    }
}

const TOO_MANY_PREFIXES: &str = "ERR a client has at most 256 prefixes of at most 1024 bytes";

impl Options {
    /// Refuses options that contradict each other or those that the client has already. Adds the prefixes that it has.
    fn follow(&mut self, before: Option<&Options>) -> Result<(), ErrorText> {
        let switch = |what: &str| {
            let rest = "before disabling tracking for this client, and then re-enabling it with a different mode.";
            Err(format!("ERR You can't switch {what} {rest}").into())
        };
        if !self.broadcasts && !self.prefixes.is_empty() {
            return Err("ERR PREFIX option requires BCAST mode to be enabled".into());
        }
        if before.is_some_and(|before| before.broadcasts != self.broadcasts) {
            return switch("BCAST mode on/off");
        }
        if self.broadcasts && (self.opts_in || self.opts_out) {
            return Err("ERR OPTIN and OPTOUT are not compatible with BCAST".into());
        }
        if self.opts_in && self.opts_out {
            return Err("ERR You can't specify both OPTIN mode and OPTOUT mode".into());
        }
        if before.is_some_and(|it| (it.opts_in && self.opts_out) || (it.opts_out && self.opts_in)) {
            return switch("OPTIN/OPTOUT mode");
        }
        let known = before.map_or(&[][..], |before| &before.prefixes);
        for (place, prefix) in self.prefixes.iter().enumerate() {
            check_overlap(prefix, known, "an existing")?;
            check_overlap(prefix, &self.prefixes[place + 1..], "another provided")?;
        }
        if self.broadcasts && self.prefixes.is_empty() {
            self.prefixes.push(Bytes::new());
        }
        self.prefixes.extend_from_slice(known);
        self.prefixes.stable_sort();
        self.prefixes.dedup();
        if self.prefixes.len() > PREFIXES_MAX { Err(TOO_MANY_PREFIXES.into()) } else { Ok(()) }
    }
}

fn check_overlap(prefix: &Bytes, others: &[Bytes], which: &str) -> Result<(), ErrorText> {
    let overlaps = |other: &&Bytes| other.starts_with(prefix) || prefix.starts_with(other);
    let Some(other) = others.iter().find(overlaps) else { return Ok(()) };
    let [prefix, other] = [prefix, other].map(|bytes| String::from_utf8_lossy(bytes));
    let rule = "Prefixes for a single client must not overlap.";
    Err(format!("ERR Prefix '{prefix}' overlaps with {which} prefix '{other}'. {rule}").into())
}

/// `CLIENT CACHING YES | NO`
fn make_exception(tracking: Option<&mut Tracking>, which: &[u8]) -> Result<(), ErrorText> {
    let tracking = tracking.ok_or(
        "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
    )?;
    let (is_valid, word, mode) = match &which.to_ascii_lowercase()[..] {
        b"yes" => (tracking.options.opts_in, "YES", "OPTIN"),
        b"no" => (tracking.options.opts_out, "NO", "OPTOUT"),
        _ => return Err(SYNTAX),
    };
    if !is_valid {
        let rule = format!("is only valid when tracking is enabled in {mode} mode.");
        return Err(format!("ERR CLIENT CACHING {word} {rule}").into());
    }
    tracking.has_exception = true;
    Ok(())
}

/// `CLIENT GETREDIR`
fn redirect(tracking: Option<&Tracking>) -> Value {
    Value::Integer(tracking.map_or(-1, |it| it.options.redirect.unwrap_or_default() as i64))
}

/// `CLIENT TRACKINGINFO`
fn describe(tracking: Option<&Tracking>) -> Value {
    let off = Tracking::default();
    let Tracking { options, has_exception, is_redirect_broken, .. } = tracking.unwrap_or(&off);
    let flags = [
        (if tracking.is_some() { "on" } else { "off" }, true),
        ("bcast", options.broadcasts),
        ("optin", options.opts_in),
        ("caching-yes", options.opts_in && *has_exception),
        ("optout", options.opts_out),
        ("caching-no", options.opts_out && *has_exception),
        ("noloop", options.no_loop),
        ("broken_redirect", *is_redirect_broken),
    ];
    let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| Value::bulk(name));
    let prefixes = options.prefixes.iter().cloned().map(Value::Bulk);
    Value::Map(vec![
        (Value::bulk("flags"), Value::Set(flags.collect())),
        (Value::bulk("redirect"), redirect(tracking)),
        (Value::bulk("prefixes"), Value::Array(prefixes.collect())),
    ])
}
