// The steps that all checks of the lab's page share.

const assert = require("node:assert/strict");

let held = 0;
function holds(what, claim) {
  assert.ok(claim, what);
  held += 1;
  console.log(`ok      ${what}`);
}

const complaints = [];
/** A page that writes down what its browser complains of. */
async function open(context, home) {
  const page = await context.newPage();
  const refused = /status of 400/; // what a refused setup is answered with
  page.on("console", (message) => {
    const { url } = message.location();
    // The browser asks for an icon by itself, if it stays long enough on a page that only leads to another.
    if (message.type() !== "error" || refused.test(message.text()) || url.endsWith("/favicon.ico")) return;
    complaints.push(`${message.text()} at ${url}`);
  });
  page.on("pageerror", (error) => complaints.push(error.message));
  page.on("request", (request) => {
    if (!request.url().startsWith(home) && !request.url().startsWith("data:")) complaints.push(`asks for ${request.url()}`);
  });
  return page;
}

async function picture(page, name) {
  if (process.env.PICTURES) await page.screenshot({ path: `${process.env.PICTURES}/${name}.png` });
}

const chip = (page) => page.locator("#chip").innerText();
const verdict = (page) => page.locator("#verdict").innerText();
const told = (page) => page.locator("#told .newest").innerText();
const ran = (page, words) => page.waitForFunction((words) => document.querySelector("#chip").innerText.includes(words), words);
const cards = (page) => page.locator(".node").allInnerTexts();

/** Opens an address in a page that may be there already, and waits until its run is shown. */
async function show(page, address) {
  await page.goto("about:blank");
  await page.goto(address);
  await page.waitForSelector(".node", { state: "attached" });
}

/** Stands still at the first step whose sentence has these words. */
async function stepTo(page, words) {
  await page.keyboard.press("Home");
  const isFound = await page.evaluate((words) => {
    for (let step = 0; step < 200; step += 1) {
      document.querySelector("#forth").click();
      if (document.querySelector("#told .newest")?.innerText.includes(words)) return true;
    }
    return false;
  }, words);
  assert.ok(isFound, `a step says “${words}”`);
}

/** In the browser: keeps what each canvas has drawn since it was last wiped, as `window.drawn`. */
function watchCanvas() {
  const pen = CanvasRenderingContext2D.prototype;
  let box = null, corners = [];
  const watch = (name, note) => {
    const original = pen[name];
    pen[name] = function (...given) { note(this, ...given); return original.apply(this, given); };
  };
  const wipe = (_, x, y, width, height) => { if (x === 0 && y === 0 && Math.min(width, height) > 100) window.drawn = { texts: [], heads: [] }; };
  const corner = (on, x, y) => corners.push(on.getTransform().transformPoint({ x, y }));
  watch("clearRect", wipe);
  watch("fillRect", wipe);
  watch("beginPath", () => { corners = []; });
  watch("moveTo", corner);
  watch("lineTo", corner);
  watch("roundRect", (on, x, y, width, height) => { box = { x, y, width, height, fill: on.fillStyle }; });
  watch("fillText", (_, text) => window.drawn?.texts.push({ text, box }));
  watch("fill", () => {
    if (corners.length !== 3) return;
    const [tip, a, b] = corners;
    window.drawn?.heads.push({ x: tip.x, y: tip.y, angle: Math.atan2(tip.y - (a.y + b.y) / 2, tip.x - (a.x + b.x) / 2) });
  });
}

const passed = () => held;

module.exports = { cards, chip, complaints, holds, open, passed, picture, ran, show, stepTo, told, verdict, watchCanvas };
