//! `quorate topic settings`: the cluster's settings under Kafka's names.

use clap::Args;
use quorate_command::error::CliError;
use quorate_kafka_wire::messages::{
    DescribeConfigsRequest, DescribeConfigsResource, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResource, IncrementalAlterableConfig,
};
use quorate_terminal::table::Align;
use serde_json::json;

use super::{DELETE, SET, name_and_value};
use crate::brokers::{Brokers, check_message};
use crate::rows::RowFormat;

/// Kafka's number for a broker among resources.
const BROKER_RESOURCE: i8 = 4;
const SUBJECT: &str = "the cluster's settings";

#[derive(Debug, Args)]
pub(super) struct SettingsArgs {
    /// Change a setting, such as log.retention.ms=-1; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = name_and_value)]
    config: Vec<(String, String)>,

    /// Undo the change of a setting; may be repeated
    #[arg(long, value_name = "NAME")]
    delete_config: Vec<String>,

    #[command(flatten)]
    format: RowFormat,
}

/// Shows the settings that it has changed, or else all.
pub(super) async fn run(brokers: &mut Brokers, args: SettingsArgs) -> Result<(), CliError> {
    let set = args.config.into_iter().map(|(name, value)| (name, SET, Some(value)));
    let configs: Vec<_> = set
        .chain(args.delete_config.into_iter().map(|name| (name, DELETE, None)))
        .map(|(name, config_operation, value)| IncrementalAlterableConfig {
            name,
            config_operation,
            value,
        })
        .collect();
    let described = DescribeConfigsResource {
        resource_type: BROKER_RESOURCE,
        resource_name: brokers.metadata(None).await?.controller_id.to_string(),
        configuration_keys: Some(configs.iter().map(|it| it.name.clone()).collect()),
    };
    if !configs.is_empty() {
        let all = IncrementalAlterConfigsResource {
            resource_type: BROKER_RESOURCE,
            resource_name: String::new(),
            configs,
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![all], validate_only: false };
        let result = brokers.any(1, &request).await?.responses.pop().unwrap_or_default();
        check_message(result.error_code, result.error_message, SUBJECT)?;
    }
    let request = DescribeConfigsRequest { resources: vec![described], ..Default::default() };
    let result = brokers.any(4, &request).await?.results.pop().unwrap_or_default();
    check_message(result.error_code, result.error_message, SUBJECT)?;
    let rows = result.configs.into_iter().map(|config| {
        let source = match config.config_source {
            2 => "changed for a broker",
            3 => "changed",
            4 => "start",
            _ => "default",
        };
        json!({ "setting": config.name, "value": config.value, "source": source })
    });
    args.format.print(&["setting", "value", "source"].map(|it| (it, Align::Left)), rows.collect())
}
