// What an operator sees in the console: node console.cjs PROGRAM FIRST_PORT DIRECTORY, with three nodes of `quorate up` at ten ports
// each. Prints a line a check, and ends at the first that does not hold.

const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const { chromium } = require("playwright-core");

const FLAGS = ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update",
  "--disable-sync"];
const SIZES = [[1440, 900], [1024, 768], [390, 844]];
const [program, firstPort, directory] = process.argv.slice(2);
const endpoint = (node) => `127.0.0.1:${Number(firstPort) + 10 * node}`;

function holds(what, claim) {
  assert.ok(claim, what);
  console.log(`ok      ${what}`);
}

/** Runs a command of Quorate against the nodes that are alive. */
function quorate(...words) {
  const endpoints = [0, 1, 2].map(endpoint).join(",");
  return execFileSync(program, [...words, "--endpoints", endpoints], { encoding: "utf8", input: "" });
}

const says = (page, words) => page.waitForFunction((words) => document.querySelector("#verdict").innerText.includes(words), words);

async function picture(page, name) {
  if (process.env.PICTURES) await page.screenshot({ path: `${process.env.PICTURES}/console-${name}.png`, fullPage: true });
}

async function looksWell(page) {
  for (const [width, height] of SIZES) {
    await page.setViewportSize({ width, height });
    const isWide = await page.evaluate(() => document.documentElement.scrollWidth > innerWidth);
    holds(`at ${width} × ${height} nothing is cut off`, !isWide);
    await picture(page, width);
  }
  await page.setViewportSize({ width: 1440, height: 900 });
}

async function showsLoad(page) {
  const stop = Date.now() + 6000;
  while (Date.now() < stop) quorate("put", "greeting", "<img src=x onerror=alert(1)>");
  await page.waitForFunction(() => parseFloat(document.querySelector("#load b").innerText) > 0);
  holds("writes are counted", true);
}

/** The name of the member that the page shows as the leader, as soon as it shows one. */
async function leaderOn(page) {
  const name = await page.waitForFunction(() => [...document.querySelectorAll("#members li")]
    .find((card) => card.innerText.includes("leader"))?.querySelector("h3 span").innerText);
  return name.jsonValue();
}

/** The harder case: the page comes from the node that is killed, and has to go on with the others. */
async function losesItsLeader(page) {
  const name = await leaderOn(page);
  await page.goto(`http://${endpoint(Number(name.slice(1)) - 1)}/`);
  await says(page, "All 3 members answer");
  execFileSync("pkill", ["-9", "-f", `serve.*${directory}/${name}/`]);
  await says(page, `${name} does not answer here.`);
  await says(page, "None of the others may fail");
  holds(`${name} is killed: the page says so, and who leads now`, true);
  await says(page, "under-replicated");
  await page.locator("#troubles", { hasText: `No working replica on ${name}.` }).waitFor();
  holds("the shards that lack a replica are named", true);
  await picture(page, "after-a-crash");
}

async function asksForUser(page) {
  quorate("user", "add", "root:secret");
  quorate("user", "grant-role", "root", "root");
  quorate("auth", "enable");
  await page.waitForSelector("#login:not([hidden])");
  await picture(page, "login");
  await page.fill("[name=name]", "root");
  await page.fill("[name=password]", "wrong");
  await page.click("#login button");
  await page.waitForFunction(() => document.querySelector("#login-refused").innerText !== "");
  await page.fill("[name=password]", "secret");
  await page.click("#login button");
  await says(page, "leads");
  holds("with users switched on, the page asks for one", await page.locator("#login").isHidden());
}

async function main() {
  const options = { executablePath: process.env.CHROMIUM, args: FLAGS };
  const browser = await chromium.launch(options);
  try {
    const page = await browser.newPage();
    const wrong = [];
    page.on("pageerror", (error) => wrong.push(error.message));
    page.on("dialog", () => wrong.push("a script of a user ran"));
    await page.goto(`http://${endpoint(0)}/`);
    await says(page, "All 3 members answer");
    holds("the page says that all is well", true);
    holds("each member has a card", await page.locator("#members li").count() === 3);
    await page.waitForSelector("#ring path");
    holds("the shards are drawn and listed, with all slots", (await page.locator("#rows").innerText()).includes("–16383"));
    await showsLoad(page);
    await looksWell(page);
    await losesItsLeader(page);
    await asksForUser(page);
    assert.deepEqual(wrong, []);
  } finally {
    await browser.close();
  }
}

main().catch((error) => {
  console.error(`FAILED  ${error.message}`);
  process.exit(1);
});
