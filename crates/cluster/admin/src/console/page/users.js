// The view of users with their grants on all APIs. A user without the role root sees only itself.
import { gateway } from "./api.js";
import { panes, parameter, searchForm, show, showList } from "./browse.js";
import { badge, empty, facts, fill, h, heading, nameText, notice, table, withCode } from "./dom.js";
import { answering } from "./members.js";
import { byName, decode, encode } from "./text.js";

export function usersPage(place) {
  const { element, list, link } = panes("Choose a user to see its grants.", describe);
  const search = () => show(list, async () => {
    const { users, separate = [], note } = await readUsers();
    const names = [...new Set([...users, ...separate])].filter((name) => name.startsWith(parameter("find") ?? "")).sort(byName);
    const row = (name) => [[link(encode(name)), !users.includes(name) && badge("info", "Redis only")]];
    return [note, names.length ? showList(names, (page) => table("users", ["User"], page.map(row))) : empty("No users.")];
  });
  fill(place, heading("Users", searchForm("Prefix of a name", search)), element);
  search();
}

async function readUsers() {
  const own = answering().find((member) => member.report.user)?.report.user;
  try {
    const [{ users = [] }, described, { enabled }] = await Promise.all([gateway("auth/user/list"),
      gateway("users/describe", { lists_separate_users: true }), gateway("auth/status")]);
    return { users, separate: described.separate_users, note: !enabled && notice("warning", withCode("The cluster's users have no effect until `quorate auth enable`.")) };
  } catch (error) {
    if (error.status !== 403 || !own) throw error;
    return { users: [own], note: notice("info", "Only the role root sees the other users.") };
  }
}

async function describe(bytes) {
  const name = decode(bytes) ?? "";
  const user = await gateway("users/describe", { user: name });
  const { roles = [] } = user.is_cluster_user ? await gateway("auth/user/get", { name }) : {};
  const row = (grant) => [grant.kind, nameText(grant.name ?? ""), grant.rights, grant.source];
  const list = (id, grants) => showList(grants, (page) => table(`${id}.stacks`, ["Kind", "Name", "Rights", "Source"], page.map(row)));
  return [facts([["Roles", roles.length ? nameText(roles.join(", "), 1024) : "none"], user.has_separate_password && ["Redis password", "its own"],
    user.has_old_password && ["Old password", "still logs in"]]),
    user.grants ? list("grants", user.grants) : empty("This user has no grants."),
    user.effective_rights && [h("h2", "Effective rights"), list("grants.effective", user.effective_rights)]];
}
