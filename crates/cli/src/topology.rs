//! `quorate shards topology`, and the zones and data nodes in the listings of other commands.

use clap::Args;
use quorate_client::Client;
use quorate_client::proto::shards::{Keyspace, Node, TopologyResponse, ZoneRisk};
use serde_json::{Value, json};

use crate::endpoints::EndpointArgs;
use crate::error::CliError;
use crate::output::{bytes, print_json};
use crate::print;
use crate::quoting::printable;
use crate::table::{self, Align};

/// How many shards a warning names.
const SHARDS_NAMED_MAX: usize = 8;

/// Show the zone and load of each member, the keyspaces, and what the loss of a zone would stop
#[derive(Debug, Args)]
pub(crate) struct TopologyArgs {
    /// Print a JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

/// The zones, data nodes and keyspaces of a cluster.
#[derive(Debug, Default)]
pub(crate) struct Topology(pub(crate) TopologyResponse);

impl Topology {
    /// Empty if the node does not tell: it may be an etcd or an earlier version, and the other listings work there too.
    pub(crate) async fn of(client: &Client) -> Self {
        Topology(client.topology().await.unwrap_or_default())
    }

    pub(crate) fn keyspaces(&self) -> &[Keyspace] {
        &self.0.keyspaces
    }

    /// A member's name, or its id if it has no name of its own.
    pub(crate) fn name(&self, id: u64) -> String {
        let node = self.0.nodes.iter().find(|it| it.id == id && self.named(&it.name).eq([id]));
        node.map_or_else(|| format!("{id:x}"), |node| printable(&node.name))
    }

    /// The names of some members, with blanks between them.
    pub(crate) fn names(&self, ids: &[u64]) -> String {
        Vec::from_iter(ids.iter().map(|id| self.name(*id))).join(" ")
    }

    /// The id of the member with this name or id. An id may also be that of a removed member.
    pub(crate) fn id_of(&self, text: &str) -> Result<u64, CliError> {
        let id = match Vec::from_iter(self.named(text))[..] {
            [] => u64::from_str_radix(text, 16).map_err(|_| "no member has"),
            [id] => Ok(id),
            _ => Err("several members have"),
        };
        id.map_err(|who| {
            CliError::Misuse(format!(
                "{who} the name {text:?}; `quorate member list` has names and ids"
            ))
        })
    }

    fn named(&self, name: &str) -> impl Iterator<Item = u64> {
        self.0.nodes.iter().filter(move |it| it.name == name && !name.is_empty()).map(|it| it.id)
    }

    pub(crate) fn is_data_node(&self, id: u64) -> bool {
        self.0.nodes.iter().any(|node| node.id == id && node.is_data_node)
    }

    pub(crate) fn zone(&self, id: u64) -> Option<&str> {
        let node = self.0.nodes.iter().find(|node| node.id == id && !node.zone.is_empty());
        node.map(|node| node.zone.as_str())
    }

    /// A warning if drains leave too few members for the replicas that are wanted.
    pub(crate) fn drain_warning(&self, draining: &[u64]) -> Option<String> {
        let holds = |it: &&Node| (it.is_data_node || !it.is_learner) && !draining.contains(&it.id);
        let (left, wanted) = (
            self.0.nodes.iter().filter(holds).count(),
            self.keyspaces().iter().map(|it| it.replicas).max()?,
        );
        (left < wanted as usize).then(|| format!("warning: shards will have only {left} of their {wanted} replicas; add or undrain members\n"))
    }

    pub(crate) fn has_zones(&self) -> bool {
        self.0.nodes.iter().any(|node| !node.zone.is_empty())
    }

    /// Renders a table. If the cluster has zones, a last column has those of each row's members.
    pub(crate) fn table(
        &self,
        header: &[(&str, Align)],
        title: &str,
        rows: impl Iterator<Item = (Vec<String>, Vec<u64>)>,
    ) -> String {
        let mut header = header.to_vec();
        header.extend(self.has_zones().then_some((title, Align::Left)));
        let row = |(mut cells, members): (Vec<String>, Vec<u64>)| {
            let zones: Vec<&str> = members.iter().map(|id| self.zone(*id).unwrap_or("-")).collect();
            cells.extend(self.has_zones().then(|| zones.join(" ")));
            cells
        };
        table::render(&header, &rows.map(row).collect::<Vec<_>>())
    }

    /// Adds the zones of a shard's members to its JSON, if the cluster has zones.
    pub(crate) fn with_zones(&self, mut shard: Value, members: &[u64]) -> Value {
        if self.has_zones() {
            shard["zones"] = members.iter().map(|id| self.zone(*id)).collect();
        }
        shard
    }

    /// A line for each reason why the cluster may not survive the loss of a zone.
    pub(crate) fn warnings(&self) -> String {
        let mut lines: Vec<String> = self.0.risks.iter().flat_map(warnings_of).collect();
        let unzoned = self.0.nodes.iter().filter(|it| it.zone.is_empty() && !it.name.is_empty());
        let unzoned: Vec<&str> = unzoned.map(|node| node.name.as_str()).collect();
        if self.has_zones() && !unzoned.is_empty() {
            lines.push(format!(
                "these members have no zone: {}; restart them with --zone",
                unzoned.join(", ")
            ));
        }
        lines.iter().map(|line| format!("warning: {}\n", printable(line))).collect()
    }
}

/// `quorate shards topology`
pub(crate) fn run(args: &TopologyArgs) -> Result<(), CliError> {
    let mut answer = args.endpoints.call(async |client| client.topology().await)?;
    answer.nodes.sort_by(|one, other| (&one.zone, &one.name).cmp(&(&other.zone, &other.name)));
    if args.json {
        return print_json(as_json(&answer));
    }
    let tables = format!("{}\n{}", node_table(&answer.nodes), keyspace_table(&answer.keyspaces));
    print(&(tables + &Topology(answer).warnings()))
}

/// A member's part in the cluster, in a word or two.
pub(crate) fn state(name: &str, is_learner: bool, is_data_node: bool) -> &'static str {
    match (name, is_learner, is_data_node) {
        ("", ..) => "not started",
        (_, true, true) => "data node",
        (_, true, false) => "learner",
        (_, false, _) => "voter",
    }
}

fn warnings_of(ZoneRisk { zone, stops_cluster, shards }: &ZoneRisk) -> Vec<String> {
    let mut lines = Vec::new();
    if *stops_cluster {
        lines.push(format!("the loss of zone {zone} would stop the cluster; spread the voters evenly over three zones"));
    }
    if !shards.is_empty() {
        let mut named: Vec<_> = shards.iter().take(SHARDS_NAMED_MAX).map(u32::to_string).collect();
        if shards.len() > named.len() {
            named.push(format!("and {} more", shards.len() - named.len()));
        }
        lines.push(format!(
            "the loss of zone {zone} would stop these shards: {}; unless they are pinned or about to move, add or undrain members in \
             other zones, and use 3 replicas or more",
            named.join(", ")
        ));
    }
    lines
}

fn node_table(nodes: &[Node]) -> String {
    let or_dash = |text: &str| if text.is_empty() { "-".into() } else { text.to_owned() };
    let has_load = nodes.iter().any(|node| node.load > 0);
    let row = |node: &Node| {
        let mut cells = vec![
            or_dash(&node.zone),
            or_dash(&node.name),
            format!("{:x}", node.id),
            state(&node.name, node.is_learner, node.is_data_node).into(),
            node.replicas.to_string(),
            // Small shards report no size.
            if node.bytes == 0 {
                "-".into()
            } else {
                bytes(i64::try_from(node.bytes).unwrap_or(i64::MAX))
            },
        ];
        cells.extend(has_load.then(|| node.load.to_string()));
        cells
    };
    let mut header = ["zone", "name", "id", "role"].map(|title| (title, Align::Left)).to_vec();
    header.extend([("replicas", Align::Right), ("size", Align::Right)]);
    header.extend(has_load.then_some(("load", Align::Right)));
    table::render(&header, &nodes.iter().map(row).collect::<Vec<_>>())
}

fn keyspace_table(keyspaces: &[Keyspace]) -> String {
    let row = |Keyspace { name, kind, replicas, shards }: &Keyspace| {
        vec![name.clone(), kind.clone(), shards.to_string(), replicas.to_string()]
    };
    let header = [
        ("keyspace", Align::Left),
        ("kind", Align::Left),
        ("shards", Align::Right),
        ("wanted replicas", Align::Right),
    ];
    table::render(&header, &keyspaces.iter().map(row).collect::<Vec<_>>())
}

fn as_json(TopologyResponse { nodes, keyspaces, risks }: &TopologyResponse) -> Value {
    let node = |node: &Node| {
        json!({
            "id": node.id,
            "name": node.name,
            "zone": node.zone,
            "is_learner": node.is_learner,
            "is_data_node": node.is_data_node,
            "replicas": node.replicas,
            "bytes": node.bytes,
            "load": node.load,
        })
    };
    let keyspace = |keyspace: &Keyspace| {
        let Keyspace { name, kind, replicas, shards } = keyspace;
        json!({ "name": name, "kind": kind, "replicas": replicas, "shards": shards })
    };
    let risk = |risk: &ZoneRisk| {
        let ZoneRisk { zone, stops_cluster, shards } = risk;
        json!({ "zone": zone, "stops_cluster": stops_cluster, "shards": shards })
    };
    json!({
        "nodes": nodes.iter().map(node).collect::<Value>(),
        "keyspaces": keyspaces.iter().map(keyspace).collect::<Value>(),
        "risks": risks.iter().map(risk).collect::<Value>(),
    })
}
