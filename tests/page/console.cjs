// Drives a headless Chromium for `console_browser.py`. Each line of the input is a JSON list of an action and its arguments. Each line
// of the output has that action's result or error.

const { createInterface } = require("node:readline");
const { chromium } = require("playwright-core");

const FLAGS = ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update",
  "--disable-sync"];
/** Long enough for a machine that is busy with other work. */
const WITHIN_MS = Number(process.env.CONSOLE_WITHIN_MS ?? 120_000);

/** One tab serves all tests, because a new one takes a new process. */
let page;
const faults = [];

const textsOf = (selector) => page.locator(selector).allInnerTexts();

const ACTIONS = {
  /** Loads a page afresh. Its requests to the `unreachable` addresses fail, and those to the `hanging` ones get no answer. */
  async open(url, unreachable, hanging) {
    await page.goto("about:blank");
    await page.unrouteAll({ behavior: "ignoreErrors" });
    for (const address of unreachable) await page.route(address, (route) => route.abort());
    for (const address of hanging) await page.route(address, () => {});
    // For work on the page without a build.
    if (process.env.CONSOLE_FILES) {
      const file = (route) => `${process.env.CONSOLE_FILES}/${route.request().url().split("/").at(-1)}`;
      await page.route(/\/console\/\w+\.(js|css)$/, (route) => route.fulfill({ path: file(route) }));
    }
    await page.goto(url);
  },
  /** Waits until one of the elements has a text that matches, and no part of the page is being read. */
  async see(selector, pattern) {
    const isThere = ([selector, pattern]) => !document.querySelector("[aria-busy]")
      && [...document.querySelectorAll(selector)].some((it) => new RegExp(pattern, "s").test(it.innerText ?? it.textContent));
    await page.waitForFunction(isThere, [selector, pattern], { polling: 50 }).catch(async () => {
      throw new Error(`no ${selector} matches ${pattern}; the page shows:\n${await textsOf("main")}`);
    });
  },
  texts: textsOf,
  // A real click waits for several frames, which take long without a graphics card.
  click: (selector) => page.locator(`${selector}:visible:not(:disabled)`).first().dispatchEvent("click"),
  fill: (selector, text) => page.fill(selector, text),
  evaluate: (expression) => page.evaluate(expression),
  async resize(width, height, colorScheme) {
    await page.setViewportSize({ width, height });
    await page.emulateMedia({ colorScheme });
    await page.evaluate(() => new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve))));
  },
  picture: async (path) => void await page.screenshot({ path, fullPage: true }),
  /** Leaves the page, and returns what has gone wrong in pages since the last call. */
  async close() {
    await page.goto("about:blank");
    return faults.splice(0);
  },
};

async function main() {
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: FLAGS });
  try {
    page = await browser.newPage({ viewport: { width: 1366, height: 768 } });
    page.setDefaultTimeout(WITHIN_MS);
    page.on("pageerror", (error) => faults.push(error.stack));
    page.on("dialog", (dialog) => faults.push("a script of a user ran") && dialog.dismiss());
    page.on("console", (message) => message.text().includes("Content Security Policy") && faults.push(message.text()));
    for await (const line of createInterface({ input: process.stdin })) {
      const [action, ...rest] = JSON.parse(line);
      console.log(JSON.stringify(await ACTIONS[action](...rest).then((result) => ({ result }), (error) => ({ error: error.message }))));
    }
  } finally {
    await browser.close();
  }
}

main();
