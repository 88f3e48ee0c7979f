// Draws the members, the load and the shards. Names and keys come from users, so everything is set as text.
import { count, keyText, rate, shares, size } from "./cluster.js";

const SVG = "http://www.w3.org/2000/svg";
const SLOTS = 16384;
/** Rows of the table before all are asked for. */
const ROWS = 20;
/** More arcs than this can't be told apart: neighbours with one leader become one. */
const ARCS_MAX = 512;
/** Characters of a key in the table, and in its tooltip. */
const KEY_LENGTH = 64;
const KEY_LENGTH_IN_TOOLTIP = 256;
const COLOURS = ["#2f7ed8", "#d9822b", "#3c9d5b", "#b04fb8", "#c4453c", "#1f9aa0", "#8a7a1f", "#7560d0"];

export const colour = (members, id) => {
  const at = members.findIndex((member) => member.id === id);
  return at < 0 ? "var(--line)" : COLOURS[at % COLOURS.length];
};

const nameOf = (members, id) => members.find((member) => member.id === id)?.name ?? id;
const many = (number, what) => `${count(number)} ${what}${number === 1 ? "" : "s"}`;

function element(name, text, ...children) {
  const made = document.createElement(name);
  if (text !== undefined) made.textContent = text;
  made.append(...children);
  return made;
}

function shape(name, attributes, ...children) {
  const made = document.createElementNS(SVG, name);
  for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, value);
  made.append(...children);
  return made;
}

export function drawMembers(list, members, leader) {
  list.replaceChildren(...members.map((member) => {
    const card = element("li");
    const role = element("span", roleOf(member, leader));
    role.className = "role";
    card.append(element("h3", undefined, element("span", member.name), role));
    card.style.setProperty("--node", colour(members, member.id));
    card.classList.toggle("silent", !member.now);
    if (member.now) card.append(facts(member));
    else card.append(element("p", member.problem));
    return card;
  }));
}

function roleOf(member, leader) {
  if (!member.now) return "does not answer";
  if (member === leader) return "leader";
  if (member.isDataNode) return "data node";
  return member.isLearner ? "learner, no vote" : "follower";
}

function facts({ before, now }) {
  const metric = (name) => now.metrics.get(name) ?? 0;
  const quota = metric("etcd_server_quota_backend_bytes");
  const used = size(Number(now.status.dbSize ?? 0));
  const syncs = rate(before, now, "etcd_disk_wal_fsync_duration_seconds_count");
  const syncing = rate(before, now, "etcd_disk_wal_fsync_duration_seconds_sum");
  const rows = [
    ["reads/s", count(rate(before, now, "etcd_mvcc_range_total"))],
    ["connections", count(metric("quorate_client_connections"))],
    ["watches", count(metric("etcd_debugging_mvcc_watcher_total"))],
    ["store", quota ? `${used} of ${size(quota)}` : used],
    ["one disk sync", syncs ? `${(syncing * 1000 / syncs).toFixed(1)} ms` : "–"],
    ["memory", size(metric("process_resident_memory_bytes"))],
  ];
  return element("dl", undefined, ...rows.flatMap(([name, value]) => [element("dt", name), element("dd", value)]));
}

/** One line for each kind of request, with its newest value and the highest that it had. */
export function drawLoad(place, histories) {
  place.replaceChildren(...histories.map(({ name, values }) => {
    const highest = Math.max(...values, 1);
    const points = values.map((value, at) => `${at},${(40 - 36 * value / highest).toFixed(1)}`).join(" ");
    const line = shape("svg", { viewBox: `0 0 ${Math.max(values.length - 1, 1)} 42`, preserveAspectRatio: "none", "aria-hidden": true },
      shape("polyline", { points }));
    const newest = element("b", `${count(values.at(-1))}/s`);
    const caption = element("figcaption", undefined, element("span", name), newest, element("span", `at most ${count(highest)}/s`));
    return element("figure", undefined, caption, line);
  }));
}

function arc(first, last, fill, title) {
  const at = (slot, radius) => {
    const angle = slot / SLOTS * 2 * Math.PI;
    return `${(100 + radius * Math.sin(angle)).toFixed(2)} ${(100 - radius * Math.cos(angle)).toFixed(2)}`;
  };
  const end = Math.min(last + 1, first + SLOTS - 0.01);
  const isLong = end - first > SLOTS / 2 ? 1 : 0;
  const d = `M ${at(first, 96)} A 96 96 0 ${isLong} 1 ${at(end, 96)} L ${at(end, 62)} A 62 62 0 ${isLong} 0 ${at(first, 62)} Z`;
  const label = shape("title", {});
  label.textContent = title;
  return shape("path", { d, fill }, label);
}

/** The slots as a circle, each shard in the colour of its leader. */
export function drawRing(place, shards, members) {
  let arcs = shards.map((shard) => ({ first: shard.firstSlot, last: shard.lastSlot, leader: shard.leader, title: `shard ${shard.id}` }));
  if (arcs.length > ARCS_MAX) {
    arcs = arcs.reduce((joined, next) => {
      const last = joined.at(-1);
      if (last?.leader === next.leader) Object.assign(last, { last: next.last, title: "several shards" });
      else joined.push({ ...next });
      return joined;
    }, []);
  }
  const keys = shards.reduce((sum, shard) => sum + shard.keys, 0);
  const text = (y, words) => {
    const made = shape("text", { x: 100, y });
    made.textContent = words;
    return made;
  };
  const label = `${many(shards.length, "shard")} with ${many(keys, "key")}`;
  place.replaceChildren(shape("svg", { viewBox: "0 0 200 200", role: "img", "aria-label": label },
    ...arcs.map(({ first, last, leader, title }) => arc(first, last, colour(members, leader), title)),
    text(96, many(shards.length, "shard")), text(114, many(keys, "key"))));
}

/** The busiest shards first. Returns how many rows were left out. */
export function drawShards(rows, shards, members, isWhole) {
  const name = (id) => nameOf(members, id);
  const sorted = [...shards].sort((one, other) => (other.rate ?? 0) - (one.rate ?? 0) || one.firstSlot - other.firstSlot);
  const shown = isWhole ? sorted : sorted.slice(0, ROWS);
  rows.replaceChildren(...shown.map((shard) => {
    const leader = leaderCell(members, shard.leader);
    const doing = [shard.isBeingSplit && "being split", shard.isMoving && "moving"].filter(Boolean).join(", ");
    return element("tr", undefined, element("td", shard.id), element("td", `${shard.firstSlot}–${shard.lastSlot}`), leader,
      element("td", shard.members.map(name).join(" ") + (doing && ` (${doing})`)), element("td", count(shard.keys)),
      element("td", size(shard.bytes)), element("td", count(shard.rate)));
  }));
  return sorted.length - shown.length;
}

function leaderCell(members, leader) {
  const dot = element("span");
  dot.className = "dot";
  dot.style.setProperty("--node", colour(members, leader));
  return element("td", undefined, dot, leader === "0" ? "none" : nameOf(members, leader));
}

/** etcd's keyspace from left to right, each shard in the colour of its leader. */
export function drawStrip(place, ranges, members) {
  const widths = shares(ranges);
  // The gaps shrink with the segments, or many shards would leave only gaps.
  const gap = Math.min(0.003, 0.15 / ranges.length);
  let x = 0;
  const segments = ranges.map((range, at) => {
    const from = range.start ? ` from ${keyText(range.start, KEY_LENGTH)}` : "";
    const leader = range.leader === "0" ? "no leader" : `led by ${nameOf(members, range.leader)}`;
    const title = shape("title", {}, `shard ${range.id}${from}\n${range.isSilent ? leader : `${many(range.keys, "key")}, ${leader}`}`);
    const segment = shape("rect", { x, width: widths[at] - gap, height: 1, fill: colour(members, range.leader) }, title);
    x += widths[at];
    return segment;
  });
  const total = (name) => ranges.reduce((sum, range) => sum + range[name], 0);
  const atLeast = ranges.some((range) => range.isSilent) ? "at least " : "";
  const label = `${many(ranges.length, "shard")} with ${atLeast}${many(total("keys"), "key")}, ${size(total("bytes"))}`;
  // The table may be cut off before these.
  const leaderless = ranges.filter((range) => range.leader === "0").length;
  const warning = leaderless ? [Object.assign(element("b", `${count(leaderless)} without a leader`), { className: "ill" })] : [];
  place.replaceChildren(element("figcaption", undefined, element("b", label), ...warning, element("span", "in key order, wider with more keys")),
    shape("svg", { viewBox: `0 0 ${1 - gap} 1`, preserveAspectRatio: "none", role: "img", "aria-label": label }, ...segments));
}

/** The shards of etcd's keyspace in the order of their keys. Returns how many rows were left out. */
export function drawRanges(rows, ranges, members, isWhole) {
  const shown = isWhole ? ranges : ranges.slice(0, ROWS);
  rows.replaceChildren(...shown.map((range) => {
    const names = (ids) => ids.map((id) => nameOf(members, id)).sort((one, other) => one.localeCompare(other, "en", { numeric: true })).join(" ");
    const leaving = range.leaving.length ? ` (${names(range.leaving)} leaving)` : "";
    const states = [range.leader === "0" && "no leader", range.isBeginning && "beginning", range.isMoving && "moving", range.isPinned && "pinned"];
    const state = element("td", states.filter(Boolean).join(", "));
    state.classList.toggle("ill", range.leader === "0");
    return element("tr", undefined, element("td", range.id), firstKeyCell(range), leaderCell(members, range.leader),
      element("td", names(range.members) + leaving), element("td", range.isSilent ? "–" : count(range.keys)),
      element("td", range.isSilent ? "–" : size(range.bytes)), state);
  }));
  return ranges.length - shown.length;
}

function firstKeyCell({ start, areKeysHidden }) {
  if (!start) return Object.assign(element("td", areKeysHidden ? "(for root only)" : "(the first)"), { className: "absent" });
  const key = element("code", keyText(start, KEY_LENGTH));
  key.title = keyText(start, KEY_LENGTH_IN_TOOLTIP);
  return element("td", undefined, key);
}
