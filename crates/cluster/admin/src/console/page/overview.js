// The pages Overview and Metrics. Each is drawn again after every report.
import { chart } from "./chart.js";
import { bestReport, isRunning, leaderOf, mergeEvents, shardHealth, witnessOf } from "./cluster.js";
import { absent, badge, card, choice, facts, h, heading, patch, table, withCode } from "./dom.js";
import { byCause, eventsTable } from "./events.js";
import { memberChip, refresh, state } from "./members.js";
import { UNKNOWN, clock, count, duration, size } from "./text.js";

const WINDOWS = [[300, "5 min"], [3600, "1 hour"], [86_400, "24 hours"]];
const PERCENTILES = [["p50_ms", "Median"], ["p99_ms", "99th percentile"]];
/** The title of each series, and what it counts. */
const SERIES = new Map([
  ["all", ["All clients", "requests"]], ["etcd-reads", ["etcd reads", "requests"]], ["etcd-writes", ["etcd writes and transactions", "requests"]],
  ["redis", ["Redis", "commands"]], ["kafka", ["Kafka", "requests"]], ["consul", ["Service registry", "requests"]], ["disk", ["Disk", "syncs of the log"]],
]);
const EVENTS_IN_OVERVIEW = 6;
/** From this width on, two charts stand side by side. The others are the gap and the padding in the style sheet. */
const [TWO_CHARTS_PIXELS, GAP_PIXELS, PADDING_PIXELS] = [720, 16, 34];

let seconds = WINDOWS[0][0];
let percentile = "p99_ms";

export function overviewPage(place) {
  const draw = () => {
    patch(place, h("h1.unseen", "Overview"), tiles(), card("Members", undefined, membersTable()), backupCard(),
      h("header.heading", h("h2", "Load"), windowChoice()), charts(place, ["all"], draw),
      card("Latest events", h("a", { href: "#/events" }, "All events"), eventsTable(byCause(mergeEvents(state.members)).slice(0, EVENTS_IN_OVERVIEW), draw)),
      openingsCard());
  };
  return draw;
}

export function metricsPage(place) {
  const draw = () => {
    const served = new Set(state.members.flatMap((member) => member.history?.series.map((series) => series.name) ?? []));
    const choosePercentile = (chosen) => {
      percentile = chosen;
      draw();
    };
    patch(place, heading("Metrics", choice("Latency", PERCENTILES, percentile, choosePercentile), windowChoice()),
      charts(place, [...SERIES.keys(), "cpu"].filter((name) => name === "all" || served.has(name)), draw),
      h("p.footnote", "Each member measures the requests that it answers, and keeps their history until it restarts."));
  };
  return draw;
}

export function windowChoice() {
  return choice("Time", WINDOWS, seconds, (chosen) => {
    state.historySeconds = seconds = chosen;
    refresh();
  });
}

export function charts(place, names, redraw, members = state.members) {
  state.historySeconds = seconds;
  const columns = place.clientWidth >= TWO_CHARTS_PIXELS ? 2 : 1;
  const width = Math.floor((place.clientWidth - GAP_PIXELS * (columns - 1)) / columns) - PADDING_PIXELS;
  const latency = `ms, ${new Map(PERCENTILES).get(percentile).toLowerCase()}`;
  return h(`div.charts.columns-${columns}`, names.map((series) => {
    if (series === "cpu") {
      const wide = columns * (width + PADDING_PIXELS + GAP_PIXELS) - GAP_PIXELS - PADDING_PIXELS;
      return chart({ title: "CPU", unit: "percent of one core", series, field: "per_second", width: wide, redraw, members });
    }
    const [title, counted] = SERIES.get(series);
    return [chart({ title, unit: `${counted} per second`, series, field: "per_second", width, redraw, members }),
      chart({ title: `${title}: latency`, unit: latency, series, field: percentile, width, redraw, members })];
  }));
}

function tiles() {
  const { members } = state;
  const [leader, health] = [leaderOf(members), shardHealth(members)];
  const running = members.filter((member) => isRunning(members, member)).length;
  const rates = members.map((member) => member.report?.requests_per_second).filter((rate) => typeof rate === "number");
  const isKnown = members.some((member) => member.report);
  const tile = (name, title, tone, value, note) => h(`div.card.tile.${tone}`, { "data-tile": name }, h("h2", title), h("b", value), h("span", note));
  const shardsTile = (name, title, tone, number) => (health
    ? tile(name, title, number ? tone : "", count(number), health.total ? `of ${count(health.total)} shards` : "the cluster has no shards")
    : tile(name, title, "", UNKNOWN, "not known"));
  const isShort = members.some((member) => member.contact === "silent" && !isRunning(members, member));
  return h("div.tiles",
    leader ? tile("leader", "Leader", "leads", leader.member.name, `in term ${leader.term}`)
      : tile("leader", "Leader", isKnown ? "bad" : "", isKnown ? "None" : UNKNOWN, isKnown ? "at the members that answer" : "not known"),
    tile("members", "Members", isShort ? (leader ? "warning" : "bad") : "", `${running} of ${members.length}`, "running"),
    shardsTile("unavailable", "Unavailable shards", "bad", health?.unavailable),
    shardsTile("under-replicated", "Under-replicated shards", "warning", health?.underReplicated),
    tile("requests", "Requests per second", "", rates.length ? count(rates.reduce((sum, rate) => sum + rate)) : UNKNOWN,
      rates.length === members.length ? "at all members" : `at ${rates.length} of ${members.length} members`));
}

function membersTable() {
  const leader = leaderOf(state.members)?.member;
  const columns = ["Member", "Role", "State", "Address", "Version", "#Uptime", "#Requests/s", "#etcd store", "#Memory", "#Applied index"];
  return table("members", columns, state.members.map((member) => {
    const { report } = member;
    const store = [size(report?.used_bytes), report?.quota_bytes > 0 && absent(` of ${size(report.quota_bytes)}`)];
    const address = member.origin ?? member.client_urls[0];
    const cells = [[memberChip(member.id), member.zone && absent(` ${member.zone}`)], role(member, leader), condition(member),
      report ? h("a", { href: `${member.origin}/${location.hash}` }, new URL(member.origin).host) : absent(address?.replace(/^\w+:\/\//, "") ?? UNKNOWN),
      version(report), duration(report?.uptime_ms), count(report?.requests_per_second), store,
      size(report?.memory_bytes), report?.applied_index?.toLocaleString("en") ?? UNKNOWN];
    return { cells, tone: member === leader ? "leads" : (report ? "" : "unheard") };
  }));
}

/** How far each member of a standby is behind. There is no card in any other cluster. */
function standbyCard() {
  const members = state.members.filter((it) => it.report?.standby);
  if (members.length === 0) return false;
  const { url, timeline, delay_ms: delay } = members[0].report.standby;
  const lag = ({ point, lag_ms: ms }) => (point > 0 ? `${duration(ms)} behind, at restore point ${point}` : "Loading");
  const isLate = members.some((it) => it.report.standby.is_late);
  return card("Standby", isLate && badge("bad", "Late"), facts([
    ...members.map((it) => [it.name, lag(it.report.standby)]), ["Timeline", String(timeline)],
    delay > 0 && ["Delay", duration(delay)], url && ["Archive", h("code.bytes", url)]]));
}

/** The state of the continuous backup, or of a standby. There is no card without an archive. */
export function backupCard() {
  const backup = bestReport(state.members)?.backup;
  if (!backup) return standbyCard();
  const newest = backup.has_point ? `${duration(backup.age_ms)} old` : "None yet";
  const trouble = backup.has_diverged ? "Stopped" : backup.is_late && "Late";
  return card("Backup", trouble && badge("bad", trouble), facts([
    ["Newest restore point", newest], backup.oldest_ms > 0 && ["Oldest", clock(backup.oldest_ms)],
    ["Encrypted", backup.is_encrypted ? "Yes" : "No"], backup.url && ["Archive", h("code.bytes", backup.url)]]));
}

/** What the members leave open, with a row for each risk. There is no card if nothing is open. */
function openingsCard() {
  const all = state.members.flatMap((member) => (member.report?.open ?? []).map((opening) => ({ ...opening, name: member.name })));
  const rows = [...new Set(all.map((it) => it.kind))].map((kind) => {
    const same = all.filter((it) => it.kind === kind);
    const reach = same.every((it) => it.is_local) ? badge("info", "Same machine") : badge("warning", "Network");
    return [reach, [`On ${same.map((it) => it.name).join(", ")}, ${same[0].risk}.`, h("small", "To close it, ", withCode(String(same[0].fix)), ".")]];
  });
  return rows.length > 0 && card("What is open", undefined, table("openings", ["Open to", "Risk"], rows));
}

export function version(report) {
  if (!report) return UNKNOWN;
  if (!report.version) return absent("before 0.4.0");
  const { number, commit, feature_level_known: level, has_lab: hasLab } = report.version;
  return h("span", { title: `Feature level ${level}, ${hasLab ? "with" : "without"} the lab` }, String(number), h("small", String(commit)));
}

export function role(member, leader) {
  if (member === leader) return badge("leads", "★ Leader");
  if (member.is_data_node) return "Data node";
  if (member.is_learner) return "Learner";
  return member.report?.leader ? "Follower" : "Voter";
}

export function condition(member) {
  const witness = witnessOf(state.members, member);
  const why = (text) => h("small", text);
  if (member.contact === "asking") return badge("info", "Asking …");
  if (member.problem?.needsLogin) return [badge("info", "Running"), why("Log in with a password to see its state")];
  if (member.contact === "refuses") return [badge("info", "Running"), why(`It refuses this page: ${member.problem.message}`)];
  if (member.contact === "silent" && witness) return [badge("info", "Running"), why(`${witness.name} hears it, but this browser does not`)];
  if (member.contact === "silent") {
    const since = member.answeredAt ? `For ${duration(Date.now() - member.answeredAt)}` : member.problem.message;
    return [badge("bad", "No answer"), why(since)];
  }
  if (!member.report.leader) return [badge("warning", "Running"), why("It knows no leader")];
  if (member.alarms.length) return badge("bad", "Alarm");
  return [badge("good", "Running"), !member.report.run && why("An earlier version, without history and events")];
}
