//! Parses the rules of a policy, in HCL or JSON.
//!
//! Both forms nest names around a text, so one parser reads them. These two have the same path `key`, `a`, `policy`:
//!
//! ```text
//! key "a" { policy = "read" }
//! {"key": {"a": {"policy": "read"}}}
//! ```

use std::collections::BTreeSet;

use quorate_kv::auth::policy::{Disposition, Resource, Rule};
use quorate_registry::layout::NAME_BYTES_MAX;
use quorate_registry::rights::builtin::NAMED_RESOURCES;
use quorate_registry::rights::rules::normalize;

use super::Scanner;
use crate::failure::ConsulError;

const DEPTH_MAX: usize = 8;
/// The names of a resource's kind, of the resource, and of the attribute.
const PATH_MAX: usize = 3;

struct Parser<'a> {
    tokens: Scanner<'a>,
    path: Vec<String>,
    rules: BTreeSet<Rule>,
    /// The rules of the last `acl`, and of the last `policy` in the current block. A repeated attribute replaces them.
    acl: Option<Rule>,
    policy: Option<Rule>,
}

/// The normalized rules that are stored with a policy.
pub(super) fn parse(text: &str) -> Result<Vec<Rule>, ConsulError> {
    let mut rules = parse_all(text)?;
    rules.retain(|it| it.resource() != Resource::Query);
    Ok(rules)
}

/// The rules about prepared queries in the text of a stored policy.
pub(crate) fn about_queries(text: &str) -> Vec<Rule> {
    let mut rules = parse_all(text).unwrap_or_default();
    rules.retain(|it| it.resource() == Resource::Query);
    rules
}

/// An unknown word is refused, because a misspelled denial would have no effect.
fn parse_all(text: &str) -> Result<Vec<Rule>, ConsulError> {
    let mut parser = Parser {
        tokens: Scanner::new(text),
        path: Vec::new(),
        rules: BTreeSet::new(),
        acl: None,
        policy: None,
    };
    parser.document().map_err(|why| {
        let line = parser.tokens.line();
        ConsulError::invalid(format!("Failed to parse ACL rules: line {line}: {why}"))
    })?;
    Ok(normalize(parser.rules.into_iter().collect()))
}

impl Parser<'_> {
    fn document(&mut self) -> Result<(), String> {
        if self.tokens.peek() == Some('{') {
            self.value(0)?;
        }
        while self.tokens.peek().is_some() {
            self.item(0)?;
        }
        self.rules.extend(self.acl.take());
        Ok(())
    }

    /// One or more names, and their value.
    fn item(&mut self, depth: usize) -> Result<(), String> {
        let outer = self.path.len();
        loop {
            let name = self.tokens.name()?;
            if self.path.len() == PATH_MAX || name.len() > NAME_BYTES_MAX {
                return Err("a name is too long, or nested too deeply".into());
            }
            self.path.push(name);
            if self.tokens.take("=") || self.tokens.take(":") || self.tokens.peek() == Some('{') {
                break;
            }
        }
        self.value(depth)?;
        self.path.truncate(outer);
        if outer < PATH_MAX - 1 {
            self.rules.extend(self.policy.take());
        }
        self.tokens.take(",");
        Ok(())
    }

    fn value(&mut self, depth: usize) -> Result<(), String> {
        if depth > DEPTH_MAX {
            return Err("the rules are nested too deeply".into());
        }
        if self.tokens.take("{") {
            if self.path.len() > 1 && self.tokens.peek() == Some('}') {
                return Err("a rule needs a policy".into());
            }
            while !self.tokens.take("}") {
                self.item(depth + 1)?;
            }
            self.rules.extend(self.policy.take());
        } else if self.tokens.take("[") {
            while !self.tokens.take("]") {
                self.value(depth + 1)?;
                self.tokens.take(",");
            }
        } else {
            let word = self.tokens.quoted()?.to_ascii_lowercase();
            self.set(rule(&self.path, &word)?);
        }
        Ok(())
    }

    /// As in Consul, the last value of an attribute counts, so a policy that is copied from there grants no more here.
    /// Unlike there, a denial stays.
    fn set(&mut self, rule: Option<Rule>) {
        let slot = match self.path.last().map(|it| it.to_ascii_lowercase()).as_deref() {
            Some("acl") => &mut self.acl,
            Some("policy") => &mut self.policy,
            _ => return,
        };
        let earlier = std::mem::replace(slot, rule);
        self.rules.extend(earlier.filter(|it| it.disposition() == Disposition::Deny));
    }
}

/// None for a rule about a part of Consul that the registry does not have.
fn rule(path: &[String], word: &str) -> Result<Option<Rule>, String> {
    let unknown = || format!("{:?} is no known rule", path.join(" "));
    let part = |place: usize| path.get(place).map(|it| it.to_ascii_lowercase()).unwrap_or_default();
    let (first, attribute) = (part(0), part(2));
    let (kind, is_prefix) =
        first.strip_suffix("_prefix").map_or((first.as_str(), false), |kind| (kind, true));
    let resource = match (kind, attribute.as_str()) {
        ("acl" | "operator" | "keyring" | "mesh" | "peering", _)
            if path.len() == 1 && !is_prefix =>
        {
            if word.is_empty() {
                return Ok(None);
            }
            (kind == "acl").then_some(Resource::Acl)
        }
        ("query", "policy") => Some(Resource::Query),
        ("event", "policy") | ("service", "intentions") => None,
        (_, "policy") => {
            Some(NAMED_RESOURCES.iter().find(|(name, _)| *name == kind).ok_or_else(unknown)?.1)
        }
        _ => return Err(unknown()),
    };
    let disposition = match word {
        "deny" => Disposition::Deny,
        "read" => Disposition::Read,
        "list" if kind == "key" => Disposition::List,
        "write" => Disposition::Write,
        _ => return Err(format!("{word:?} is no policy for {kind}; use read, write or deny")),
    };
    Ok(resource.map(|resource| {
        Rule::new(resource, path.get(1).map_or("", String::as_str), is_prefix, disposition)
    }))
}
