// The page Shards. Each list is asked for by itself, so a shard that does not answer holds up no other list.
import { DATA_WITHIN_MS, call, credentials } from "./api.js";
import { leaderOf, nameOf, shardHealth } from "./cluster.js";
import { absent, badge, bytesText, card, empty, h, heading, notice, patch, svg, table } from "./dom.js";
import { answering, colour, memberChip, once, state } from "./members.js";
import { UNKNOWN, byName, count, many, size } from "./text.js";

const EVERY_MS = 2000;
const ROWS = 25;
/** The least part of a strip that a shard gets, and how much of the strip those parts may take together. */
const SHARE_MIN = 0.02;
const SHARES_MIN_TOTAL = 0.75;
const DOINGS = [["is_being_split", "being split"], ["is_being_merged", "being merged"],
  ["is_beginning", "beginning"], ["is_moving", "moving"], ["is_pinned", "pinned"]];

/** Each member's list of the Redis shards, and one list of each other kind. The pages share them, and their requests in flight. */
const lists = { redis: new Map(), ranges: {}, partitions: {}, refusing: new Set() };

/** Returns a function that gives the shards as they were last listed, and asks again when that is due. */
export function shardLists() {
  let askedAt = 0;
  lists.refusing.clear();
  return () => {
    if (Date.now() - askedAt >= EVERY_MS && answering().length > 0) {
      askedAt = Date.now();
      ask();
    }
    const health = shardHealth(state.members);
    const assess = (api, shards = []) => shards.map((shard) => assessed({ api, keyspace: api, ...shard }, health));
    const [etcd, redis] = [assess("etcd", lists.ranges.items?.map(range)), assess("redis", redisShards(lists.redis))];
    const kafka = assess("kafka", topicsFirst(lists.partitions.items));
    return { lists, health, etcd, redis, kafka, all: [...etcd, ...redis, ...kafka] };
  };
}

export const shardLink = (id, label = id) => h("a", { href: `#/shard?id=${id}` }, label);

/** `cells` gives the further `columns` of a shard. */
export function shardsTable(shards, kind = "", columns = ["Keyspace"], cells = (shard) => [shard.keyspace]) {
  return table(`shards.${kind}`, ["Shard", "State", "Leader", "Replicas", ...columns], shards.map((shard) => ({
    tone: shard.health?.tone,
    cells: [shardLink(shard.id), condition(shard), shard.leader ? memberChip(shard.leader) : absent("none"), replicas(shard), ...cells(shard)],
  })));
}

export function shardsPage(place) {
  const latest = shardLists();
  const shown = { redis: ROWS, etcd: ROWS, kafka: ROWS };
  const section = (kind, title, shards, list, columns, cells) => {
    if (shards.length === 0 && !list.problem) return undefined;
    const rank = (shard) => ({ bad: 0, warning: 1 })[shard.health?.tone] ?? 2;
    const rows = [...shards].sort((one, other) => rank(one) - rank(other)).slice(0, shown[kind]);
    const showMore = () => {
      shown[kind] += 4 * ROWS;
      draw();
    };
    return card(title, shards.length > 0 && absent(summary(shards)), list.problem && notice("warning", `This list is not up to date: ${list.problem.message}.`),
      shards.length > 0 && [strip(shards), shardsTable(rows, kind, columns, cells)],
      shards.length > shown[kind] && h("footer", absent(`${count(shown[kind])} of ${count(shards.length)}, the unhealthy ones first`), h("button", { onclick: showMore }, "Show more")));
  };
  const draw = () => {
    const { health, etcd, redis, kafka } = latest();
    const sections = [
      section("etcd", "etcd keys", etcd, lists.ranges, ["First key", "#Keys", "#Size"],
        (shard) => [firstKey(shard), count(shard.keys), size(shard.bytes)]),
      section("redis", "Redis keys", redis, {}, ["Slots", "#Keys", "#Size", "#Commands/s"],
        (shard) => [`${shard.first_slot ?? 0}–${shard.last_slot ?? 0}`, count(shard.keys), size(shard.bytes), count(shard.rate)]),
      section("kafka", "Topics and group coordinators", kafka, lists.partitions, ["Keyspace", "#Partition"],
        (shard) => [shard.keyspace, String(shard.number ?? 0)]),
    ].filter(Boolean);
    const nothing = health?.total === 0 ? "This cluster has no shards: each member has all data." : "No member has listed the shards yet.";
    patch(place, heading("Shards"), sections.length ? sections : h("section.card", empty(nothing)),
      sections.length > 0 && h("p.footnote", "In a strip, each shard has the colour of its leader, and is wider with more keys."));
  };
  return draw;
}

function ask() {
  const names = (shardHealth(state.members)?.keyspaces ?? []).map((keyspace) => keyspace.name);
  for (const member of names.includes("redis") ? answering() : []) {
    once(`shards ${member.id}`, async () => {
      const [before, said] = [lists.redis.get(member.id), await call(member.origin, "/v3/shards/list").catch(() => ({}))];
      const shards = new Map((said.shards ?? []).map((shard) => [shard.id, shard]));
      lists.redis.set(member.id, { at: performance.now(), shards, before: before && { ...before, before: undefined } });
    });
  }
  // The leader comes first, because the node of this page may be cut off. After a failure, another member is asked.
  for (const kind of [names.includes("etcd") && "ranges", names.includes("kafka-coordinators") && "partitions"].filter(Boolean)) {
    const candidates = [leaderOf(state.members)?.member, ...answering()].filter((member) => member?.report && !lists.refusing.has(member));
    const member = candidates.find((it) => it !== lists[kind].failedAt) ?? candidates[0];
    const fail = (problem) => {
      // For these lists, only the node of this page takes a certificate for a login.
      if (problem.needsLogin && !credentials() && member.id !== state.home.id) lists.refusing.add(member);
      else lists[kind] = { items: lists[kind].items, problem, failedAt: member };
    };
    if (member) once(kind, () => call(member.origin, `/v3/shards/${kind}`, {}, DATA_WITHIN_MS).then((said) => (lists[kind] = { items: said[kind] ?? [] }), fail));
  }
}

/** Each shard as its leader lists it, or else a member with a replica. The others know its place, and not its size. */
function redisShards(lists) {
  const sources = answering().filter((member) => lists.get(member.id)?.shards.size);
  const newest = sources.find((member) => member === leaderOf(state.members)?.member) ?? sources[0];
  return [...lists.get(newest?.id)?.shards.values() ?? []].map((listed) => {
    const at = (member) => lists.get(member.id).shards.get(listed.id);
    const leader = sources.find((member) => at(member)?.leader === member.id);
    const source = leader ?? sources.find((member) => at(member)?.members?.includes(member.id) && !at(member).is_catching_up);
    if (!source) return { ...listed, keys: undefined, bytes: undefined };
    const [shard, list] = [at(source), lists.get(source.id)];
    const grown = Number(shard.commands ?? 0) - Number(list.before?.shards.get(shard.id)?.commands ?? 0);
    const rate = leader && list.before?.shards.has(shard.id) && grown >= 0 ? grown * 1000 / (list.at - list.before.at) : undefined;
    return { ...shard, keys: Number(shard.keys ?? 0), bytes: Number(shard.bytes ?? 0), rate };
  });
}

/** A range has neither a leader nor a size if none of its replicas has answered. */
function range(listed) {
  const hasAnswered = listed.leader || listed.bytes || listed.keys;
  const figure = (name) => (hasAnswered ? Number(listed[name] ?? 0) : undefined);
  return { ...listed, keys: figure("keys"), bytes: figure("bytes") };
}

function topicsFirst(partitions = []) {
  const isTopic = (partition) => Number(partition.keyspace.startsWith("topic/"));
  return [...partitions].sort((one, other) => isTopic(other) - isTopic(one));
}

/** A member may remember the leader of an unavailable shard, but that leader does not serve. */
function assessed(shard, health) {
  const own = health?.unhealthy.get(String(shard.id));
  const leader = own?.state === "unavailable" || shard.leader === "0" ? undefined : shard.leader;
  return { ...shard, id: String(shard.id), health: own, isSurveyed: Boolean(health), leader };
}

export function condition(shard) {
  const doings = DOINGS.filter(([field]) => shard[field]).map(([, text]) => badge("info", text));
  if (shard.health) return [badge(shard.health.tone, shard.health.state), doings];
  if (!shard.isSurveyed) return UNKNOWN;
  return [shard.leader ? badge("good", "healthy") : badge("info", "no known leader"), doings];
}

function replicas({ members = [], leaving = [], health }) {
  const named = (ids) => ids.map((id) => [nameOf(state.members, id), id]).sort(([one], [other]) => byName(one, other));
  const replica = ([name, id]) => [health?.missing.includes(id) ? h("s", { title: "This replica does not work" }, name) : name, " "];
  return [named(members).map(replica), leaving.length > 0 && absent(`(${named(leaving).map(([name]) => name).join(" ")} leaving) `),
    health && absent(`(${health.working} of ${health.wanted} work)`)];
}

export function firstKey({ start, are_keys_hidden: areKeysHidden }) {
  return start ? bytesText(atob(start), 64) : absent(areKeysHidden ? "(for root only)" : "(the first)");
}

function summary(shards) {
  const known = shards.filter((shard) => shard.keys !== undefined);
  const keys = known.reduce((sum, shard) => sum + shard.keys, 0);
  if (known.length === shards.length) return `${many(shards.length, "shard")}, ${many(keys, "key")}`;
  return many(shards.length, "shard") + (keys ? `, at least ${many(keys, "key")}` : "");
}

/** The shards from left to right, each in the colour of its leader, and wider with more keys. */
function strip(shards) {
  const keys = shards.reduce((sum, shard) => sum + (shard.keys ?? 0), 0);
  const least = Math.min(SHARE_MIN, SHARES_MIN_TOTAL / shards.length);
  // The gaps shrink with the segments, or many shards would leave only gaps.
  const gap = Math.min(0.003, 0.15 / shards.length);
  let x = 0;
  const segments = shards.map((shard) => {
    const width = keys ? least + (1 - least * shards.length) * (shard.keys ?? 0) / keys : 1 / shards.length;
    const leader = shard.leader ? `led by ${nameOf(state.members, shard.leader)}` : "no leader";
    const place = { x, width: width - gap };
    x += width;
    return [svg(`rect.leader.${colour(shard.leader)}`, { ...place, height: 0.72 }, svg("title", `Shard ${shard.id}, ${leader}`)),
      svg(`rect.health.${shard.health?.tone ?? ""}`, { ...place, y: 0.8, height: 0.2 })];
  });
  return h("div.strip", svg("svg", { viewBox: `0 0 ${1 - gap} 1`, preserveAspectRatio: "none", role: "img", "aria-label": summary(shards) }, segments));
}
