// What follows from the members' reports. It touches neither the page nor the network.
//
// A member's `contact` is what this browser has found: "asking" before the first outcome, "answers" with a `report`, "refuses",
// or "silent". A silent member is not known to be down, because the browser may have no route to it.
import { byName, count, duration, many } from "./text.js";

/** A member that another has heard within this time is running. */
const HEARD_WITHIN_MS = 3000;
const NUMBERS = ["None", "One", "Two", "Three", "Four"];
const STATES = [["unavailable", "unavailable", "bad"], ["under_replicated", "under-replicated", "warning"]];
const CAUSES = [["missing", "No working replica"], ["without_kafka", "No Kafka API"]];
/** How many shards of a keyspace one line names, and how many keyspaces. */
const SHARDS_NAMED_MAX = 4;
const KEYSPACES_NAMED_MAX = 3;

const names = (members) => members.map((member) => member.name).join(", ");
const sum = (numbers) => numbers.reduce((total, number) => total + number, 0);

export const nameOf = (members, id) => members.find((member) => member.id === id)?.name ?? BigInt(id).toString(16);

/** The leader of the newest term that any member knows, unless it says itself that it leads no more. */
export function leaderOf(members) {
  const reports = members.map((member) => member.report).filter((report) => report?.leader);
  const newest = reports.sort((one, other) => other.term - one.term)[0];
  const leader = members.find((member) => member.id === newest?.leader);
  const hasResigned = leader?.report && leader.report.leader !== leader.id && leader.report.term >= newest.term;
  return leader && !hasResigned ? { member: leader, term: newest.term } : undefined;
}

/** A member that has heard this one lately. */
export function witnessOf(members, member) {
  const heardAgo = (other) => other.report?.members?.find((it) => it.id === member.id)?.heard_ms_ago ?? Infinity;
  return members.find((other) => heardAgo(other) < HEARD_WITHIN_MS);
}

export const isRunning = (members, member) => ["answers", "refuses"].includes(member.contact) || Boolean(witnessOf(members, member));

/** The report that says most about the whole cluster: the leader's, or else that of a member with a leader, or the newest. */
export function bestReport(members) {
  const rank = (report) => Number(report.leader === report.id) + Number(Boolean(report.leader));
  const reports = members.map((member) => member.report).filter((report) => report?.members);
  return reports.sort((one, other) => rank(other) - rank(one) || other.term - one.term || other.applied_index - one.applied_index)[0];
}

/** The number of all shards, and the unhealthy ones by their ids; undefined if no member has surveyed them. */
export function shardHealth(members) {
  const keyspaces = bestReport(members)?.keyspaces;
  if (!keyspaces) return undefined;
  const unhealthy = new Map(keyspaces.flatMap((keyspace) => STATES.flatMap(([field, state, tone]) =>
    keyspace[field].map((shard) => [shard.id, { ...shard, state, tone }]))));
  const [unavailable, underReplicated] = STATES.map(([field]) => sum(keyspaces.map((keyspace) => keyspace[field].length)));
  return { keyspaces, total: sum(keyspaces.map((keyspace) => keyspace.shards)), unhealthy, unavailable, underReplicated };
}

/** How the cluster is: a tone, a title, a sentence or two, and a line for each trouble. Pages without those lines show `brief`. */
export function verdict(members) {
  const answering = members.filter((member) => member.report);
  const leader = leaderOf(members);
  const troubles = [...memberTroubles(members), ...shardTroubles(members), ...backupTroubles(members)];
  if (answering.length === 0) {
    return { tone: "bad", title: "No member answers", text: "The state of the cluster is unknown. The page keeps asking.", troubles };
  }
  if (!leader) return withoutLeader(members, troubles);
  const missing = members.filter((member) => !isRunning(members, member));
  const silent = missing.filter((member) => member.contact === "silent");
  const health = shardHealth(members);
  const leads = `${leader.member.name} leads.`;
  const lacks = silent.length ? `${names(silent)} ${silent.length === 1 ? "does" : "do"} not answer. ` : "";
  const shardsAre = (number, state) => `${count(number)} ${number === 1 ? "shard is" : "shards are"} ${state}`;
  if (health?.unavailable) return { tone: "bad", title: shardsAre(health.unavailable, "unavailable"), text: lacks + leads, troubles };
  if (missing.length > silent.length || !health) {
    return { tone: "info", title: health ? "Asking the members …" : "The health of the shards is not known yet", text: lacks + leads, troubles };
  }
  // Only the leader hears all members. Without its report, a member that does not answer here may well be running.
  const spare = silent.length && !leader.member.report ? "" : mayFail(members, health, silent.length ? "of the others" : "of them");
  const all = members.length === 1 ? `${leader.member.name} is the only member.` : `All ${members.length} members run, and ${leads} ${spare}`;
  const unseen = members.filter((member) => !member.report && member.contact !== "asking" && !missing.includes(member));
  const unknown = unseen.length ? ` This browser gets no report from ${names(unseen)}, so troubles there may be missing.` : "";
  const text = (silent.length ? `${lacks}${leads} ${spare}` : all) + unknown;
  if (health.underReplicated) return { tone: "warning", title: shardsAre(health.underReplicated, "under-replicated"), text, troubles };
  if (silent.length) return { tone: "warning", title: `No answer from ${many(silent.length, "member")}`, text, troubles };
  if (troubles.length === 0) return { tone: "good", title: "The cluster is healthy", text, troubles };
  const worst = troubles.find((it) => it.tone === "bad") ?? troubles[0];
  return { tone: worst.tone, title: "The cluster needs attention", text, brief: worst.text, troubles };
}

function withoutLeader(members, troubles) {
  const voters = members.filter((member) => !member.is_learner);
  const majority = Math.floor(voters.length / 2) + 1;
  const running = voters.filter((member) => isRunning(members, member));
  const silent = voters.filter((member) => !running.includes(member) && member.contact === "silent");
  const needs = `Reads and writes wait until ${majority} of the ${voters.length} voting members reach each other.`;
  const advice = { tone: "bad", text: "Start those members, or repair the network. If they are lost for good, see quorate recover --help." };
  return {
    tone: "bad",
    title: `No leader: ${running.length} of ${voters.length} voting members answer`,
    text: silent.length ? `${needs} No answer from ${names(silent)}.` : needs,
    troubles: voters.length - silent.length < majority ? [advice, ...troubles] : troubles,
  };
}

function mayFail(members, health, ofWhom) {
  const works = (id) => members.some((member) => member.id === id && isRunning(members, member));
  const spareOf = (ids) => ids.filter(works).length - Math.floor(ids.length / 2) - 1;
  // Members that leave a shard may still have their votes.
  const groups = bestReport(members).replica_sets.flatMap((set) => [set.members, [...set.members, ...set.leaving]]);
  const voters = members.filter((member) => !member.is_learner).map((member) => member.id);
  const unhealthy = [...health.unhealthy.values()].map((shard) => shard.working - Math.floor(shard.wanted / 2) - 1);
  const spare = Math.max(Math.min(...[voters, ...groups].map(spareOf), ...unhealthy), 0);
  return `${NUMBERS[spare] ?? spare} ${ofWhom} may fail without a loss of service.`;
}

export function memberTroubles(members) {
  const hasLeader = Boolean(leaderOf(members));
  return members.flatMap(({ name, alarms, impaired, wrong_clock_ms: wrongMs, report }) => [
    ...alarms.map((alarm) => ["bad", `Alarm on ${name}: ${alarm}.`]),
    impaired && ["warning", `${name}: ${impaired}, so it leaves leadership to the others.`],
    ...(report?.troubles ?? []).filter((it) => !alarms.includes(it) && it !== impaired).map((it) => ["warning", `${name}: ${it}.`]),
    hasLeader && report && !report.leader && ["warning", `${name}: it knows no leader.`],
    wrongMs && ["warning", `${name}: its clock is ${duration(Math.abs(wrongMs))} ${wrongMs > 0 ? "ahead" : "behind"}.`],
  ]).filter(Boolean).map(([tone, text]) => ({ tone, text }));
}

export function backupTroubles(members) {
  const backup = bestReport(members)?.backup;
  if (!backup) return members.flatMap(standbyTroubles);
  const late = backup.is_late ? [{ tone: "bad", text: `Backup: there is no restore point of the last ${duration(backup.age_ms)}.` }] : [];
  return [...late, ...[backup.error, ...backup.warnings].filter(Boolean).map((text) => ({ tone: "warning", text: `Backup: ${text}.` }))];
}

/** A line for each state, with the first shards of the first keyspaces, and the members that they lack. */
function shardTroubles(members) {
  const first = (items, most) => items.slice(0, most).join(", ") + (items.length > most ? ` and ${count(items.length - most)} more` : "");
  return STATES.flatMap(([field, state, tone]) => {
    const keyspaces = (bestReport(members)?.keyspaces ?? []).filter((keyspace) => keyspace[field].length > 0);
    const named = keyspaces.map((it) => `${it.name} (${first(it[field].map((shard) => shard.id), SHARDS_NAMED_MAX)})`);
    const causes = CAUSES.map(([list, cause]) => {
      const ids = new Set(keyspaces.flatMap((keyspace) => keyspace[field]).flatMap((shard) => shard[list]));
      return ids.size > 0 ? ` ${cause} on ${[...ids].map((id) => nameOf(members, id)).sort(byName).join(", ")}.` : "";
    });
    return named.length ? [{ tone, text: `Shards are ${state} in ${first(named, KEYSPACES_NAMED_MAX)}.${causes.join("")}` }] : [];
  });
}

/** Events that several members have seen within this time are one event. */
const SAME_EVENT_MS = 10_000;

/** The events of all members, newest first, each with the names of the members that have seen it. */
export function mergeEvents(members) {
  const all = members.flatMap((member) => member.events.map((event) => ({ ...event, seenBy: [member.name] })));
  const [merged, latest] = [[], new Map()];
  for (const event of all.sort((one, other) => one.at - other.at || one.number - other.number)) {
    const key = `${event.keyspace} ${event.text}`;
    const same = latest.get(key);
    if (same && event.at - same.at < SAME_EVENT_MS && !same.seenBy.includes(event.seenBy[0])) {
      same.seenBy = [...same.seenBy, ...event.seenBy].sort(byName);
    } else {
      latest.set(key, event);
      merged.push(event);
    }
  }
  return merged.reverse();
}

/** Where a browser on `here` can ask a member: never on its own machine, unless the page itself comes from there. */
export function reachable(urls, here) {
  const isLocal = (host) => /^(localhost|127\..*|\[::1\])$/.test(host);
  const isOpen = (text) => {
    if (!URL.canParse(text)) return false;
    const url = new URL(text);
    const isNowhere = url.hostname === "0.0.0.0" || url.hostname === "[::]";
    return ["http:", "https:"].includes(url.protocol) && !isNowhere && (!isLocal(url.hostname) || isLocal(here));
  };
  return urls.filter(isOpen).map((text) => new URL(text).origin);
}

function standbyTroubles({ name, report }) {
  const standby = report?.standby;
  if (standby?.error) return [{ tone: "bad", text: `Standby: ${name} fails: ${standby.error}.` }];
  return standby?.is_late ? [{ tone: "bad", text: `Standby: ${name} is ${duration(standby.lag_ms)} behind.` }] : [];
}
