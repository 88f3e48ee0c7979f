//! `quorate acl`: what the users of the Kafka API may do.

use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use quorate_command::error::CliError;
use quorate_command::{complain, wait_for};
use quorate_core::StableSort;
use quorate_kafka_catalog::is_topic_name;
use quorate_kafka_wire::messages::{
    AclCreation, CreateAclsRequest, DeleteAclsFilter, DeleteAclsRequest, DescribeAclsRequest,
};
use quorate_kv::auth::acl::{
    self, Acl, CLUSTER_NAME, Effect, Pattern, ResourceType, USER_PREFIX, WILDCARD,
};
use quorate_quoting::printable;
use quorate_terminal::table::Align;
use serde_json::Value;

use crate::brokers::{Brokers, KafkaArgs, check_message};
use crate::rows::RowFormat;

/// Kafka's numbers for any value in a filter, and for all patterns that match a name.
const ANY: i8 = 1;
const MATCH: i8 = 2;
const NOT_ENFORCED: &str = "the ACLs are stored, but have no effect yet: authentication is off, so every client may do everything. \
    Run `quorate user add root && quorate auth enable`.";

/// Allow or deny users of the Kafka API to use topics and groups
#[derive(Debug, Args)]
#[command(
    after_help = "ACLs have an effect after `quorate auth enable`. The role root needs none.\n\nExamples:\n  \
quorate acl add shop --allow write --topic orders\n  \
quorate acl add billing --allow read --topic orders --group billing\n  \
quorate acl list --topic orders\n  quorate acl delete billing"
)]
pub struct AclArgs {
    #[command(subcommand)]
    command: AclCommand,

    #[command(flatten)]
    connection: KafkaArgs,
}

#[derive(Debug, Subcommand)]
enum AclCommand {
    /// Add an ACL for each operation and resource
    #[command(group(ArgGroup::new("operations").args(["allow", "deny"]).required(true).multiple(true)))]
    #[command(group(ArgGroup::new("resources").required(true).multiple(true)
        .args(["topic", "group", "transactional_id", "cluster"])))]
    #[command(
        after_help = "Example:\n  quorate acl add billing --allow read --topic orders --group billing"
    )]
    Add {
        /// The user, or * for all users
        name: String,
        #[command(flatten)]
        choice: Choice,
    },
    /// List the ACLs that match all given flags. With a user or a resource, wildcards and prefixes that cover it are included
    #[command(after_help = "Example:\n  quorate acl list --topic orders")]
    List {
        /// The user
        name: Option<String>,
        #[command(flatten)]
        choice: Choice,
    },
    /// Delete the ACLs of a user that match all given flags exactly
    #[command(after_help = "Example:\n  quorate acl delete billing --topic orders")]
    Delete {
        /// The user, or * for the ACLs that are for all users
        name: String,
        #[command(flatten)]
        choice: Choice,
    },
}

#[derive(Debug, Args)]
struct Choice {
    /// Operations that are allowed
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    allow: Vec<Operation>,

    /// Operations that are denied, whatever other ACLs allow
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    deny: Vec<Operation>,

    /// A topic, or * for all; may be repeated
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,

    /// A consumer group, or * for all; may be repeated
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,

    /// A transactional id, or * for all; may be repeated
    #[arg(long, value_name = "NAME")]
    transactional_id: Vec<String>,

    /// The cluster: its ACLs, its credentials and its brokers
    #[arg(long, conflicts_with = "prefix")]
    cluster: bool,

    /// The names of the resources are prefixes
    #[arg(long)]
    prefix: bool,

    /// The client's IP address, or its network such as 10.0.0.0/8 [default: all]
    #[arg(long)]
    host: Option<String>,

    #[command(flatten)]
    format: RowFormat,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Operation {
    All = acl::Operation::All as isize,
    Read = acl::Operation::Read as isize,
    Write = acl::Operation::Write as isize,
    Create = acl::Operation::Create as isize,
    Delete = acl::Operation::Delete as isize,
    Alter = acl::Operation::Alter as isize,
    Describe = acl::Operation::Describe as isize,
    ClusterAction = acl::Operation::ClusterAction as isize,
    DescribeConfigs = acl::Operation::DescribeConfigs as isize,
    AlterConfigs = acl::Operation::AlterConfigs as isize,
    IdempotentWrite = acl::Operation::IdempotentWrite as isize,
}

/// `quorate acl`
pub fn run(AclArgs { command, connection }: AclArgs) -> Result<(), CliError> {
    wait_for(async {
        let brokers = &mut connection.connect().await?;
        match command {
            AclCommand::Add { name, choice } => {
                show(add(brokers, choice.filters(Some(&name))).await?, choice.format)
            }
            AclCommand::List { name, choice } => {
                let mut filters = choice.filters(name.as_deref());
                filters.extend(name.iter().flat_map(|_| choice.filters(Some(WILDCARD))));
                show(list(brokers, filters).await?, choice.format)
            }
            AclCommand::Delete { name, choice } => {
                show(delete(brokers, choice.filters(Some(&name))).await?, choice.format)
            }
        }
    })
}

impl Choice {
    /// One filter for each operation and resource. What is not given matches everything.
    fn filters(&self, user: Option<&str>) -> Vec<DeleteAclsFilter> {
        let cluster = Vec::from_iter(self.cluster.then(|| CLUSTER_NAME.to_owned()));
        let mut resources = Vec::new();
        for (resource_type, names) in [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
            (ResourceType::Cluster, &cluster),
        ] {
            resources.extend(names.iter().map(|name| (resource_type as i8, Some(name))));
        }
        let pattern = match (self.prefix, resources.is_empty()) {
            (true, _) => Pattern::Prefixed as i8,
            (false, true) => ANY,
            (false, false) => Pattern::Literal as i8,
        };
        if resources.is_empty() {
            resources.push((ANY, None));
        }
        let mut rules =
            Vec::from_iter(self.allow.iter().map(|it| (*it as i8, Effect::Allow as i8)));
        rules.extend(self.deny.iter().map(|it| (*it as i8, Effect::Deny as i8)));
        if rules.is_empty() {
            rules.push((ANY, ANY));
        }
        // Kafka's tools write the prefix, and no user's name has a colon on the command line.
        let user = user.map(|user| user.strip_prefix(USER_PREFIX).unwrap_or(user));
        let mut filters = Vec::new();
        for (resource_type_filter, name) in resources {
            filters.extend(rules.iter().map(|&(operation, permission_type)| DeleteAclsFilter {
                resource_type_filter,
                resource_name_filter: name.cloned(),
                pattern_type_filter: pattern,
                principal_filter: user.map(|user| format!("{USER_PREFIX}{user}")),
                host_filter: self.host.clone(),
                operation,
                permission_type,
            }));
        }
        filters
    }
}

async fn add(brokers: &mut Brokers, wanted: Vec<DeleteAclsFilter>) -> Result<Vec<Acl>, CliError> {
    let creations = wanted.into_iter().map(|it| AclCreation {
        resource_type: it.resource_type_filter,
        resource_name: it.resource_name_filter.unwrap_or_default(),
        resource_pattern_type: it.pattern_type_filter,
        principal: it.principal_filter.unwrap_or_default(),
        host: it.host_filter.unwrap_or(WILDCARD.into()),
        operation: it.operation,
        permission_type: it.permission_type,
    });
    let request = CreateAclsRequest { creations: creations.collect() };
    let acls = Vec::from_iter(request.creations.iter().cloned().map(|it| {
        let resource = (it.resource_type, it.resource_pattern_type, it.resource_name);
        acl_of(resource, it.principal, it.host, (it.operation, it.permission_type))
    }));
    // The broker would add the valid ones.
    if let Some(fault) = acls.iter().find_map(Acl::fault) {
        return Err(CliError::Misuse(fault.into()));
    }
    if let Some(acl) = acls.iter().find(|it| matches_no_topic(it)) {
        return Err(CliError::Misuse(format!(
            "--topic {}: this would match no topic. Give a name, the beginning of names with --prefix, or * alone",
            printable(&acl.name)
        )));
    }
    // A broker remarks on an ACL that it does not enforce. Earlier versions do not.
    let mut has_remark = false;
    for result in brokers.any(3, &request).await?.results {
        has_remark |= result.error_message.as_ref().is_some_and(|it| !it.is_empty());
        check_message(result.error_code, result.error_message, "ACLs")?;
    }
    if has_remark || brokers.is_authentication_off().await {
        complain(NOT_ENFORCED);
    }
    Ok(acls)
}

/// Brokers accept a name such as `shop-*`, as Kafka's do. But a denial with it would deny nothing.
fn matches_no_topic(acl: &Acl) -> bool {
    let can_match = match acl.pattern() {
        Pattern::Literal => acl.name == WILDCARD || is_topic_name(&acl.name),
        Pattern::Prefixed => is_topic_name(&acl.name) || is_topic_name(&format!("{}a", acl.name)),
    };
    acl.resource_type() == ResourceType::Topic && !can_match
}

async fn list(brokers: &mut Brokers, filters: Vec<DeleteAclsFilter>) -> Result<Vec<Acl>, CliError> {
    let (mut acls, mut has_remark) = (Vec::new(), false);
    for filter in filters {
        let is_literal = filter.pattern_type_filter == Pattern::Literal as i8;
        let request = DescribeAclsRequest {
            resource_type_filter: filter.resource_type_filter,
            resource_name_filter: filter.resource_name_filter,
            pattern_type_filter: if is_literal { MATCH } else { filter.pattern_type_filter },
            principal_filter: filter.principal_filter,
            host_filter: filter.host_filter,
            operation: filter.operation,
            permission_type: filter.permission_type,
        };
        let response = brokers.any(3, &request).await?;
        has_remark |= response.error_message.as_ref().is_some_and(|it| !it.is_empty());
        check_message(response.error_code, response.error_message, "ACLs")?;
        for of in response.resources {
            acls.extend(of.acls.into_iter().map(|it| {
                let resource = (of.resource_type, of.pattern_type, of.resource_name.clone());
                acl_of(resource, it.principal, it.host, (it.operation, it.permission_type))
            }));
        }
    }
    if has_remark {
        complain(NOT_ENFORCED);
    }
    Ok(acls)
}

async fn delete(
    brokers: &mut Brokers,
    filters: Vec<DeleteAclsFilter>,
) -> Result<Vec<Acl>, CliError> {
    let mut acls = Vec::new();
    for result in brokers.any(3, &DeleteAclsRequest { filters }).await?.filter_results {
        check_message(result.error_code, result.error_message, "ACLs")?;
        for it in result.matching_acls {
            check_message(it.error_code, it.error_message, "ACLs")?;
            let resource = (it.resource_type, it.pattern_type, it.resource_name);
            acls.push(acl_of(resource, it.principal, it.host, (it.operation, it.permission_type)));
        }
    }
    if acls.is_empty() {
        return Err(CliError::NotDone("no ACL matches; `quorate acl list` shows them".into()));
    }
    Ok(acls)
}

fn acl_of(
    (resource_type, pattern, name): (i8, i8, String),
    principal: String,
    host: String,
    (operation, effect): (i8, i8),
) -> Acl {
    let [resource_type, pattern, operation, effect] =
        [resource_type, pattern, operation, effect].map(i32::from);
    Acl { resource_type, pattern, name, principal, host, operation, effect }
}

fn show(acls: Vec<Acl>, format: RowFormat) -> Result<(), CliError> {
    let row = |acl: Acl| {
        let operation = Operation::value_variants().iter().find(|it| **it as i32 == acl.operation);
        let operation = operation.and_then(ValueEnum::to_possible_value);
        let resource = match acl.resource_type() {
            ResourceType::Topic => "topic",
            ResourceType::Group => "group",
            ResourceType::Cluster => "cluster",
            ResourceType::TransactionalId => "transactional-id",
        };
        let pattern = if acl.pattern() == Pattern::Prefixed { " prefix" } else { "" };
        vec![
            acl.principal.strip_prefix(USER_PREFIX).unwrap_or(&acl.principal).to_owned(),
            format!("{resource}{pattern}"),
            acl.name.clone(),
            if acl.effect() == Effect::Allow { "allow" } else { "deny" }.to_owned(),
            operation.map_or(acl.operation.to_string(), |it| it.get_name().to_owned()),
            acl.host,
        ]
    };
    let mut rows: Vec<_> = acls.into_iter().map(row).collect();
    rows.stable_sort();
    rows.dedup();
    let header = ["user", "resource", "name", "effect", "operation", "host"];
    let objects = rows.into_iter().map(|cells| Value::from_iter(header.into_iter().zip(cells)));
    format.print(&header.map(|title| (title, Align::Left)), objects.collect())
}
