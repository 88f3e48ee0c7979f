// What a reader sees of each protocol's idea, and that all of it fits: a part of lab_page.cjs.

const assert = require("node:assert/strict");
const { frames, holds, open, picture, rerun, show, stepTo, told, watchCanvas } = require("./lab_reader.cjs");

/** Width, height, and the words behind each row's name: the normal case, or the usual setup with its faults. */
const SIZES = [[1366, 768, ""], [1024, 768, "?seed=0"], [390, 844, ""]];

const texts = (page, selector) => page.locator(`#picture ${selector}`).allTextContents();

/** Goes to another run without loading the page again, and waits until it is shown. */
const go = (page, address) => rerun(page, () => page.evaluate((address) => { location.hash = address; }, address));

async function ideas(page) {
  const end = async (address) => { await go(page, address); await page.keyboard.press("End"); };
  await go(page, "#raft?scenario=figure_8");
  await page.evaluate(() => {
    for (let step = 0; step < 400 && !document.querySelector(".index.differs"); step += 1) document.querySelector("#forth").click();
  });
  holds("Raft's logs are aligned, and an index at which they differ is marked",
    (await texts(page, ".logs .plate")).length === 5 && (await texts(page, ".index.differs")).length > 0);
  await end("#chord");
  const lookup = (await texts(page, ".side .group"))[0], hops = Number(/after (\d+) hops/.exec(lookup)[1]);
  holds("Chord's ring has all nodes, fingers, and an arrow for each hop", (await texts(page, ".name")).length === 16
    && (await texts(page, ".arrow.finger")).length > 0 && (await texts(page, ".arrow.hop")).length === hops);
  await end("#consistent_hashing");
  holds("every slot is on the ring, and the new member has some",
    (await texts(page, "svg .key")).length === 12 && (await texts(page, ".side p")).some((line) => /n4 has [1-9]/.test(line)));
  await go(page, "#dynamo?scenario=a_cart_through_a_partition");
  await stepTo(page, "stands in for");
  holds("Dynamo's key points to its three home nodes, and a stand-in is named",
    (await texts(page, ".arrow.home")).length === 3 && /for n\d/.test((await texts(page, ".side")).join()));
  await go(page, "#truetime");
  await stepTo(page, "begins a transaction");
  holds("a commit waits for its interval to pass its timestamp",
    (await texts(page, ".interval")).length === 3 && (await texts(page, "text")).some((text) => /commit at \d+: waits/.test(text)));
  await end("#pbft");
  holds("in PBFT's normal case each replica has two quorums, and no node lies",
    (await texts(page, ".tally.firm")).length === 8 && (await texts(page, ".lie")).length === 0);
  await end("#pbft?scenario=equivocating_primary");
  holds("a primary that equivocates is seen with both values", (await texts(page, ".lie"))[0] === "n1 says both c1.1 and null");
  await go(page, "#counters");
  await stepTo(page, "lacks something");
  const apart = (await texts(page, ".across")).join(), fresh = await texts(page, ".part .fresh");
  await page.keyboard.press("End");
  holds("replicas differ, a merge shows what is new, and they end the same",
    /different states/.test(apart) && fresh.length > 0 && (await texts(page, ".same")).length === 1);
}

/** Chooses from the open menu, and waits for the run with that word in its address. */
async function choose(page, item, word) {
  await rerun(page, () => page.locator("#strike").getByText(item).first().click());
  assert.ok(page.url().includes(word), `${page.url()} has ${word}`);
}

async function singleEvents(page, home) {
  await go(page, "#two_phase_commit");
  await stepTo(page, "n3 can write");
  await page.click("#drop");
  await choose(page, "n3 → n1", "drop=n3.n1.1");
  const lost = await page.evaluate(async () => {
    const question = new URLSearchParams({ row: "two_phase_commit", setup: location.hash.split("?")[1] });
    const { steps } = await (await fetch(`recording?${question}`)).json();
    return steps.arrows.filter((arrow) => arrow[6] > 1).map(([from, to]) => `${steps.lanes[from]} ${steps.lanes[to]}`);
  });
  holds("one message is dropped, and no other", lost.join() === "n3 n1" && /is dropped/.test(await page.locator("#caption").innerText()));
  await go(page, "#raft");
  await page.click("#fire");
  await choose(page, "n3: election", "fire=n3.election@1");
  await stepTo(page, "hears no leader");
  const step = await told(page);
  await show(page, page.url());
  await stepTo(page, "hears no leader");
  holds("a timeout fires early, and the address shows the same again", /1\.\d ms\s+n3 hears/.test(step) && (await told(page)) === step);
  await show(page, `${home}#pbft`);
  await stepTo(page, "n2 gets a pre-prepare");
  await frames(page);
  const { box } = await page.evaluate(() => window.drawn.texts.find(({ text }) => text === "PrePrepare c1.1"));
  await page.locator("#stage canvas").click({ position: { x: box.x + box.width / 2, y: box.y + box.height / 2 } });
  await choose(page, "Drop this message", "drop=n1.");
  holds("a message shows its value, and a press on it drops it", true);
}

async function finding(page) {
  for (const [words, names] of [["2pc", "two_phase_commit"], ["PBFT", "pbft"], ["dht", "chord,kademlia"], ["zookeeper", "zab"]]) {
    await page.fill("#find", words);
    const found = await page.locator("a.row:visible").evaluateAll((links) => links.map((link) => link.dataset.name));
    holds(`“${words}” finds ${names}`, names.split(",").every((name) => found.includes(name)) && found.length <= 3);
  }
  await page.press("#find", "Enter");
  await page.waitForFunction(() => document.querySelector("#title").innerText === "ZAB");
  holds("Enter opens the row, with its normal case", (await page.inputValue("#scenario")) === "the_normal_case");
}

async function lanes(page) {
  await go(page, "#flexible_paxos?scenario=a_column_meets_the_row");
  await page.click("#view-stage");
  const scroller = page.frameLocator("#diagram").locator("#scroller");
  await page.frames()[1].waitForFunction(() => window.drawn?.texts.some(({ text }) => text === "n9"));
  holds("nine lanes fit beside the cluster at 1366 px", await scroller.evaluate((one) => one.scrollWidth <= one.clientWidth));
}

async function contents(page, home) {
  await page.click("#to-book");
  await page.locator(".contents a[href^='consensus#']").last().click();
  await page.waitForSelector("h2:target");
  await page.waitForLoadState();
  await frames(page);
  holds("the book's first page leads to a section, below the links to the lab and the contents", await page.evaluate(() => {
    const [top, heading] = [".top", "h2:target"].map((one) => document.querySelector(one).getBoundingClientRect());
    return top.top === 0 && heading.top >= top.bottom && document.querySelectorAll(".top a").length === 2;
  }));
  await page.goto(`${home}book`, { waitUntil: "commit" });
  await page.waitForSelector(".contents");
}

async function pictures(browser, home) {
  const context = await browser.newContext({ viewport: { width: 1366, height: 768 }, reducedMotion: "reduce" });
  const page = await open(context, home);
  await page.addInitScript(watchCanvas);
  await show(page, home);
  await ideas(page);
  await singleEvents(page, home);
  await finding(page);
  await lanes(page);
  await contents(page, home);
  await context.close();
}

/** An exported site has the pictures and the common names, and offers no single events. */
async function recordedPictures(page, home) {
  await show(page, `${home}#PBFT`);
  await page.keyboard.press("End");
  holds("it opens a row by a common name, with its normal case and its picture",
    (await texts(page, ".tally.firm")).length === 8 && !(await page.locator("#drop").isVisible()));
}

/** What does not fit, of the run that is shown, at that share of it. */
function misfits(share) {
  const slider = document.querySelector("#position");
  slider.value = slider.max * share;
  slider.dispatchEvent(new Event("input"));
  const visible = (selector) => [...document.querySelectorAll(selector)].filter((one) => one.checkVisibility());
  const stage = document.querySelector("#both").getBoundingClientRect();
  const isCut = (one) => one.scrollWidth > one.clientWidth + 1 || (one.matches(".node, #picture") && one.scrollHeight > one.clientHeight + 1);
  const isOut = (box) => box.left < -1 || box.top < -1 || box.right > innerWidth + 1 || box.bottom > innerHeight + 1;
  const isOff = (box) => box.left < stage.left - 1 || box.right > stage.right + 1 || box.top < stage.top - 1 || box.bottom > stage.bottom + 1;
  const nodes = visible(".node").map((card) => card.getBoundingClientRect());
  const player = document.querySelector("#player").getBoundingClientRect();
  const isCrowded = nodes.length < 10 && nodes.some((a, at) => nodes.slice(at + 1).some((b) =>
    a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom));
  const pen = document.createElement("canvas").getContext("2d");
  const isChoiceCut = (select) => {
    const { fontSize, fontFamily, paddingLeft } = getComputedStyle(select);
    pen.font = `${fontSize} ${fontFamily}`;
    return pen.measureText(select.selectedOptions[0].text).width > select.clientWidth - 2 * parseFloat(paddingLeft);
  };
  return [["nothing is drawn", !nodes.length && !visible("#picture .plate, #picture svg").length],
    ["something is cut without a mark", visible(".node:not(.dot), .cells, #picture, #picture .scrolls").some(isCut)],
    ["a title is cut", visible("#show header, #show header *").some(isCut)],
    ["the name of a scenario or bug is cut", innerWidth > 900 && visible("#choose select").some(isChoiceCut)],
    ["the stage is cut off", isOut(stage)], ["a node is cut off", nodes.some(isOff)],
    ["nodes overlap", isCrowded], ["the player is cut off", isOut(player)],
    ["it scrolls sideways", document.documentElement.scrollWidth > innerWidth]].filter(([, is]) => is).map(([what]) => what);
}

/** The cluster is in view as a whole, on every row and at every size; and nothing is wider than the window. */
async function sizes(browser, home, rows) {
  for (const [turn, [width, height, words]] of SIZES.entries()) {
    const colorScheme = width < 500 ? "dark" : "light";
    const context = await browser.newContext({ viewport: { width, height }, colorScheme, reducedMotion: "reduce" });
    const page = await open(context, home);
    await page.goto(home);
    await page.waitForSelector(".node");
    for (const row of rows.filter((_, place) => !process.env.ONE_SIZE_EACH || place % SIZES.length === turn)) {
      await go(page, `#${row.name}${words}`);
      assert.equal(await page.locator("#title").innerText(), row.title);
      for (const share of [0, 0.6, 1]) {
        assert.deepEqual(await page.evaluate(misfits, share), [], `${row.name} at ${width} × ${height}, at ${share} of the run`);
      }
      await picture(page, `${width}-${row.name}`);
    }
    holds(`at ${width} × ${height} every cluster is in view without scrolling`, true);
    await context.close();
  }
}

module.exports = { pictures, recordedPictures, sizes };
