//! Turns grants on keys and channels into selectors, and a user's selectors into a list of grants.
//!
//! Grants live in up to three selectors, which are known by their commands. All keys share one, because one selector must permit
//! a whole command. Channels have no permissions of their own, so subscribers and publishers get a selector each.

use bytes::Bytes;
use quorate_admin::users::{DIRECT, GrantEdit, ReadWrite, listed};
use quorate_admin::wire::Grant;

use super::selector::{Selector, Source, has_spaces};
use super::user::User;

pub(super) const KEYS: &str = "redis";
pub(super) const CHANNELS: &str = "channel";

/// The commands of an application: none changes or lists what other users own. `INFO` and `ROLE` are part of many handshakes.
/// These three texts are stored, so a later version must still recognise them.
const APPLICATION: &str = "+@all -@dangerous +info +role +sort +sort_ro +restore -scan -randomkey -cluster|getkeysinslot \
    -pubsub|channels -pubsub|shardchannels -function -script|flush -script|kill";
const SUBSCRIBER: &str = "-@all +subscribe +psubscribe +ssubscribe";
const PUBLISHER: &str = "-@all +publish +spublish";

/// A selector in a form in which single patterns can be removed.
#[derive(Clone, PartialEq)]
struct Patterns {
    keys: Vec<(Bytes, ReadWrite)>,
    channels: Vec<Bytes>,
    /// The rules for commands, with spaces between them.
    commands: String,
    /// The rule for databases; none for all.
    databases: Option<String>,
}

impl Patterns {
    fn new(commands: &str) -> Self {
        Patterns {
            keys: Vec::new(),
            channels: Vec::new(),
            commands: commands.into(),
            databases: None,
        }
    }

    fn of(selector: &Selector) -> Self {
        let key = |rule: &Bytes| {
            let start = rule.iter().position(|byte| *byte == b'~').map_or(0, |at| at + 1);
            (
                rule.slice(start..),
                ReadWrite { reads: !rule.starts_with(b"%W~"), writes: !rule.starts_with(b"%R~") },
            )
        };
        Patterns {
            keys: selector.key_rules().iter().map(key).collect(),
            channels: selector.channel_rules().iter().map(|rule| rule.slice(1..)).collect(),
            commands: text(&selector.command_rules().join(&b' ')),
            databases: match &selector.database_rule()[..] {
                b"alldbs" => None,
                b"" => Some("resetdbs".into()),
                rule => Some(text(rule)),
            },
        }
    }

    fn selector(&self) -> Result<Selector, &'static str> {
        let mut selector = Selector::parse(self.other_rules().as_bytes(), false, Source::Store)?;
        for (pattern, rights) in &self.keys {
            let prefix = format!(
                "%{}{}~",
                if rights.reads { "R" } else { "" },
                if rights.writes { "W" } else { "" }
            );
            selector.apply(&[prefix.as_bytes(), &pattern[..]].concat(), Source::Store)?;
        }
        for channel in &self.channels {
            selector.apply(&[b"&", &channel[..]].concat(), Source::Store)?;
        }
        Ok(selector)
    }

    fn other_rules(&self) -> String {
        self.databases
            .as_ref()
            .map_or_else(|| self.commands.clone(), |rule| format!("{} {rule}", self.commands))
    }

    fn is_for(&self, commands: &str) -> bool {
        self.commands == commands && self.databases.is_none()
    }

    fn holds_grants(&self) -> bool {
        [APPLICATION, SUBSCRIBER, PUBLISHER].iter().any(|commands| self.is_for(commands))
    }

    fn channel_rights(&self) -> ReadWrite {
        ReadWrite { reads: !self.is_for(PUBLISHER), writes: !self.is_for(SUBSCRIBER) }
    }

    fn edit_keys(&mut self, pattern: &Bytes, edit: GrantEdit<'_>) {
        match self.keys.iter_mut().find(|(known, _)| known == pattern) {
            Some((_, rights)) => *rights = edit.applied_to(*rights),
            None => {
                // At the end of the stored rules, `~*` would replace the other patterns.
                let at = if edit.name == "*" { 0 } else { self.keys.len() };
                self.keys.insert(at, (pattern.clone(), edit.applied_to(ReadWrite::NONE)));
            }
        }
        self.keys.retain(|(_, rights)| *rights != ReadWrite::NONE);
    }
}

/// Gives or revokes one grant. A revocation also edits the selectors of `ACL SETUSER`. Returns whether a pattern has changed.
pub(super) fn apply(user: &mut User, edit: GrantEdit<'_>) -> Result<bool, &'static str> {
    let pattern = Bytes::copy_from_slice(edit.name.as_bytes());
    if has_spaces(&pattern) {
        return Err("a pattern has no spaces");
    }
    let before: Vec<Patterns> = selectors(user).map(Patterns::of).collect();
    let mut all = before.clone();
    match (edit.kind == KEYS, edit.revokes) {
        (true, false) => find_or_add(&mut all, APPLICATION).edit_keys(&pattern, edit),
        (true, true) => all.iter_mut().for_each(|it| it.edit_keys(&pattern, edit)),
        (false, false) => grant_channels(&mut all, &pattern, edit.rights),
        (false, true) => {
            for it in all.iter_mut().filter(|it| it.channels.contains(&pattern)) {
                let left = edit.applied_to(it.channel_rights());
                if left == ReadWrite::NONE {
                    it.channels.retain(|known| *known != pattern);
                } else if left != it.channel_rights() {
                    return Err("a channel of ACL SETUSER can only be revoked with both rights");
                }
            }
        }
    }
    let is_any_left =
        all.iter().any(|it| it.holds_grants() && !(it.keys.is_empty() && it.channels.is_empty()));
    let kept = all[1..].iter().filter(|it| is_any_left || !it.holds_grants());
    user.selectors = kept.map(Patterns::selector).collect::<Result<_, _>>()?;
    user.root = all[0].selector()?;
    Ok(all != before)
}

/// A user with the grants of some roles too. All their keys share one selector, so a command may use keys of several roles.
pub(super) fn joined(mut user: User, roles: &[User]) -> Result<User, &'static str> {
    let mut all: Vec<Patterns> = selectors(&user).map(Patterns::of).collect();
    for granted in roles.iter().flat_map(selectors).map(Patterns::of).filter(Patterns::holds_grants)
    {
        for (pattern, rights) in &granted.keys {
            let edit =
                GrantEdit { kind: KEYS, name: &text(pattern), rights: *rights, revokes: false };
            find_or_add(&mut all, APPLICATION).edit_keys(pattern, edit);
        }
        for pattern in &granted.channels {
            grant_channels(&mut all, pattern, granted.channel_rights());
        }
    }
    user.selectors = all[1..].iter().map(Patterns::selector).collect::<Result<_, _>>()?;
    user.root = all[0].selector()?;
    Ok(user)
}

/// A selector's lines in a list of grants. `is_wanted` gets the kind and the pattern of each.
pub(super) fn grants_of(
    selector: &Selector,
    is_wanted: &dyn Fn(&str, &[u8]) -> bool,
) -> Vec<Grant> {
    let it = Patterns::of(selector);
    let source = if it.holds_grants() { DIRECT } else { "ACL SETUSER" };
    let keys = it.keys.iter().map(|(pattern, rights)| (KEYS, pattern, *rights));
    let patterns =
        keys.chain(it.channels.iter().map(|pattern| (CHANNELS, pattern, it.channel_rights())));
    let mut grants = Vec::new();
    for (kind, pattern, rights) in patterns {
        if is_wanted(kind, pattern) {
            grants.push(listed(kind, &text(pattern), rights.words(), source));
        }
    }
    if is_handmade(selector) {
        grants.push(listed("redis-commands", "*", &it.other_rules(), source));
    }
    grants
}

/// Whether a selector of `ACL SETUSER` has commands.
pub(super) fn is_handmade(selector: &Selector) -> bool {
    let patterns = Patterns::of(selector);
    !patterns.holds_grants() && patterns.commands != "-@all"
}

/// Whether `quorate grant` has made a selector.
pub(super) fn is_granted(selector: &Selector) -> bool {
    Patterns::of(selector).holds_grants()
}

/// Gives the user of a line the grants of the stored user. A file has at most an old copy of them.
pub(super) fn keep_grants(line: &mut User, stored: &User) {
    if line.selectors != stored.selectors {
        line.selectors.retain(|it| !is_granted(it));
        line.selectors.extend(stored.selectors.iter().filter(|it| is_granted(it)).cloned());
    }
}

/// One of the cluster's users without its own passwords and rules; none if it has no grant.
pub(super) fn only_grants(mut user: User) -> Option<User> {
    (user.is_nopass, user.passwords, user.root) = (false, Vec::new(), Selector::new(false));
    user.selectors.retain(is_granted);
    (user.needs_no_role && !user.selectors.is_empty()).then_some(user)
}

pub(super) fn selectors(user: &User) -> impl Iterator<Item = &Selector> {
    std::iter::once(&user.root).chain(&user.selectors)
}

fn grant_channels(all: &mut Vec<Patterns>, pattern: &Bytes, rights: ReadWrite) {
    // A client also needs its handshake, `PING` and `UNSUBSCRIBE`.
    find_or_add(all, APPLICATION);
    for commands in [rights.reads.then_some(SUBSCRIBER), rights.writes.then_some(PUBLISHER)]
        .into_iter()
        .flatten()
    {
        let channels = &mut find_or_add(all, commands).channels;
        if !channels.iter().any(|known| known == pattern || known == "*") {
            channels.push(pattern.clone());
        }
    }
}

fn find_or_add<'a>(all: &'a mut Vec<Patterns>, commands: &str) -> &'a mut Patterns {
    let at = all.iter().position(|it| it.is_for(commands)).unwrap_or(all.len());
    if at == all.len() {
        all.push(Patterns::new(commands));
    }
    &mut all[at]
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
