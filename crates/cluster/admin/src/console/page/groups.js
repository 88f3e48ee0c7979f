// The view of consumer groups. The node applies Kafka's ACLs.
import { read } from "./api.js";
import { panes, parameter, searchForm, show, showList, showPages } from "./browse.js";
import { badge, empty, facts, fill, h, heading, itemLink, nameText, notice, table } from "./dom.js";
import { count, decode, encode } from "./text.js";
import { askMembers, lagOf, total } from "./topics.js";

const stateBadge = (group) => badge(group.state === "Stable" ? "good" : "info", group.state);

export function groupsPage(place) {
  const { element, list, link } = panes("Choose a group to see its members and commits.", describe);
  const search = () => {
    const prefix = parameter("find") ?? "";
    showPages(list, prefix, async (from) => {
      const page = await read("kafka/groups", { from });
      const groups = await withLag(page.items.filter((group) => group.name.startsWith(prefix)));
      const rows = groups.map((group) => [link(encode(group.name)), stateBadge(group), total(group.commits.map((it) => it.lag))]);
      const content = rows.length ? table("groups", ["Group", "State", "#Lag"], rows) : empty("No groups that your user may see.");
      return { content, next: page.next?.startsWith(prefix) ? page.next : undefined };
    });
  };
  fill(place, heading("Groups", searchForm("Prefix of a group", search)), element);
  search();
}

/** The ends are read after the commits, so they are newer. */
async function withLag(groups) {
  const commitsOf = (group) => (group.offsets ?? []).filter(([, , offset]) => offset >= 0);
  const extents = new Map();
  await askMembers("offsets", [...new Set(groups.flatMap(commitsOf).map(([topic]) => topic))],
    ({ items }) => items.forEach(([topic, partition, start, end]) => extents.set(`${topic} ${partition}`, { start, end })));
  const commit = ([topic, partition, offset]) => ({ topic, partition, offset, lag: lagOf(offset, extents.get(`${topic} ${partition}`)) });
  return groups.map((group) => ({ ...group, commits: commitsOf(group).map(commit) }));
}

async function describe(bytes) {
  const name = decode(bytes) ?? "";
  const [group] = await withLag((await read("kafka/groups", { from: name })).items.filter((it) => it.name === name));
  if (!group) return empty("Your user sees no such group.");
  const consumers = h("div");
  show(consumers, async () => {
    const members = await read("kafka/members", { name });
    if (members.length === 0) return empty("This group has no members now.");
    return showList(members, (page) => table("consumers", ["Member", "Client", "Host"], page.map((member) => member.map((it) => nameText(it)))));
  });
  const row = ({ topic, partition, offset, lag }) => [itemLink("topics", encode(topic)), String(partition), count(offset), count(lag)];
  return [facts([["State", stateBadge(group)], ["Protocol", group.protocol], ["Lag", total(group.commits.map((it) => it.lag))]]),
    group.error && notice("warning", `The commits could not be read: ${group.error}.`),
    group.commits.length > 0 && showList(group.commits, (page) => table("commits", ["Topic", "#Partition", "#Commit", "#Lag"], page.map(row))), consumers];
}
