//! The parameters of a request's URL.

use std::time::Duration;

use quorate_frontend::duration;
use quorate_registry::layout::NAME_BYTES_MAX;

use super::Request;
use crate::call::{Call, Consistency, Query, ReadOptions, Seen};
use crate::failure::ConsulError;
use crate::filter::{Filter, schema};

const WAIT_DEFAULT: Duration = Duration::from_secs(5 * 60);
const WAIT_MAX: Duration = Duration::from_secs(10 * 60);
const PARAMS_MAX: usize = 128;

/// As in Consul, a call ignores the parameters that it does not know. These ask for other records than the call would give, so
/// they are refused, unless their value says that they are not used.
const REFUSED: [(&str, &[&str]); 8] = [
    ("ns", &["", "default", "*"]),
    ("partition", &["", "default"]),
    ("peer", &[""]),
    ("sameness-group", &[""]),
    ("connect", &["", "false"]),
    ("ingress", &["", "false"]),
    ("authmethod", &[""]),
    ("servicename", &[""]),
];

pub(super) struct Params(Vec<(String, String)>);

impl Params {
    pub(super) fn of(request: Request<'_>) -> Result<Self, ConsulError> {
        let pairs = form_urlencoded::parse(request.uri.query().unwrap_or_default().as_bytes());
        let params = Params(pairs.into_owned().take(PARAMS_MAX + 1).collect());
        if params.0.len() > PARAMS_MAX {
            return Err(ConsulError::invalid(format!(
                "a request has at most {PARAMS_MAX} parameters"
            )));
        }
        for (name, value) in &params.0 {
            if REFUSED.iter().any(|(refused, unused)| {
                *refused == name.as_str() && !unused.contains(&value.as_str())
            }) {
                return Err(ConsulError::unsupported(format_args!("the parameter {name:?}")));
            }
        }
        check_datacenter(request, params.get("dc").unwrap_or_default())?;
        Ok(params)
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    /// For flags whose value Consul ignores.
    pub(super) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// A flag that is true without a value.
    pub(super) fn switch(&self, name: &str) -> Result<bool, ConsulError> {
        match self.get(name) {
            Some("" | "1" | "t" | "T" | "true" | "True" | "TRUE") => Ok(true),
            None | Some("0" | "f" | "F" | "false" | "False" | "FALSE") => Ok(false),
            Some(_) => {
                Err(ConsulError::invalid(format!("Invalid value for ?{name}: write true or false")))
            }
        }
    }

    pub(super) fn number(&self, name: &str) -> Result<Option<u64>, ConsulError> {
        let invalid =
            |_| ConsulError::invalid(format!("Invalid {name}: write a number from 0 to 2^64 - 1"));
        self.get(name).map(|text| text.parse().map_err(invalid)).transpose()
    }

    pub(super) fn tags(&self) -> Vec<String> {
        self.all("tag").map(String::from).collect()
    }

    /// Consul also takes the spelling of its early versions.
    pub(super) fn separator(&self) -> &str {
        self.get("separator").or_else(|| self.get("seperator")).unwrap_or_default()
    }

    pub(super) fn filter(&self) -> Option<&str> {
        self.get("filter").filter(|text| !text.is_empty())
    }

    pub(super) fn node_meta(&self) -> Vec<(String, String)> {
        let pairs = self.all("node-meta").map(|pair| pair.split_once(':').unwrap_or((pair, "")));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    pub(super) fn read(&self, query: Query) -> Result<Call, ConsulError> {
        let options = self.options(&query)?;
        let query = match self.filter().zip(schema::of(&query)) {
            Some((text, record)) => {
                Filter::parse(text, record)
                    .map_err(|why| ConsulError::invalid(format!("Invalid filter: {why}")))?;
                Query::WithFilter(Box::new(query), text.into())
            }
            None => query,
        };
        Ok(Call::Read(query, options))
    }

    pub(super) fn options(&self, query: &Query) -> Result<ReadOptions, ConsulError> {
        // A blocking query keeps them in memory.
        if self
            .all("tag")
            .chain([self.separator()])
            .chain(self.all("node-meta"))
            .map(str::len)
            .sum::<usize>()
            > NAME_BYTES_MAX
        {
            return Err(ConsulError::invalid(format!(
                "the tags, the node-meta and the separator have at most {NAME_BYTES_MAX} bytes"
            )));
        }
        let consistency = match (self.has("stale") || self.has("cached"), self.has("consistent")) {
            (true, true) => {
                return Err(ConsulError::invalid(
                    "Cannot specify ?stale or ?cached with ?consistent, conflicting semantics.",
                ));
            }
            (_, false) if self.duration("max_stale")?.is_some() => Consistency::Bounded,
            (true, false) => Consistency::Stale,
            (false, _) => Consistency::Linearizable,
        };
        let seen = match (query, self.get("index")) {
            (Query::AgentService(_), _) => {
                self.get("hash").and_then(|hash| u64::from_str_radix(hash, 16).ok()).map(Seen::Hash)
            }
            (Query::AgentServices(_) | Query::AgentChecks(_), _) | (_, None | Some("")) => None,
            _ => self.number("index")?.map(Seen::Index),
        };
        let wait = self.duration("wait")?.map_or(WAIT_DEFAULT, |wait| wait.min(WAIT_MAX));
        Ok(ReadOptions { consistency, seen, wait, is_pretty: self.has("pretty") })
    }

    /// None if it is absent, empty or zero.
    fn duration(&self, name: &str) -> Result<Option<Duration>, ConsulError> {
        let Some(text) = self.get(name).filter(|text| !text.is_empty()) else { return Ok(None) };
        let invalid = || ConsulError::invalid(format!("Invalid {name} time: write it like 30s"));
        Ok(Some(duration::parse(text).ok_or_else(invalid)?).filter(|time| !time.is_zero()))
    }

    fn all<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}

pub(super) fn check_datacenter(request: Request<'_>, name: &str) -> Result<(), ConsulError> {
    match request.datacenter {
        Some(own) if !name.is_empty() && !name.eq_ignore_ascii_case(own) => {
            Err(ConsulError::internal(format!("No path to datacenter: there is only {own}")))
        }
        _ => Ok(()),
    }
}
