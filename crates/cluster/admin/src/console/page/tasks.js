// The view of task queues. A queue is a Redis key, so the rules of the Redis keys apply.
import { PAGE, panes, parameter, searchForm, show, showPages } from "./browse.js";
import { absent, badge, choice, empty, facts, fill, h, heading, table } from "./dom.js";
import { SCAN_START, bulkText, command, databaseChoice, pairs, pipeline, record, scanPage } from "./resp.js";
import { UNKNOWN, clock, count, duration, typed } from "./text.js";

/** The states, those that need an operator first, each with the meaning of a task's `until`. */
const STATES = new Map([
  ["dead", undefined], ["stuck", undefined], ["waiting", "Due"], ["running", "Lease ends"],
  ["done", "Kept until"], ["undone", "Kept until"], ["cancelled", "Kept until"],
]);

export function tasksPage(place) {
  const { element, list, link, reopen } = panes("Choose a queue to see its tasks.", describe);
  const row = (queue, reply) => {
    if (reply instanceof Error) return [[link(queue), h("small", reply.message)], UNKNOWN, UNKNOWN, UNKNOWN, UNKNOWN];
    const { waiting, running, done, dead, stuck, paused, "failing-undos": failing = 0 } = record(reply);
    const name = [link(queue), paused > 0 && badge("warning", "paused"), failing > 0 && badge("bad", `${count(failing)} undos keep failing`)];
    return [name, count(waiting), count(running), count(done), dead + stuck ? badge("bad", count(dead + stuck)) : "0"];
  };
  const search = () => {
    const pattern = typed(parameter("find") ?? "");
    showPages(list, SCAN_START, async (position) => {
      const { keys, next, notes } = await scanPage(position, ["TYPE", "tasks", ...(pattern ? ["MATCH", pattern] : [])]);
      // A scan may be far from a queue among many other keys, so a name is also tried directly.
      const [type] = pattern && position === SCAN_START && !keys.includes(pattern) ? await pipeline([["TYPE", pattern]]) : [];
      const queues = type?.bytes === "tasks" ? [pattern, ...keys] : keys;
      const replies = await statsOf(queues);
      const rows = queues.map((queue, at) => row(queue, replies[at]));
      const columns = ["Queue", "#Waiting", "#Running", "#Done", "#Dead or stuck"];
      return { content: [queues.length === keys.length && notes, rows.length > 0 && table("queues", columns, rows)], next };
    });
  };
  const changeDatabase = () => {
    search();
    reopen();
  };
  fill(place, heading("Tasks", searchForm("Queue, or a pattern", search, databaseChoice(changeDatabase))), element);
  search();
}

/** A user or a cluster without `TASK.STATS` still gets the counts. */
async function statsOf(queues) {
  const replies = await pipeline(queues.map((queue) => ["TASK.STATS", queue]));
  const counts = await pipeline(queues.filter((_, at) => replies[at] instanceof Error).map((queue) => ["TASK.INFO", queue]));
  return replies.map((reply) => (reply instanceof Error ? counts.shift() : reply));
}

function pace(stats) {
  return "paused" in stats && facts([["Claims", stats.paused ? badge("warning", "paused") : "allowed"], ["Longest delay", duration(stats.delay)],
    ["Concurrency", stats.concurrency ? count(stats.concurrency) : "no limit"],
    ["Rate", stats.rate ? `${count(stats.rate)} in ${count(stats["rate-window"])} ms` : "no limit"],
    ["Tries", `${count(stats["tries-done"])} done, ${count(stats["tries-failed"])} failed`]]);
}

async function describe(queue) {
  const [reply] = await statsOf([queue]);
  if (reply instanceof Error) throw reply;
  const counts = record(reply);
  const states = [...STATES.keys()].filter((state) => counts[state] > 0);
  if (states.length === 0) return [pace(counts), empty("This queue has no tasks now.")];
  const [bar, tasks, task] = [h("div.bar"), h("div"), h("div.task")];
  const open = (id) => show(task, () => describeTask(queue, id));
  const choose = (state) => {
    fill(bar, choice("State", states.map((it) => [it, `${it} ${count(counts[it])}`]), state, choose));
    fill(task);
    showPages(tasks, "", async (cursor) => {
      const [next, listed] = await command("TASK.LIST", queue, state, "AFTER", cursor, "COUNT", PAGE);
      const rows = listed.map(record).map((it) => [h("button.item", { onclick: () => open(it.id.bytes) }, bulkText(it.id, Infinity)),
        it.step?.length ? [it.action.bytes === "undo" && "undo ", bulkText(it.step)] : UNKNOWN, count(it.try),
        STATES.get(state) ? clock(it.until) : optional(it.reason)]);
      return { content: table("tasks", ["Task", "Step", "#Try", STATES.get(state) ?? "Reason"], rows), next: next.bytes || undefined };
    });
  };
  choose(states[0]);
  return [pace(counts), bar, task, tasks];
}

const optional = (bulk) => (bulk?.length ? bulkText(bulk) : absent("none"));

async function describeTask(queue, id) {
  const reply = await command("TASK.INFO", queue, id);
  if (!reply) return empty("This task is forgotten now.");
  const task = record(reply);
  return facts([["Task", bulkText(task.id)], ["State", task.state.bytes], ["Payload", optional(task.payload)],
    task.reason?.length > 0 && ["Reason", bulkText(task.reason)], task.result?.length > 0 && ["Result", bulkText(task.result)],
    task.schedule?.length > 0 && ["Schedule", `${task.schedule.bytes} ${task["time-zone"]?.bytes ?? ""}`],
    task["next-run"] > 0 && ["Next run", clock(task["next-run"])],
    task["undo-reason"]?.length > 0 && ["Reason for the undo", bulkText(task["undo-reason"])],
    task.runs > 0 && ["Runs", `${count(task.runs)}, of which ${count(task["failed-runs"])} failed`],
    ...pairs(task.results ?? []).map(([step, result]) => [["Result of ", bulkText(step)], optional(result)])]);
}
