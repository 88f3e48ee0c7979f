// The console: asks each member how it is, every two seconds, through the same API as every client.
import { leaderOf, mergeShards, rate, reachable, readMetrics, shardTroubles, verdict } from "./cluster.js";
import { drawLoad, drawMembers, drawRanges, drawRing, drawShards, drawStrip } from "./draw.js";

const EVERY_MS = 2000;
const PATIENCE_MS = 3000;
/** Five minutes. */
const HISTORY = 150;
const NEEDS_USER = /user name is empty|invalid auth token/;
const ALARMS = { NOSPACE: "is out of space: writes are refused", CORRUPT: "has damaged data, or other data than the others" };

const $ = (id) => document.getElementById(id);
const histories = [{ name: "writes", values: [] }, { name: "reads", values: [] }, { name: "commands of Redis", values: [] }];
let members = [];
let token;
let isWhole = false;
/** The shards of etcd's keyspace, as they were last listed. */
let ranges = [];
/** Where and why the last request for them failed, if it did. */
let rangesFailure;
let areRangesWhole = false;

/** A member has answered, and has said no. */
class Refusal extends Error {}

async function fetchFrom(origin, path, options = {}) {
  const headers = token ? { ...options.headers, authorization: token } : options.headers;
  return fetch(origin + path, { ...options, headers, signal: AbortSignal.timeout(PATIENCE_MS) });
}

/** Calls the JSON API of a member. */
async function call(origin, method, request = {}) {
  const headers = { "content-type": "application/json" };
  const answer = await fetchFrom(origin, `/v3/${method}`, { method: "POST", headers, body: JSON.stringify(request) });
  const said = await answer.json();
  if (!answer.ok) throw new Refusal(said.message ?? answer.statusText);
  return said;
}

/** Calls the node of this page. If no answer comes from there, it calls the other members: a refusal is an answer. */
async function callAny(method, request) {
  let silence;
  for (const origin of new Set([location.origin, ...members.flatMap((member) => member.urls)])) {
    try {
      return { origin, said: await call(origin, method, request) };
    } catch (error) {
      if (error instanceof Refusal) throw error;
      silence ??= error;
    }
  }
  throw silence;
}

/** Asks one member. What it said before stays, to see how fast its counters grow. */
async function look(member) {
  const origins = member.origin ? [member.origin] : member.urls;
  let problem = member.urls.length ? `Nothing comes from ${member.urls[0]}.` : "It has no client URL that this browser could reach.";
  if (!member.isStarted) problem = "It was added and has yet to start.";
  for (const origin of origins) {
    try {
      const [status, alarms, shards, metrics, health] = await Promise.all([
        call(origin, "maintenance/status"), call(origin, "maintenance/alarm", { action: "GET" }), call(origin, "shards/list"),
        fetchFrom(origin, "/metrics").then((answer) => answer.text()),
        // Earlier versions do not have this call.
        call(origin, "shards/health").then((said) => said.keyspaces ?? [], () => undefined),
      ]);
      const now = { at: performance.now(), status, health, alarms: alarms.alarms ?? [], shards: (shards.shards ?? []).map(plain), metrics: readMetrics(metrics) };
      return { ...member, origin, before: member.now, now, isDataNode: now.metrics.get("quorate_member_is_data_node") === 1 };
    } catch (error) {
      if (error instanceof Refusal) problem = error.message;
    }
  }
  return { ...member, origin: undefined, before: undefined, now: undefined, problem };
}

/** A shard whose absent fields are zero, as everywhere in this JSON. */
function plain(shard) {
  const number = (name) => Number(shard[name] ?? 0);
  return {
    id: String(shard.id), firstSlot: number("first_slot"), lastSlot: number("last_slot"), leader: shard.leader ?? "0", members: shard.members ?? [],
    keys: number("keys"), bytes: number("bytes"), commands: number("commands"), isBeingSplit: shard.is_being_split, isMoving: shard.is_moving,
    leaving: shard.leaving ?? [],
  };
}

/** The same for a shard of etcd's keyspace. Its first key stays in base64. */
function plainRange(range) {
  const [leader, keys, bytes] = [range.leader ?? "0", Number(range.keys ?? 0), Number(range.bytes ?? 0)];
  return {
    id: String(range.id), start: range.start ?? "", areKeysHidden: range.are_keys_hidden, leader, members: range.members ?? [],
    leaving: range.leaving ?? [], keys, bytes, isSilent: leader === "0" && bytes === 0 && keys === 0,
    isBeginning: range.is_beginning, isMoving: range.is_moving, isPinned: range.is_pinned,
  };
}

/**
 * Asks one member only, because that member asks a replica of every shard. The leader comes first: the node of this page may be
 * cut off from the others. After a failure the last list stays, and the next refresh asks another member.
 */
async function listRanges(fallback) {
  const origins = [leaderOf(members)?.origin, fallback, ...members.map((member) => member.origin)];
  const origin = origins.find((origin) => origin && origin !== rangesFailure?.origin) ?? fallback;
  try {
    ranges = ((await call(origin, "shards/ranges")).ranges ?? []).map(plainRange);
    rangesFailure = undefined;
  } catch (error) {
    rangesFailure = { origin, problem: error instanceof Refusal ? error.message : `nothing comes from ${origin}` };
  }
}

async function refresh() {
  const { origin, said: list } = await callAny("cluster/member/list", { linearizable: false });
  const known = new Map(members.map((member) => [member.id, member]));
  const own = list.header?.member_id;
  const listing = listRanges(origin);
  members = await Promise.all(list.members.map((listed) => {
    const id = listed.ID;
    const urls = reachable(listed.clientURLs ?? [], location.hostname);
    if (id === own) urls.unshift(origin);
    const isStarted = Boolean(listed.name);
    const name = listed.name || `member ${BigInt(id).toString(16)}`;
    return look({ ...known.get(id), id, name, urls, isStarted, isLearner: Boolean(listed.isLearner) });
  }));
  members.sort((one, other) => one.name.localeCompare(other.name, "en", { numeric: true }));
  await listing;
}

function remember(shards) {
  const all = (add, ...names) => members.map((member) => rate(member.before, member.now, ...names)).filter((value) => value !== undefined)
    .reduce(add, 0);
  const sum = (total, value) => total + value;
  const most = (highest, value) => Math.max(highest, value);
  // Without shards, every member counts every write. With shards, only the member that was asked does, as for reads.
  const newest = [
    all(ranges.length > 0 ? sum : most, "etcd_mvcc_put_total", "etcd_mvcc_delete_total"),
    all(sum, "etcd_mvcc_range_total"),
    shards.reduce((total, shard) => total + (shard.rate ?? 0), 0),
  ];
  histories.forEach(({ values }, at) => {
    values.push(newest[at]);
    values.splice(0, values.length - HISTORY);
  });
}

let commandsBefore = new Map();
/** Adds to each shard how many commands it carries out in a second. */
function withRates(shards) {
  const now = performance.now();
  const rated = shards.map((shard) => {
    const before = commandsBefore.get(shard.id);
    const isSame = before?.leader === shard.leader && shard.commands >= before.commands;
    return { ...shard, rate: isSame ? (shard.commands - before.commands) * 1000 / (now - before.at) : undefined };
  });
  commandsBefore = new Map(shards.map((shard) => [shard.id, { leader: shard.leader, commands: shard.commands, at: now }]));
  return rated;
}

function troubles() {
  const nameOf = (id) => members.find((member) => member.id === id)?.name ?? id;
  const alarms = members.flatMap((member) => member.now?.alarms ?? []).map((alarm) => `${nameOf(alarm.memberID)} ${ALARMS[alarm.alarm] ?? alarm.alarm}.`);
  const errors = members.flatMap((member) => (member.now?.status.errors ?? []).map((error) => `${member.name}: ${error}`));
  return [...new Set([...shardTroubles(members), ...alarms, ...errors])];
}

function draw() {
  const shards = withRates(mergeShards(members));
  const said = verdict(members, [...shards, ...ranges]);
  tell(said.text, said.isWell);
  $("troubles").replaceChildren(...troubles().map((text) => Object.assign(document.createElement("li"), { textContent: text })));
  remember(shards);
  drawMembers($("members"), members, leaderOf(members));
  drawLoad($("load"), histories.filter((_, at) => at < 2 || shards.length > 0));
  $("members-section").hidden = $("load-section").hidden = false;
  $("shards-section").hidden = shards.length === 0;
  if (shards.length > 0) {
    drawRing($("ring"), shards, members);
    const left = drawShards($("rows"), shards, members, isWhole);
    $("all").hidden = left === 0;
    $("all").textContent = `Show ${left} more`;
  }
  showRanges();
}

function showRanges() {
  $("ranges-section").hidden = ranges.length === 0;
  if (ranges.length === 0) return;
  $("ranges-stale").hidden = !rangesFailure;
  $("ranges-stale").textContent = rangesFailure ? `This list may be out of date: ${rangesFailure.problem}.` : "";
  drawStrip($("strip"), ranges, members);
  const left = drawRanges($("range-rows"), ranges, members, areRangesWhole);
  $("all-ranges").hidden = left === 0;
  $("all-ranges").textContent = `Show ${left} more`;
}

function tell(text, isWell) {
  // A screen reader reads what changes, so the same is not said again.
  if ($("verdict").textContent !== text) $("verdict").textContent = text;
  $("verdict").className = isWell ? "well" : "ill";
  document.title = isWell ? "Quorate" : `! ${text}`;
}

async function goOn() {
  try {
    if (!document.hidden) {
      await refresh();
      draw();
      $("login").hidden = true;
    }
  } catch (error) {
    const needsUser = NEEDS_USER.test(error.message);
    $("login").hidden = !needsUser;
    tell(needsUser ? "Log in to see the members." : `This node does not answer: ${error.message}. Trying again …`, false);
    if (needsUser) token = undefined;
  }
  setTimeout(goOn, $("login").hidden ? EVERY_MS : EVERY_MS * 2);
}

$("login").addEventListener("submit", async (event) => {
  event.preventDefault();
  const { name, password } = Object.fromEntries(new FormData(event.target));
  try {
    token = undefined;
    token = (await callAny("auth/authenticate", { name, password })).said.token;
    $("login-refused").textContent = "";
    await refresh();
    draw();
    $("login").hidden = true;
  } catch (error) {
    $("login-refused").textContent = error.message;
  }
});
$("all").addEventListener("click", () => {
  isWhole = true;
  draw();
});
$("all-ranges").addEventListener("click", () => {
  areRangesWhole = true;
  showRanges();
});
goOn();
