// The labels of the space-time diagram can be read: a part of lab_page.cjs.

const assert = require("node:assert/strict");
const { frames, holds, open } = require("./lab_reader.cjs");

/** These rows have long states, and few enough nodes for each state to fit between two lanes. */
const ROOMY = ["vector_clock", "paxos"];

/** In the browser: keeps the boxes of the texts, marks and blank grounds in the newest frame, and where its lanes are. */
function watchBoxes() {
  if (window.parent === window) return;
  const pen = CanvasRenderingContext2D.prototype;
  let corners = [];
  const watch = (name, note) => {
    const original = pen[name];
    pen[name] = function (...given) { note(this, ...given); return original.apply(this, given); };
  };
  const at = (on, x, y) => on.getTransform().transformPoint({ x, y });
  const around = (points) => [Math.min, Math.max].flatMap((end) => ["x", "y"].map((axis) => end(...points.map((it) => it[axis]))));
  const mark = (box) => { if (Math.max(box[2] - box[0], box[3] - box[1]) <= 14) window.seen.marks.push(box); };
  watch("beginPath", () => { corners = []; });
  for (const name of ["moveTo", "lineTo"]) watch(name, (on, x, y) => corners.push(at(on, x, y)));
  watch("fill", () => mark(around(corners)));
  watch("stroke", (on) => { if (corners.length && on.lineWidth >= 1.5 && !on.getLineDash().length) mark(around(corners)); });
  watch("fillRect", (on, x, y, width, height) => {
    if (x === 0 && y === 0 && height > 100) window.seen = { texts: [], marks: [], lanes: [] };
    window.seen.ground = around([at(on, x, y), at(on, x + width, y + height)]);
  });
  watch("fillText", (on, text, x, y) => {
    if (on.textAlign === "center") window.seen.lanes.push(x);
    if (window.seen.lanes.length) return; // The heads of the lanes come last, and cover what scrolls under them.
    const box = around([at(on, x, y - 8), at(on, x + on.measureText(text).width, y + 2)]);
    window.seen.texts.push({ text, box, ground: window.seen.ground });
  });
}

const overlap = (a, b) => a[0] < b[2] && b[0] < a[2] && a[1] < b[3] && b[1] < a[3];
const contains = (a, b) => a[0] <= b[0] && a[1] <= b[1] && a[2] >= b[2] && a[3] >= b[3];

function flaws({ texts, marks, lanes }, isRoomy) {
  return texts.flatMap(({ text, box, ground }, at) => [
    ["overlaps a label", texts.slice(0, at).some((other) => overlap(box, other.box))],
    ["overlaps a mark", marks.some((mark) => overlap(box, mark))],
    ["lets lines show through", !contains(ground, box)],
    ["covers a lane", isRoomy && /⟨|promised|accepted/.test(text) && lanes.some((x) => box[0] < x && x < box[2])],
  ].filter(([, is]) => is).map(([what]) => `“${text}” ${what}`));
}

async function labels(browser, home, rows) {
  const context = await browser.newContext({ viewport: { width: 1366, height: 1400 }, reducedMotion: "reduce" });
  const page = await open(context, home);
  await page.addInitScript(watchBoxes);
  for (const { name } of rows.filter((row) => !process.env.ONE_SIZE_EACH || ROOMY.includes(row.name))) {
    await page.goto(`${home}#${name}`);
    await page.locator(".node").first().waitFor({ state: "attached" });
    await page.locator("#view-stage").dispatchEvent("click");
    const diagram = page.frames()[1];
    await diagram.waitForFunction((name) => location.search.includes(`row=${name}&`) && window.seen?.texts.length, name);
    await frames(diagram);
    const seen = await diagram.evaluate(() => window.seen);
    assert.deepEqual(flaws(seen, ROOMY.includes(name)), [], name);
    if (name === "paxos") assert.match(seen.texts.map(({ text }) => text).join(" "), /propose 1 promised 1\.n1, tries 1\.n1/);
  }
  holds("no label of a diagram overlaps a label or a mark, and no line crosses it", true);
  await context.close();
}

module.exports = { labels };
