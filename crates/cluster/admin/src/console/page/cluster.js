// What follows from what the members say of themselves. It touches neither the page nor the network.

/** The values of a text for Prometheus. Those of one name are added up. */
export function readMetrics(text) {
  const values = new Map();
  for (const line of text.split("\n")) {
    if (!line || line.startsWith("#")) continue;
    const end = line.lastIndexOf(" ");
    const name = line.slice(0, end).split("{", 1)[0];
    values.set(name, (values.get(name) ?? 0) + Number(line.slice(end + 1)));
  }
  return values;
}

/** How much a counter grew in a second between two looks at a member; nothing if it began anew. */
export function rate(before, now, ...names) {
  if (!before || !now || now.at <= before.at) return undefined;
  const total = (look) => names.reduce((sum, name) => sum + (look.metrics.get(name) ?? 0), 0);
  const grown = total(now) - total(before);
  return grown < 0 ? undefined : grown * 1000 / (now.at - before.at);
}

const NUMBERS = ["None", "One", "Two", "Three", "Four"];

/** How the cluster is, in a sentence or two, and whether that is well. A shard may be on fewer members than there are. */
export function verdict(members, shards) {
  const said = verdictOnMembers(members, shards);
  const keyspaces = healthOf(members);
  const sentences = SHARD_STATES.flatMap(([field, state]) => {
    const number = keyspaces.flatMap((keyspace) => keyspace[field] ?? []).length;
    return number ? [`${count(number)} ${number === 1 ? "shard is" : "shards are"} ${state}.`] : [];
  });
  if (sentences.length === 0) return said;
  // If all members answer, their verdict would say how many of them may fail.
  return { isWell: false, text: [...sentences, ...(said.isWell ? [] : [said.text])].join(" ") };
}

const SHARD_STATES = [["unavailable", "unavailable"], ["under_replicated", "under-replicated"]];
const CAUSES = [["missing", "No working replica"], ["without_kafka", "No Kafka API"]];
/** How many shards one line names. */
const SHARDS_NAMED_MAX = 12;

/** The keyspaces with their unhealthy shards, as the leader reports them, or else any member. */
function healthOf(members) {
  return [leaderOf(members), ...members].find((member) => member?.now?.health)?.now.health ?? [];
}

/** A line for each keyspace and state, with the shards and the members that they lack. */
export function shardTroubles(members) {
  const nameOf = (id) => members.find((member) => member.id === id)?.name ?? BigInt(id).toString(16);
  return SHARD_STATES.flatMap(([field, state]) => healthOf(members).filter((keyspace) => keyspace[field]?.length).map((keyspace) => {
    const shards = keyspace[field];
    const more = shards.length > SHARDS_NAMED_MAX ? ` and ${count(shards.length - SHARDS_NAMED_MAX)} more` : "";
    const named = shards.slice(0, SHARDS_NAMED_MAX).map((shard) => shard.id).join(", ") + more;
    const causes = CAUSES.map(([list, cause]) => {
      const names = [...new Set(shards.flatMap((shard) => shard[list] ?? []))].map(nameOf).sort().join(", ");
      return names && ` ${cause} on ${names}.`;
    });
    return `Shards of ${keyspace.name} that are ${state}: ${named}.${causes.join("")}`;
  }));
}

function verdictOnMembers(members, shards) {
  const voters = members.filter((member) => !member.isLearner);
  const hasReplica = (member) => shards.some((shard) => shard.members.includes(member.id));
  const serving = members.filter((member) => !member.isLearner || member.isDataNode || hasReplica(member));
  const silent = serving.filter((member) => !member.now);
  const majority = Math.floor(voters.length / 2) + 1;
  const answering = voters.filter((member) => member.now).length;
  const leader = leaderOf(members);
  if (!leader) {
    const wait = "No member leads, so reads and writes wait.";
    return { isWell: false, text: `${wait} ${majority} of ${voters.length} members must reach each other; ${answering} answer here.` };
  }
  if (serving.length === 1) return { isWell: true, text: `${leader.name} is the only member.` };
  const answers = (id) => members.some((member) => member.id === id && member.now);
  const spareOf = (ids) => ids.filter(answers).length - Math.floor(ids.length / 2) - 1;
  // Those that leave a shard may still have their votes.
  const spares = shards.map((shard) => Math.min(spareOf(shard.members), spareOf([...shard.members, ...shard.leaving])));
  const spare = Math.min(answering - majority, ...spares);
  if (silent.length === 0) {
    const text = `All ${serving.length} members answer, and ${leader.name} leads. ${mayFail(Math.max(spare, 0), "of them")}`;
    return { isWell: true, text };
  }
  const names = silent.map((member) => member.name).join(", ");
  const verb = silent.length === 1 ? "does" : "do";
  const lost = spares.filter((spare) => spare < 0).length;
  const rest = lost ? `${lost} of ${shards.length} shards ${lost === 1 ? "has" : "have"} no majority here.` : mayFail(Math.max(spare, 0), "of the others");
  return { isWell: false, text: `${names} ${verb} not answer here. ${leader.name} leads. ${rest}` };
}

function mayFail(spare, ofWhom) {
  const many = NUMBERS[spare] ?? spare;
  return `${many} ${ofWhom} may fail without a loss of service.`;
}

/** The member that leads according to the newest term that any member knows. */
export function leaderOf(members) {
  const looks = members.map((member) => member.now?.status).filter((status) => status && status.leader !== "0");
  const newest = looks.reduce((best, status) => (!best || BigInt(status.raftTerm) > BigInt(best.raftTerm) ? status : best), undefined);
  return newest && members.find((member) => member.id === newest.leader);
}

/** Each shard as its leader reports it, or else as any member does. The others know its place, and not how busy it is. */
export function mergeShards(members) {
  const shards = new Map();
  for (const member of members) {
    for (const shard of member.now?.shards ?? []) {
      const isFromLeader = shard.leader === member.id;
      if (isFromLeader || !shards.has(shard.id)) shards.set(shard.id, { ...shard, isFromLeader });
    }
  }
  return [...shards.values()].sort((one, other) => one.firstSlot - other.firstSlot);
}

/** The least part of the strip that a shard gets, and how much of the strip those parts may take together. */
const SHARE_MIN = 0.02;
const SHARES_MIN_TOTAL = 0.75;

/** The part of the strip that each shard gets: a least part, and of the rest as much as it has of all keys. They add up to 1. */
export function shares(ranges) {
  const keys = ranges.reduce((sum, range) => sum + range.keys, 0);
  const least = Math.min(SHARE_MIN, SHARES_MIN_TOTAL / ranges.length);
  return ranges.map((range) => (keys ? least + (1 - least * ranges.length) * range.keys / keys : 1 / ranges.length));
}

const ESCAPES = new Map([["\n", "\\n"], ["\r", "\\r"], ["\t", "\\t"], ["\\", "\\\\"]]);
/** Characters that can't be seen, look like a space, or change the text around them. */
const UNPRINTABLE = /(?! )[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}]/u;
const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** A key in base64 as one line of about `lengthMax` characters at most. Bytes that are not UTF-8 are written as `\xff`. */
export function keyText(base64, lengthMax) {
  // A key may be long, so only its head is decoded. A character has at most four bytes, which are fewer than eight in base64.
  const bytes = Uint8Array.from(atob(base64.slice(0, 8 * lengthMax)), (byte) => byte.charCodeAt(0));
  let text = "";
  let at = 0;
  while (at < bytes.length && text.length < lengthMax) {
    const { shown, length } = firstCharacter(bytes.subarray(at));
    text += shown;
    at += length;
  }
  return at < bytes.length ? `${text}…` : text;
}

/** How the first character is shown, and its length in bytes. */
function firstCharacter(bytes) {
  const length = 1 + [0xc0, 0xe0, 0xf0].filter((lead) => bytes[0] >= lead).length;
  let character;
  try {
    character = UTF8.decode(bytes.subarray(0, length));
  } catch {
    return { shown: `\\x${bytes[0].toString(16)}`, length: 1 };
  }
  const code = character.codePointAt(0).toString(16);
  const escaped = code.length > 4 ? `\\u{${code}}` : `\\u${code.padStart(4, "0")}`;
  return { shown: ESCAPES.get(character) ?? (UNPRINTABLE.test(character) ? escaped : character), length };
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

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB"];

export function size(bytes) {
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), UNITS.length - 1);
  const scaled = bytes / 1024 ** power;
  return `${scaled.toFixed(power && scaled < 100 ? 1 : 0)} ${UNITS[power]}`;
}

export function count(number) {
  if (number === undefined) return "–";
  return (number > 0 && number < 10 ? Math.round(number * 10) / 10 : Math.round(number)).toLocaleString("en");
}
