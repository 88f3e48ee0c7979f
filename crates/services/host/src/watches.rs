//! The `watches` of Consul's files: each calls a handler with the result of a read, at the start and after each change.

use std::sync::Arc;
use std::time::Duration;

use http::{Method, StatusCode};
use quorate_agent::{Networks, escaped_url};
use quorate_api_consul::decode::remove_field;
use quorate_frontend::{duration, tasks};
use quorate_registry::records::{Pair, Probe, Status};
use serde_json::{Map, Value};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::definitions::{Source, decode_call, escaped, objects};
use crate::files::take_text;
use crate::host::{HostAgent, State};
use crate::local_check::texts;
use crate::members::{MemberCall, index_of, json_of};
use crate::script;

const RETRY_AFTER: Duration = Duration::from_secs(2);
const HTTP_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) type Watching = Vec<(Watch, JoinHandle<()>)>;

#[derive(Clone, PartialEq)]
pub(crate) struct Watch {
    /// The read, with at least a `?`.
    path: String,
    token: String,
    /// Whether the handler gets the only entry of the list.
    is_one_key: bool,
    handler: Handler,
}

#[derive(Clone, PartialEq)]
enum Handler {
    Program(Vec<String>),
    Http(Box<Probe>),
}

impl Watch {
    pub(crate) fn read(
        mut fields: Map<String, Value>,
        networks: &Networks,
    ) -> Result<Self, String> {
        let kind = take_text(&mut fields, "Type")?.unwrap_or_default();
        let mut text = |name| take_text(&mut fields, name).map(|it| it.map(|text| escaped(&text)));
        let needed =
            |value: Option<String>, name| value.ok_or(format!("the type {kind} needs `{name}`"));
        let mut path = match kind.as_str() {
            "key" => format!("kv/{}?", unrooted(&needed(text("Key")?, "key")?)),
            "keyprefix" => format!("kv/{}?recurse", unrooted(&needed(text("Prefix")?, "prefix")?)),
            "services" | "nodes" => format!("catalog/{kind}?"),
            "service" => format!("health/service/{}?", needed(text("Service")?, "service")?),
            "checks" => match (text("Service")?, text("State")?) {
                (Some(_), Some(_)) => return Err("give either `service` or `state`".into()),
                (Some(service), None) => format!("health/checks/{service}?"),
                (None, state) => format!("health/state/{}?", state.as_deref().unwrap_or("any")),
            },
            _ => {
                return Err("type: write key, keyprefix, services, nodes, service or checks".into());
            }
        };
        for (name, param) in [("Datacenter", "dc"), ("Filter", "filter")] {
            path.extend(text(name)?.map(|value| format!("&{param}={value}")));
        }
        let tags = match remove_field(&mut fields, "Tag") {
            Some(Value::String(tag)) => vec![tag],
            list => list
                .map_or(Some(Vec::new()), |it| texts(&it))
                .ok_or("tag: write a text, or a list of texts")?,
        };
        path.extend(tags.iter().map(|it| format!("&tag={}", escaped(it))));
        for (name, param) in [("PassingOnly", "&passing"), ("Stale", "&stale")] {
            path.extend(take_flag(&mut fields, name)?.then_some(param));
        }
        decode_call(&Method::GET, &path, &[]).map_err(|it| it.text)?;
        let token = take_text(&mut fields, "Token")?.unwrap_or_default();
        let handler = Handler::take(&mut fields, networks)?;
        refuse_rest(&fields)?;
        Ok(Watch { path, token, is_one_key: kind == "key", handler })
    }
}

impl Handler {
    fn take(fields: &mut Map<String, Value>, networks: &Networks) -> Result<Self, String> {
        match take_text(fields, "HandlerType")?.as_deref() {
            Some("http") => {}
            None | Some("script") => {
                let args = match (remove_field(fields, "Args"), take_text(fields, "Handler")?) {
                    (Some(args), None) => texts(&args).filter(|it| !it.is_empty()),
                    (None, Some(line)) => Some(vec!["/bin/sh".into(), "-c".into(), line]),
                    _ => None,
                };
                return args
                    .map(Handler::Program)
                    .ok_or_else(|| "give either `args`, a list of texts, or `handler`".into());
            }
            Some(_) => return Err("handler_type: write script or http".into()),
        }
        let mut config = objects(fields, &["HttpHandlerConfig"])?.pop().unwrap_or_default();
        let mut headers =
            vec![Pair { name: "Content-Type".into(), value: "application/json".into() }];
        for (name, values) in objects(&mut config, &["Header"])?.into_iter().flatten() {
            let values = texts(&values).ok_or("header: write a list of texts for each name")?;
            headers.extend(values.into_iter().map(|value| Pair { name: name.clone(), value }));
        }
        let time = take_text(&mut config, "Timeout")?
            .map_or(Some(HTTP_TIMEOUT), |it| duration::parse(&it));
        let url = take_text(&mut config, "Path")?.ok_or("http_handler_config needs `path`")?;
        let probe = Probe {
            http: escaped_url(url.as_bytes()),
            method: take_text(&mut config, "Method")?.unwrap_or_else(|| "POST".into()),
            timeout_ms: time.ok_or("timeout: write a time like 10s")?.as_millis() as u64,
            tls_skip_verify: take_flag(&mut config, "TlsSkipVerify")?,
            headers,
            ..Probe::default()
        };
        refuse_rest(&config)?;
        networks.admit_probe(&probe)?;
        Ok(Handler::Http(Box::new(probe)))
    }
}

impl HostAgent {
    /// Starts and ends tasks, so that each watch of the files has one. An unchanged watch goes on.
    pub(crate) fn update_watches(self: &Arc<Self>) {
        let mut state = self.state();
        let State { settings, watching, .. } = &mut *state;
        for (_, task) in
            watching.extract_if(.., |(watch, _)| !settings.files.watches.contains(watch))
        {
            task.abort();
        }
        for watch in &settings.files.watches {
            if watching.iter().all(|(running, _)| running != watch) {
                watching.push((
                    watch.clone(),
                    tasks::spawn("watch", self.clone().keep_watching(watch.clone())),
                ));
            }
        }
    }

    async fn keep_watching(self: Arc<Self>, watch: Watch) {
        let (source, mut index, mut last) =
            (Source { token: watch.token.clone(), is_file: false }, 0, None);
        loop {
            let call =
                MemberCall::new(Method::GET, &watch.path, self.token_for(&source)).after(index);
            let read =
                self.members.send(&call).await.and_then(|response| match index_of(&response) {
                    Some(index) if response.status() == StatusCode::NOT_FOUND => {
                        Ok((index, Value::Null))
                    }
                    index => Ok((index.unwrap_or(1), json_of(&response)?)),
                });
            match read {
                Ok((new_index, mut result)) => {
                    index = new_index;
                    if watch.is_one_key {
                        result = result.get_mut(0).map(Value::take).unwrap_or_default();
                    }
                    let result = format!("{result}\n");
                    if last.as_ref() != Some(&result) {
                        self.handle(&watch, last.insert(result), index).await;
                    }
                }
                Err(why) => {
                    self.warn(&format!("the watch of {} has failed", watch.path), &why);
                    sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    async fn handle(&self, watch: &Watch, result: &str, index: u64) {
        let fault = match &watch.handler {
            Handler::Program(args) => match script::handle(args, result.into(), index).await {
                Ok((exit, _)) if exit.success() => return,
                Ok((exit, output)) => format!("{exit}: {}", output.escape_debug()),
                Err(error) => error.to_string(),
            },
            Handler::Http(probe) => {
                let mut probe = Probe { body: result.into(), ..Probe::clone(probe) };
                probe
                    .headers
                    .push(Pair { name: "X-Consul-Index".into(), value: index.to_string() });
                match self.connector.probe(&probe, Duration::from_millis(probe.timeout_ms)).await {
                    Some((Status::Passing, _)) => return,
                    finding => {
                        finding.map_or("the agent lacks files or memory".into(), |(_, why)| why)
                    }
                }
            }
        };
        self.warn(&format!("the handler of the watch of {} has failed", watch.path), &fault);
    }
}

/// As in Consul, an escaped key loses one leading slash.
fn unrooted(key: &str) -> &str {
    key.strip_prefix("%2F").unwrap_or(key)
}

fn take_flag(fields: &mut Map<String, Value>, name: &str) -> Result<bool, String> {
    remove_field(fields, name)
        .map_or(Some(false), |it| it.as_bool())
        .ok_or_else(|| format!("{name}: write true or false"))
}

fn refuse_rest(fields: &Map<String, Value>) -> Result<(), String> {
    fields.keys().next().map_or(Ok(()), |name| Err(format!("this watch takes no {name:?}")))
}
