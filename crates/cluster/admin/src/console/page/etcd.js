// The view of etcd's keys. The node checks each read as it checks that of any client.
import { DATA_WITHIN_MS, call, read } from "./api.js";
import { PIECE_BYTES, STALE, failure, panes, parameter, searchForm, showPages, valueView } from "./browse.js";
import { absent, badge, bytesText, empty, facts, fill, h, heading, notice, table } from "./dom.js";
import { answering, state } from "./members.js";
import { typeable, typed } from "./text.js";

const ask = (method, request) => call(location.origin, `/v3/${method}`, request, DATA_WITHIN_MS);
const homeReport = () => answering().find((member) => member.id === state.home.id)?.report;

export function etcdPage(place) {
  const { element, list, link } = panes("Choose a key to see its value.", describe);
  const row = (kv) => [link(atob(kv.key)), kv.has_lease ? badge("info", "lease") : "", String(kv.version), String(kv.mod_revision)];
  const listRange = (first, end) => showPages(list, first, async (start) => {
    const page = await read("etcd/keys", { key: btoa(start), range_end: btoa(end) }).catch(async (error) => {
      if (error.status === 403) {
        const offer = permissionsOffer(await readableRanges(), listRange);
        error.help = (retry) => [failure(error, retry), offer];
      }
      throw error;
    });
    const keys = page.keys.length ? table("keys", ["Key", "", "#Version", "#Revision"], page.keys.map(row)) : empty("No keys.");
    return { content: [page.is_stale && notice("warning", STALE), keys], next: page.more ? `${atob(page.keys.at(-1).key)}\0` : undefined };
  });
  const search = () => {
    const prefix = typed(parameter("find") ?? "");
    listRange(prefix || "\0", endOfPrefix(prefix));
  };
  fill(place, heading("etcd keys", searchForm("Prefix, such as /config/", search)), element);
  search();
}

/** As in etcd, a zero byte stands for the end of all keys. */
function endOfPrefix(prefix) {
  const stem = prefix.replace(/\xff+$/, "");
  return stem ? stem.slice(0, -1) + String.fromCharCode(stem.charCodeAt(stem.length - 1) + 1) : "\0";
}

/** A read of more keys than the user may see is refused as a whole. So the page offers the ranges that the user's roles permit. */
async function readableRanges() {
  try {
    const { roles = [] } = await ask("auth/user/get", { name: homeReport().user });
    const granted = await Promise.all(roles.map((role) => ask("auth/role/get", { role })));
    return granted.flatMap((role) => role.perm ?? []).filter((it) => it.permType !== "WRITE").map((it) => [atob(it.key ?? ""), atob(it.range_end ?? "")]);
  } catch {
    return undefined;
  }
}

function permissionsOffer(ranges, listRange) {
  if (!ranges) return undefined;
  if (ranges.length === 0) return empty("No role of your user may read any key.");
  const label = (start, end) => {
    if (end === "") return bytesText(start);
    return end === endOfPrefix(start) ? [bytesText(start), absent("…")] : [bytesText(start), absent(end === "\0" ? " and after" : ` to ${typeable(end)}`)];
  };
  return h("div.offer", "Your roles may read:", ranges.map(([start, end]) => h("button", { onclick: () => listRange(start || "\0", end) }, label(start, end))));
}

async function describe(key) {
  const isStale = Boolean(homeReport()) && !homeReport().leader;
  const kv = (await ask("kv/range", { key: btoa(key), serializable: isStale })).kvs?.[0];
  if (!kv) return empty("This key does not exist now.");
  const value = atob(kv.value ?? "");
  return [isStale && notice("warning", STALE),
    facts([["Version", kv.version], ["Created in revision", kv.create_revision], ["Changed in revision", kv.mod_revision],
      ["Lease", kv.lease ? BigInt(kv.lease).toString(16) : "none"]]),
    valueView(value.length, async (offset) => value.slice(offset, offset + PIECE_BYTES))];
}
