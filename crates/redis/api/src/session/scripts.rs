//! What a connection adds to the call of a script, and what it takes off the reply.

use bytes::Bytes;
use quorate_redis::script::Call;

use super::state::Session;
use crate::resp::value::{ErrorText, Value};
use crate::scripting::{calls, source, trace};

impl Session {
    /// A call with the options of this connection and its node, and without a script.
    pub(super) fn call_options(&self) -> Call {
        Call {
            scope: self.port.scope(),
            rules: self.script_rules(),
            reports_reads: self.caches_reply(),
            reports_commands: self.service.monitoring.monitors.has_any(),
            extra_ms: self.service.scripts.extra_ms(),
            length_max: self.service.length_max(),
            ..Call::default()
        }
    }

    /// Gives the registry the text of a call's script, or [gets it from there](calls::look_up).
    pub(super) async fn prepare_call(
        &self,
        name: &str,
        request: &[Bytes],
        has_catalog: &mut bool,
    ) -> Result<(), ErrorText> {
        if let ("eval" | "eval_ro", [_, text, ..]) = (name, request)
            && source::check_length(text).is_ok()
            && self.access.is_confirmed()
        {
            self.service.scripts.sharing.share(text).await;
        }
        calls::look_up(&self.service.scripts, request, has_catalog).await
    }

    /// Takes a script's reports off a reply. `place` is that of the command in its transaction, or else 0.
    pub(super) fn take_reports(&mut self, place: usize, mut reply: Value) -> Value {
        while let Some(call) = trace::take_command(&mut reply) {
            self.observer.script_commands.push((place, call));
        }
        let mut reply = self.track_script(reply);
        calls::explain_refused_write(&self.service.scripts, &mut reply);
        reply
    }

    /// Shows the monitors the commands of the script at a place. They follow the script's own line.
    pub(super) fn show_script_at(&self, place: usize) {
        let all = &self.observer.script_commands;
        let rest = &all[all.partition_point(|it| it.0 < place)..];
        for (_, call) in rest.iter().take_while(|it| it.0 == place) {
            self.service.monitoring.monitors.show_from("lua", call, &self.service.hub.limits);
        }
    }

    /// The same for a script outside a transaction.
    pub(super) fn show_script(&mut self) {
        if !self.observer.script_commands.is_empty() {
            self.show_script_at(0);
            self.observer.script_commands = Vec::new();
        }
    }
}
