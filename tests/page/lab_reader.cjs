// The steps that all checks of the lab's page share.

const assert = require("node:assert/strict");

/** Long enough for a machine that is busy with other work. */
const WITHIN_MS = 120_000;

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
  page.setDefaultTimeout(WITHIN_MS);
  await page.addInitScript(() => {
    addEventListener("hashchange", ({ newURL }) => { window.followed = newURL; });
    addEventListener("message", ({ data }) => { window.knowsMoment ||= data?.is === "moment"; });
  });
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

/** Waits for so many frames. A view that has just appeared is laid out in the first one, so it is in place when the second begins. */
const frames = (page, count = 2) => page.evaluate(async (count) => {
  for (let frame = 0; frame < count; frame += 1) await new Promise((drawn) => requestAnimationFrame(drawn));
}, count);

/** Does something that changes the address, and waits until its run is shown. The address changes before the page hears of that. */
async function rerun(page, act) {
  await page.evaluate(() => { window.followed = null; });
  await act();
  await page.waitForFunction(() => window.followed === location.href && document.querySelector("#chip").innerText !== "Running…");
  await frames(page);
}

/** In the browser: pauses in the frame in which such an element has these words. From outside, a test could miss that moment. */
function pauseAt([selector, words = ""]) {
  window.hasPaused = false;
  new MutationObserver((_, observer) => {
    if (!document.querySelector(selector)?.textContent.includes(words)) return;
    observer.disconnect();
    const play = document.querySelector("#play");
    if (play.textContent === "Pause") play.click();
    window.hasPaused = true;
  }).observe(document, { subtree: true, childList: true, attributes: true });
}

const paused = (page) => page.waitForFunction(() => window.hasPaused);

/** Does something that makes a run play, and stands still as soon as there is such an element. */
async function playUntil(page, selector, act) {
  await page.evaluate(pauseAt, [selector]);
  await act();
  await paused(page);
}

/** Opens an address in a page that may be there already, and waits until its run is shown. */
async function show(page, address) {
  await page.goto("about:blank");
  await page.goto(address);
  await page.waitForSelector(".node", { state: "attached" });
  await frames(page);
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

module.exports = {
  cards, chip, complaints, frames, holds, open, passed, pauseAt, paused, picture, playUntil, ran, rerun, show, stepTo, told, verdict,
  watchCanvas,
};
