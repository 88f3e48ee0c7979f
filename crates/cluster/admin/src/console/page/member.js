// The page of one member. Its figures are from that member's report and `/metrics`.
import { scrape } from "./api.js";
import { parameter } from "./browse.js";
import { leaderOf, mergeEvents } from "./cluster.js";
import { absent, card, empty, facts, h, heading, meter, notice, patch, table } from "./dom.js";
import { byCause, eventsTable } from "./events.js";
import { poller, state } from "./members.js";
import { charts, condition, role, version, windowChoice } from "./overview.js";
import { shardLists, shardsTable } from "./shards.js";
import { UNKNOWN, count, duration, many, size } from "./text.js";

const ROWS = 12;
const POOLS = [["requests", "Requests"], ["replies", "Replies"], ["subscriptions", "Subscriptions"], ["scripts", "Scripts"], ["script_data", "Data of large scripts"],
  ["peer_queues", "Messages to peers"]];
/** For each counter of errors, a name for a series with some labels. A series of successes gets none. */
const ERRORS = [
  ["grpc_server_handled_total", (it) => !["OK", "Canceled"].includes(it.grpc_code) && `etcd ${it.grpc_method}: ${it.grpc_code}`],
  ["quorate_redis_errors_total", (it) => `Redis: ${it.code}`],
  ["quorate_kafka_errors_total", (it) => `Kafka: ${it.code}`],
  ["quorate_consul_requests_total", (it) => it.code >= "4" && `Service registry: ${it.code}`],
  ["quorate_dns_errors_total", (it) => `DNS: ${it.code}`],
  ["quorate_login_failures_total", () => "Refused logins"],
  ["quorate_memory_pool_shortages_total", (it) => `Too little memory for ${it.pool}`],
  ["quorate_peer_disconnects_total", () => "Lost connections to peers"],
  ["quorate_damage_found_total", () => "Damaged replicas"],
];

export function memberPage(place) {
  const find = () => state.members.find((member) => member.name === parameter("name"));
  const [latestMetrics, latestShards] = [poller(() => scrape(find().origin)), shardLists()];
  /** The first counts of errors in each run of the member. */
  const firstErrors = new Map();
  const draw = () => {
    const member = find();
    if (!member) return patch(place, heading("Member"), h("section.card", empty("The cluster has no member of this name.")));
    const { value: metrics, problem } = member.report ? latestMetrics() : {};
    const started = valueOf(metrics, "process_start_time_seconds");
    if (metrics && !firstErrors.has(started)) firstErrors.set(started, new Map(errorsIn(metrics)));
    const isAbout = (event) => event.causes.includes(member.id) || event.text.split(/[\s,:]+/).includes(member.name);
    return patch(place, heading(`Member ${member.name}`, windowChoice()), summary(member, metrics),
      problem && notice("warning", `The metrics could not be read: ${problem.message}.`),
      charts(place, ["all", "cpu"], draw, [member]),
      metrics && [h("div.columns", memoryCard(metrics), diskCard(metrics)), errorsCard(errorsIn(metrics), firstErrors.get(started))],
      replicasCard(member, latestShards().all),
      card("Events", undefined, eventsTable(byCause(mergeEvents(state.members)).filter(isAbout).slice(0, ROWS), draw)));
  };
  return draw;
}

/** The value of a metric without labels, or of its series with this value of a label. */
const valueOf = (metrics, name, label) => metrics?.get(name)?.find((it) => !label || Object.values(it.labels).includes(label))?.value;

function summary(member, metrics) {
  const { report } = member;
  const troubles = new Set([...member.alarms, member.impaired ?? [], report?.troubles ?? []].flat());
  return h("section.card", [...troubles].map((it) => notice("bad", `${member.name}: ${it}.`)), facts([
    ["State", condition(member)], ["Role", role(member, leaderOf(state.members)?.member)], ["Zone", member.zone || absent("none")],
    ["Version", version(report)], ["Uptime", duration(report?.uptime_ms)], ["Id", BigInt(member.id).toString(16)],
    ["Client URLs", member.client_urls.join(" ") || UNKNOWN],
    metrics && ["Open files", `${count(valueOf(metrics, "process_open_fds"))} of ${count(valueOf(metrics, "process_max_fds"))}`]]));
}

const usageRow = ([name, used, limit]) => [name, size(used), limit > 0 && size(limit), limit > 0 && meter(used / limit, used > 0.9 * limit ? "warning" : "")];

function memoryCard(metrics) {
  const of = (name, pool) => valueOf(metrics, `quorate_memory_${name}_bytes`, pool);
  const resident = valueOf(metrics, "process_resident_memory_bytes");
  const uses = [["Caches", of("cache")], ["Write buffers", of("write_buffer")], ...POOLS.map(([pool, name]) => [name, of("pool_reserved", pool), of("pool", pool)])];
  // A reservation need not be in RAM yet.
  const rest = resident && Math.max(uses.reduce((left, [, used]) => left - (used ?? 0), resident), 0);
  return card("Memory", undefined, table("memory", ["Use", "#Size", "#Limit", ""],
    [[h("b", "The process"), resident, of("budget")], ...uses, ["Code, logs and the rest", rest]].map(usageRow)));
}

function diskCard(metrics) {
  const of = (name, label) => valueOf(metrics, name, label);
  const total = of("quorate_disk_size_bytes") || undefined;
  const keyspaces = (metrics.get("quorate_keyspace_size_bytes") ?? []).filter((it) => it.labels.keyspace !== "etcd")
    .map(({ labels, value }) => [labels.keyspace, value, of("quorate_keyspace_quota_bytes", labels.keyspace)]);
  return card("Disk", undefined, table("disk", ["Use", "#Size", "#Limit", ""], [[h("b", "The whole disk"), total && total - of("quorate_disk_free_bytes"), total],
    ["etcd", of("etcd_mvcc_db_total_size_in_bytes"), of("etcd_server_quota_backend_bytes")], ...keyspaces].map(usageRow)));
}

function errorsIn(metrics) {
  const all = ERRORS.flatMap(([metric, nameOf]) => (metrics.get(metric) ?? []).map((it) => [nameOf(it.labels), it.value]));
  return all.filter(([name, value]) => name && value > 0).sort((one, other) => other[1] - one[1]);
}

function errorsCard(errors, first) {
  const rows = errors.map(([name, value]) => [name, count(value), count(value - (first.get(name) ?? 0))]);
  return card("Errors", undefined, rows.length ? table("errors", ["Error", "#Since the start", "#Since this page was opened"], rows) : empty("No errors since the member started."));
}

function replicasCard(member, shards) {
  const own = shards.filter((shard) => shard.members?.includes(member.id));
  const rank = (shard) => 2 * Number(Boolean(shard.health)) + Number(shard.leader === member.id);
  const led = own.filter((shard) => shard.leader === member.id).length;
  return own.length > 0 && card("Replicas", absent(`${many(own.length, "replica")}, ${count(led)} as leader`),
    shardsTable(own.sort((one, other) => rank(other) - rank(one)).slice(0, ROWS)), own.length > ROWS && h("footer", h("a", { href: "#/shards" }, "All shards")));
}
