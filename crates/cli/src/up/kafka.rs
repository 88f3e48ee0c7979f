//! The Kafka API of a local cluster: whether it is served, and on which ports.
//!
//! Only the cluster on the default ports serves it unasked, and only that one takes Kafka's port 9092. So clusters on other
//! base ports can run side by side, each within its own ports.

use clap::{ArgAction, Args};
use quorate_server::Settings;

use crate::error::CliError;
use crate::numbers;
use crate::up::layout::{DEFAULT_BASE_PORT, Layout};
use crate::up::redis::setting;

/// An offset among the ten ports of each node.
const NEAR_OFFSET: u16 = 6;

#[derive(Debug, Args)]
pub(super) struct KafkaFlags {
    /// Serve the Kafka API [default: QUORATE_KAFKA, or what DIR has, or true on the default base port]
    #[arg(long, value_name = "BOOL", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    kafka: Option<bool>,

    /// How far above its client port a node's Kafka port is [default: 6713 on the default base port, for 9092; else 6]
    #[arg(long, value_name = "N")]
    kafka_port_offset: Option<u16>,
}

impl KafkaFlags {
    /// Records the choice in the layout, whose Redis ports are settled. Returns a notice if the usual ports are taken, or a
    /// flag has no effect. An explicit offset never moves.
    pub(super) fn apply(&self, layout: &mut Layout) -> Result<Option<String>, CliError> {
        let is_asked = setting(self.kafka, "KAFKA", "true or false", numbers::switch)?;
        layout.kafka = is_asked.unwrap_or(layout.kafka);
        if !layout.kafka {
            let notice =
                "The Kafka API is off, so --kafka-port-offset has no effect; add --kafka.\n";
            return Ok(self.kafka_port_offset.map(|_| notice.into()));
        }
        let number = |text: &str| numbers::whole(text)?.try_into().ok();
        let explicit =
            setting(self.kafka_port_offset, "KAFKA_PORT_OFFSET", "a number up to 65535", number)?;
        let default = match layout.members[0].client_port {
            DEFAULT_BASE_PORT => Settings::default().kafka_port_offset,
            _ => NEAR_OFFSET,
        };
        let wanted = explicit.or(layout.kafka_port_offset).unwrap_or(default);
        let Err(conflict) = check_offset(layout, wanted) else {
            layout.kafka_port_offset = Some(wanted);
            return Ok(None);
        };
        let mut others = [default, NEAR_OFFSET, 7, 8, 9].into_iter().filter(|_| explicit.is_none());
        let offset =
            others.find(|offset| check_offset(layout, *offset).is_ok()).ok_or_else(|| {
                CliError::NotDone(format!(
                    "the Kafka API {conflict}; give another --kafka-port-offset, or --kafka=false"
                ))
            })?;
        layout.kafka_port_offset = Some(offset);
        Ok(Some(format!(
            "The Kafka API {conflict}. This cluster now has --kafka-port-offset {offset}. \
             To go back, give --kafka-port-offset {wanted}.\n"
        )))
    }
}

/// Checks the Kafka port of every node. The error continues a sentence that begins with "the Kafka API".
fn check_offset(layout: &Layout, offset: u16) -> Result<(), String> {
    layout.members.iter().try_for_each(|member| layout.free_port(member, offset).map(drop))
}
