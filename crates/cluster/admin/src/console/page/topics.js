// The view of topics, with the lag of their consumer groups. The node applies Kafka's ACLs.
//
// Topics, groups and offsets come from different shards. Each is drawn when it comes, and a figure that is missing stays unknown.
import { DATA_WITHIN_MS, call, read } from "./api.js";
import { panes, parameter, searchForm, setParameter, show, showPages } from "./browse.js";
import { nameOf, shardHealth } from "./cluster.js";
import { absent, badge, choice, empty, facts, fill, h, heading, itemLink, nameText, notice, patch, table } from "./dom.js";
import { memberChip, originsOf, state } from "./members.js";
import { configsView, recordsView } from "./records.js";
import { shardLink } from "./shards.js";
import { UNKNOWN, byName, count, decode, encode, size } from "./text.js";

/** How many calls for groups one page makes at most. */
const GROUP_CALLS_MAX = 5;
const EVERY_MS = 5000;
const GROUPS_IN_LIST = 3;
const ROWS = 50;
const TABS = new Map([["Partitions", partitionsView], ["Records", recordsView], ["Configs", configsView]]);

/** After a denial the page stops asking, because that would fill the node's log. */
let maySeeSizes;

export function topicsPage(place) {
  maySeeSizes = true;
  const { element, list, link } = panes("Choose a topic to see its partitions, records and configs.", describe);
  const search = () => {
    const prefix = parameter("find") ?? "";
    showPages(list, prefix, async (from) => {
      const page = await read("kafka/topics", { from });
      const topics = page.items.filter((topic) => topic.name.startsWith(prefix));
      const row = (figures) => (topic) =>
        [[link(encode(topic.name)), healthBadge(topic)], sizeOf(topic, figures), count(topic.partitions.length), total(retained(topic, figures)), lagList(topic, figures)];
      const content = topics.length === 0 ? empty("No topics that your user may see.")
        : withFigures(topics, (figures) => table("topics", ["Topic", "#Size", "#Partitions", "#Offsets", "Lag of groups"], topics.map(row(figures))));
      return { content, next: page.next?.startsWith(prefix) ? page.next : undefined };
    });
  };
  fill(place, heading("Topics", searchForm("Prefix of a topic", search)), element);
  search();
}

/** Draws the first figures as they come, and later ones when they are whole, for as long as the place is on the page. */
function withFigures(topics, draw) {
  const place = h("div");
  const redraw = (figures) => patch(place, figures.problem && notice("warning", figures.problem), draw(figures));
  const follow = async () => {
    await readFigures(topics, redraw);
    for (;;) {
      await new Promise((resolve) => setTimeout(resolve, EVERY_MS));
      if (!place.isConnected) return;
      if (!document.hidden) redraw(await readFigures(topics, () => {}));
    }
  };
  follow();
  return place;
}

/** Asks all members about some topics, and passes each answer to `take`. Returns each member's error, if it has one. */
export function askMembers(name, topics, take) {
  const origins = state.members.filter((member) => member.contact !== "silent").flatMap((member) => originsOf(member).slice(0, 1));
  return Promise.all(origins.map((origin) => call(origin, `/console/api/kafka/${name}`, { topics }, DATA_WITHIN_MS).then(take, (error) => error)));
}

async function readFigures(topics, progress) {
  const figures = { extents: new Map(), laterExtents: new Map(), sizes: new Map(), groups: undefined, problem: undefined };
  const names = topics.map((topic) => topic.name);
  const askLeaders = (extents) => askMembers("offsets", names, ({ items }) => {
    for (const [topic, partition, start, end] of items) {
      for (const map of [extents, figures.extents]) map.set(`${topic} ${partition}`, { start, end });
    }
    progress(figures);
  });
  // A partition has the size of its largest replica.
  const sizes = maySeeSizes && askMembers("sizes", names, (items) => {
    for (const [topic, partition, bytes] of items) figures.sizes.set(`${topic} ${partition}`, Math.max(bytes, figures.sizes.get(`${topic} ${partition}`) ?? 0));
    progress(figures);
  }).then((errors) => (maySeeSizes = !errors.some((error) => error?.status === 403)));
  progress(figures);
  const first = askLeaders(figures.extents);
  progress(Object.assign(figures, await readGroups()));
  // A lag needs an end that is newer than the commit.
  await Promise.all([first, sizes, figures.groups?.length && askLeaders(figures.laterExtents)]);
  return figures;
}

async function readGroups() {
  const groups = [];
  try {
    for (let calls = 0, from = ""; from !== null; calls++) {
      if (calls === GROUP_CALLS_MAX) return { groups, problem: `Only the first ${count(groups.length)} consumer groups are shown.` };
      const page = await read("kafka/groups", { from });
      groups.push(...page.items);
      from = page.next;
    }
  } catch (error) {
    return { problem: `The lag is unknown: ${error.message}.` };
  }
  const unread = groups.filter((group) => group.error);
  return { groups, problem: unread.length > 0 && `The offsets of ${count(unread.length)} of the groups could not be read: ${unread[0].error}.` };
}

const sizeOf = (topic, { sizes }) => total(topic.partitions.map((_, number) => sizes.get(`${topic.name} ${number}`)), size);

function retained(topic, { extents }) {
  return topic.partitions.map((_, number) => extents.get(`${topic.name} ${number}`)).map((it) => it && it.end - it.start);
}

/** How many offsets a partition still has after a commit. */
export const lagOf = (offset, extent) => extent && Math.max(extent.end - Math.max(offset, extent.start), 0);

/** The groups that have committed offsets in a topic, each with its lag in those partitions. */
function consumers(topic, { groups, laterExtents }) {
  return groups.map((group) => {
    const commits = (group.offsets ?? []).filter(([name, , offset]) => name === topic.name && offset >= 0);
    const lags = new Map(commits.map(([, partition, offset]) => [partition, lagOf(offset, laterExtents.get(`${topic.name} ${partition}`))]));
    return { ...group, lags };
  }).filter((group) => group.lags.size > 0);
}

/** The sum of some figures, of which some may be unknown. */
export function total(figures, format = count) {
  const known = figures.filter((figure) => figure !== undefined);
  if (known.length === 0) return UNKNOWN;
  return (known.length < figures.length ? "at least " : "") + format(known.reduce((sum, figure) => sum + figure));
}

function lagList(topic, figures) {
  if (!figures.groups) return UNKNOWN;
  const groups = consumers(topic, figures);
  if (groups.length === 0) return figures.problem ? UNKNOWN : absent("no commits");
  return [groups.slice(0, GROUPS_IN_LIST).map((group) => h("div.lag", nameText(group.name, 40), h("b", total([...group.lags.values()])))),
    groups.length > GROUPS_IN_LIST && absent(`and ${count(groups.length - GROUPS_IN_LIST)} more`)];
}

function healthBadge(topic) {
  const unhealthy = shardHealth(state.members)?.unhealthy;
  const states = topic.partitions.map((partition) => unhealthy?.get(partition.shard)).filter(Boolean);
  const worst = states.find((it) => it.tone === "bad") ?? states[0];
  return worst && badge(worst.tone, worst.state);
}

async function describe(bytes) {
  const name = decode(bytes) ?? "";
  const topic = (await read("kafka/topics", { from: name })).items.find((it) => it.name === name);
  if (!topic) return empty("Your user sees no such topic.");
  const [bar, body] = [h("div.bar"), h("div")];
  const choose = (tab) => {
    setParameter("tab", tab);
    fill(bar, choice("View", [...TABS.keys()].map((it) => [it, it]), tab, choose));
    show(body, async () => TABS.get(tab)(topic));
  };
  choose(TABS.has(parameter("tab")) ? parameter("tab") : "Partitions");
  return [bar, body];
}

function partitionsView(topic) {
  return showPages(h("div"), 0, async (first) => ({
    content: withFigures([topic], (figures) => details(topic, first, figures)),
    next: first + ROWS < topic.partitions.length ? first + ROWS : undefined,
  }));
}

function details(topic, first, figures) {
  const groups = figures.groups ? consumers(topic, figures) : [];
  const unhealthy = shardHealth(state.members)?.unhealthy;
  const groupRow = (group) => [itemLink("groups", encode(group.name)), group.protocol, badge(group.state === "Stable" ? "good" : "info", group.state),
    `${group.lags.size} of ${topic.partitions.length}`, total([...group.lags.values()])];
  const partitionRow = ({ shard, leader, replicas }, at) => {
    const [number, health] = [first + at, unhealthy?.get(shard)];
    const extent = figures.extents.get(`${topic.name} ${number}`);
    const lags = groups.filter((group) => group.lags.has(number)).map((group) => h("div.lag", nameText(group.name, 24), h("b", count(group.lags.get(number)))));
    const cells = [[shardLink(shard, String(number)), h("small", size(figures.sizes.get(`${topic.name} ${number}`)))],
      leader && health?.tone !== "bad" ? memberChip(leader) : absent("none"),
      replicas.map((id) => nameOf(state.members, id)).sort(byName).join(" "), count(extent?.start), count(extent?.end), lags.length ? lags : UNKNOWN];
    return { cells, tone: health?.tone };
  };
  return [facts([["Partitions", count(topic.partitions.length)], ["Size of one copy", sizeOf(topic, figures)],
    ["Offsets from start to end", total(retained(topic, figures))]]),
    groups.length > 0 && table("groups", ["Group", "Protocol", "State", "#Commits", "#Lag"], groups.map(groupRow)),
    table("partitions", ["Partition", "Leader", "Replicas", "#Start", "#End", "Lag"], topic.partitions.slice(first, first + ROWS).map(partitionRow))];
}
