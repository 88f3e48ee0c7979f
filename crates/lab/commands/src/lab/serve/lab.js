// The lab's page. What it shows is decided by the address: #NAME?SETUP is a protocol and a run of it. Whatever people do changes
// the address, and the address is run; so every run on this page has a link.

import { Diagram } from './page/beside.js';
import { spokenFacts, writeKey } from './page/card.js';
import { called, makeCatalogue, markCurrent } from './page/catalogue.js';
import { explore, hunt, judge, showBug, showClaims, showVerdict } from './page/checks.js';
import { control } from './page/controls.js';
import { $, element, sentence, spoken, writeMarked } from './page/dom.js';
import { dropping, drops, fires } from './page/events.js';
import { Menu } from './page/menu.js';
import { Narration } from './page/narration.js';
import { Picture } from './page/picture.js';
import { Player } from './page/player.js';
import { showBook, showHeader } from './page/reading.js';
import { Recording } from './page/recording.js';
import { Settings } from './page/settings.js';
import { moment, prolonged, read, toldFaults, words } from './page/setup.js';
import { ask, diagram, isRecorded, recording, spelt } from './page/source.js';
import { Stage } from './page/stage.js';
import { offerViews } from './page/views.js';

/** What is shown where the address names nothing. */
const HOME = 'raft?scenario=a_first_election';

let catalogue = [];
let row = null;
let setup = new Map();
let requests = [];
/** Counts questions, so that an answer which was overtaken is not shown. */
let asked = 0;
/** From which millisecond on the next run differs from the one that is shown; none if it is another. */
let differsFrom = null;
/** Whether the next run is looked at for the claim that it breaks. */
let isForFailure = false;
/** What is said above the next run. */
let remark = '';
/** The run that was shown last: its protocol, its setup, and what came of it. */
let last = { row: null, setup: null, run: null };

/** The name and the setup in an address; the setup is empty where it is left to the page. */
function parts() {
  const hash = unescaped(location.hash.slice(1)) || HOME;
  const at = hash.indexOf('?');
  return at < 0 ? [hash, ''] : [hash.slice(0, at), hash.slice(at + 1)];
}

/** The first run, asked for before the page knows of anything else; it is awaited, and a failure told, when it is shown. */
let first = { parts: parts(), answer: isRecorded || !parts()[1] ? null : recording(parts()[0], read(parts()[1])) };
first.answer?.catch(() => {});

const scenario = () => row?.scenarios.find(one => one.name === setup.get('scenario'));
/** The bug that is switched on, by the reader or by the scenario. */
const bug = () => row?.mutants.find(one => one.name === spelt(row, setup).get('mutant'));

const player = new Player();
const menu = new Menu($('strike'), (changed, at) => { differsFrom = at; go(changed); });
const settings = new Settings(changed => go(changed));
const beside = new Diagram(player);
control(player);
offerViews(player, beside);
let keyed = null;
player.listen(({ recording }) => { if (recording !== keyed) writeKey($('marks'), keyed = recording, isRecorded); });
/** What to try next. That takes a lab that can run something. */
const invitation = next => `${isRecorded ? 'Try next, in a lab of your own (start it with “quorate lab serve”):' : 'Try next:'} ${next}`;

/** What is said before a tour has a caption, and what to try after it. */
function introduction() {
  const shown = told();
  if (shown) return { opening: shown.what, next: shown.next && invitation(shown.next) };
  if (!bug()) return { opening: toldFaults(setup) || sentence(row?.what ?? '') };
  // Until its run has come, the one before is still playing.
  const isHarmless = last.setup === setup && !player.recording.failed;
  const advice = isHarmless ? ' It does no harm in this run: press “Find a run that breaks it”.' : '';
  return { opening: `The bug: ${bug().what}${advice}` };
}
new Narration(player, introduction);
$('all').addEventListener('change', () => { player.hasAll = $('all').checked; });

/** The millisecond at which a strike takes effect: after all that has been shown. */
const now = () => Math.ceil(player.recording.timeAt(player.position) / 1e6);

/** What a menu needs to know. A recorded run cannot be changed. */
const struckAt = act => {
  if (isRecorded || !player.recording?.isTimed) return;
  player.pause();
  act(moment(spelt(row, setup), now()));
};

const onNode = (card, lane) => struckAt(when => {
  const { recording, row: step } = player, { lanes } = recording;
  menu.openNode(card, {
    ...when,
    name: lanes[lane],
    others: lanes.length > 9 ? [] : lanes.filter((_, other) => other !== lane),
    plight: recording.plightOf(lane, step),
    requests: requests[lane] ?? [],
    timers: fires(player, spelt(row, setup), [lane]).choices,
    state: card.matches('.cut, .dot, :has(.older)') ? spokenFacts(recording.factsOf(lane, step)) : '',
  });
});

new Stage($('stage'), player, {
  isFixed: isRecorded,
  onNode,
  onLink: (event, a, b) => struckAt(when => {
    const { lanes } = player.recording;
    menu.openLink(event, { ...when, ends: [lanes[a], lanes[b]] });
  }),
  onMessage: (event, arrow) => struckAt(() => {
    const choice = dropping(player.recording, spelt(row, setup), arrow);
    menu.openEvents(choice.text, null, [event.clientX + 6, event.clientY + 6], { choices: [{ ...choice, text: 'Drop this message' }] });
  }),
});
new Picture($('picture'), player, isRecorded ? null : onNode);

for (const [id, title, offer, none] of [
  ['drop', 'Drop one message', drops, 'No message is under way or still to come. Go back a few steps.'],
  ['fire', 'Fire one timeout now', fires, 'No timer can fire at this step.'],
]) {
  $(id).addEventListener('click', () => struckAt(() => {
    const { left, top } = $(id).getBoundingClientRect();
    menu.openEvents(title, $(id), [left, top], { ...offer(player, spelt(row, setup)), none });
  }));
}
player.listen(({ recording }) => { $('drop').disabled = $('fire').disabled = !recording?.isTimed; });

/** What an address without words shows: the normal case. */
const usual = row => `scenario=${row.scenarios[0].name}`;

// A run that is over can go on: the cluster lives on, and can be struck later.
player.listen(({ recording, row: at }) => { $('on').hidden = !recording?.isTimed || at < recording.rows.length - 1; });
$('on').addEventListener('click', () => {
  differsFrom = now();
  go(prolonged(moment(spelt(row, setup), differsFrom).setup, differsFrom));
});

/** Goes to the address of a setup. */
function go(changed) {
  const hash = `#${row.name}?${words(changed)}`;
  if (location.hash === hash) run(); else location.hash = hash;
}

function titleOf(one) {
  const title = one.title || sentence(spoken(one.name));
  return one === row.scenarios[0] && one.name !== 'the_normal_case' ? `Normal case: ${title}` : title;
}

/** What to try after a scenario. A normal case without a tour leads on to the next scenario. */
function nextAfter(one) {
  if (one?.next || one !== row?.scenarios[0] || !row?.scenarios[1]) return one?.next;
  return `Drop a message, fire a timeout, or choose the scenario “${titleOf(row.scenarios[1])}”.`;
}

function fillChoices() {
  const scenarios = $('scenario');
  scenarios.replaceChildren();
  for (const one of row.scenarios) {
    const option = element('option', titleOf(one), scenarios);
    option.value = one.name;
    option.title = one.what;
  }
  if (!isRecorded) element('option', 'Random trouble', scenarios).value = '';
  const bugs = $('mutant');
  bugs.replaceChildren();
  element('option', 'No bug', bugs).value = '';
  row.mutants.forEach(one => { element('option', spoken(one.name), bugs).value = one.name; });
  $('scope').replaceChildren();
  row.explorations.forEach((what, at) => { element('option', what, $('scope')).value = at + 1; });
  $('explore').disabled = $('scope').disabled = row.explorations.length === 0;
}

function showRow() {
  $('title').textContent = row.title;
  $('what').textContent = sentence(row.what);
  fillChoices();
  settings.make(row);
  showHeader(row);
  const mine = row;
  showBook(row, () => row === mine).catch(() => { $('book').hidden = true; });
}

/** What to try next: after a tour, and always the protocol's challenges. */
function showNext() {
  const next = nextAfter(scenario());
  $('next-what').textContent = next ? invitation(next).replace('Try next: ', '') : '';
  $('challenges').replaceChildren();
  for (const one of isRecorded ? [] : row.challenges) {
    const item = element('li', one.task, $('challenges'));
    const hint = element('details', '', item);
    element('summary', 'Hint', hint);
    hint.append(one.hint);
  }
  $('next').hidden = !next && !$('challenges').children.length;
}

/** Whether the setup is that of a scenario, with or without a bug of the reader's. */
const isScenario = () => setup.has('scenario') && setup.size === (setup.has('mutant') ? 2 : 1);

function showSetup() {
  $('scenario').value = isScenario() ? setup.get('scenario') : '';
  const isOwn = $('scenario').value === '' && words(setup) !== row.setup;
  $('scenario').querySelector('[value=""]')?.replaceChildren(isOwn ? 'Your own run' : 'Random trouble');
  const mutant = bug();
  $('mutant').value = mutant?.name ?? '';
  $('break-bug').hidden = !mutant;
  $('mutant-what').textContent = mutant ? `${mutant.what} This should break “${spoken(mutant.breaks)}”.` : '';
  settings.show(setup);
  showNext();
}

/** How much of a run is played before the claim breaks that it is looked at for, in seconds. */
const BEFORE_FAILURE = 8;

/** Where a run begins to play: at its start, or where it differs from the one before, or before it breaks a claim. */
function beginning(shown) {
  const from = differsFrom, failed = isForFailure && shown.failed;
  differsFrom = null;
  isForFailure = false;
  if (failed) return Math.max(0, shown.seenAt(failed.row) - BEFORE_FAILURE);
  if (from === null) return 0;
  const at = shown.rows.findIndex(step => step.at >= from * 1e6);
  return at < 0 ? shown.length : Math.max(0, shown.seenAt(at) - 0.2);
}

/** Says something above the run. */
function notify(text) {
  $('notice').hidden = !text;
  $('notice').querySelector('span').textContent = text;
}

/** What a scenario says of a run. With other settings, it says nothing. */
const told = () => (setup.size === 1 ? scenario() : undefined);

/** Plays a run that has come. */
function present(said) {
  $('show').classList.remove('empty');
  requests = said.requests;
  last = { row, setup, run: said.run };
  const shown = new Recording(said.steps, told()?.captions ?? []);
  judge(row, said.run, told());
  player.load(shown, beginning(shown));
  beside.show(diagram(row.name, setup));
}

/** Says why there is no such run. The page stays with the run before; or it takes the normal case, if it has shown none of this
    protocol. */
function refuse(why) {
  const isShown = last.row === row, refused = words(setup);
  setup = isShown ? last.setup : read(usual(row));
  if (!isShown && words(setup) === refused) {
    showVerdict('broken', 'This cannot be run', why);
    $('claims').replaceChildren();
    $('show').classList.add('empty');
    $('caption').textContent = sentence(why);
    return;
  }
  notify(`This cannot be run: ${why}. ${isShown ? 'The run before is still here.' : 'Here is the normal case instead.'}`);
  history.replaceState(null, '', `#${row.name}?${words(setup)}`);
  showSetup();
  if (isShown) judge(row, last.run, told()); else run();
}

async function run() {
  const mine = ++asked;
  $('chip').textContent = 'Running…';
  try {
    const isFirst = first.answer && parts().join() === first.parts.join();
    const { answer } = first;
    first = { parts: [], answer: null };
    const said = await (isFirst ? answer : recording(row.name, setup));
    if (mine === asked) present(said);
  } catch (error) {
    if (mine === asked) refuse(error.message);
  }
}

/** Does something that takes long, and shows its answer unless something else was asked meanwhile. */
async function search(waiting, act) {
  const mine = ++asked;
  showVerdict('', waiting);
  try {
    await act(() => mine === asked);
  } catch (error) {
    if (mine === asked) showVerdict('broken', 'This did not work', error.message);
  }
}

/** What was typed may be no valid escape. */
function unescaped(text) {
  try { return decodeURIComponent(text); } catch { return text; }
}

function tellUnknown(text) {
  $('unknown').replaceChildren();
  writeMarked(text, $('unknown'));
}

/** Shows what the address says. */
function follow() {
  const [name, said] = parts();
  const fitting = called(catalogue, name), known = fitting.length === 1 ? fitting[0] : undefined;
  document.body.classList.toggle('home', !location.hash.slice(1));
  document.body.classList.remove('lists');
  menu.close(false);
  notify(remark);
  remark = '';
  $('unknown').hidden = !!known;
  $('show').hidden = $('more').hidden = !known;
  if (!known) {
    row = null;
    player.pause();
    markCurrent(null, '');
    if (fitting.length) {
      tellUnknown(`“${name}” fits several protocols:`);
      for (const one of fitting) element('a', one.title, $('unknown')).href = `#${one.name}`;
      return;
    }
    tellUnknown(`There is no protocol “${name}”.`);
    // The server knows the nearest name. An exported site does not.
    if (!isRecorded) ask('book', { row: name }).catch(error => tellUnknown(sentence(error.message)));
    return;
  }
  const isOther = row !== known;
  row = known;
  setup = read(said || usual(row));
  document.title = `${row.title} — Quorate's lab`;
  if (isOther) showRow();
  markCurrent(row, `${name}?${said}`);
  showSetup();
  run();
}

$('scenario').addEventListener('change', () => {
  go($('scenario').value ? new Map([['scenario', $('scenario').value]]) : read(row.setup));
});
$('mutant').addEventListener('change', () => {
  const mutant = row.mutants.find(one => one.name === $('mutant').value);
  if (!mutant) {
    const changed = read(scenario()?.setup ?? '').has('mutant') ? spelt(row, setup) : new Map(setup);
    changed.delete('mutant');
    go(changed);
    return;
  }
  search('Running…', async isWanted => {
    // The reader keeps the run if it shows the bug. Otherwise the bug is looked for where it is known to show.
    const same = new Map(setup).set('mutant', mutant.name);
    const tried = await recording(row.name, same).catch(() => null);
    if (!isWanted()) return;
    const isShown = tried?.run.broken?.claim === mutant.breaks;
    go(isShown ? same : read(`${row.setup}&${mutant.setup}&mutant=${mutant.name}`));
  });
});
$('another').addEventListener('click', () => {
  const changed = spelt(row, setup);
  go(changed.set('seed', String(Number(changed.get('seed') ?? 0) + 1)));
});
$('break').addEventListener('click', () => search('Looking for a run that breaks a claim…', async isWanted => {
  const found = await hunt(row, setup);
  if (!found || !isWanted()) return;
  isForFailure = true;
  go(found);
}));
$('break-bug').addEventListener('click', () => search('Looking for a run that shows the bug…', async isWanted => {
  const { breaks } = bug();
  // A run that shows it already is followed by another.
  const another = last.run?.broken?.claim === breaks ? await hunt(row, setup) : null;
  const found = another ? { setup: another } : await showBug(row, setup);
  if (!found || !isWanted()) return;
  if (found.isElsewhere) remark = 'Your settings hardly show this bug. These do.';
  isForFailure = true;
  go(found.setup);
}));
$('explore').addEventListener('click', () => search('Visiting every state…', async isWanted => {
  const question = await explore(row, setup, $('scope').value);
  if (!question || !isWanted()) return;
  const shortest = await ask('explore', { ...question, steps: 1 });
  if (!isWanted()) return;
  player.load(new Recording(shortest));
  beside.show(`explore?${new URLSearchParams(question)}`);
}));
$('copy').addEventListener('click', async () => {
  try {
    await navigator.clipboard.writeText(location.href);
  } catch {
    // A page that comes from another machine without TLS has no clipboard.
    notify('The browser does not let this page copy. Copy the address from the address bar: it has the whole run.');
    return;
  }
  $('copy').textContent = 'Copied';
  setTimeout(() => { $('copy').textContent = 'Copy link'; }, 1500);
});
$('below').addEventListener('click', () => $('more').scrollIntoView());
$('noticed').addEventListener('click', () => notify(''));
$('chip').addEventListener('click', () => {
  const failed = player.recording?.failed;
  if (failed) player.showRow(failed.row); else $('verdict').scrollIntoView({ block: 'center' });
});
$('lists').addEventListener('click', () => {
  document.body.classList.toggle('lists');
  if (document.body.classList.contains('lists')) $('find').focus();
});
addEventListener('hashchange', follow);

ask('catalogue').then(rows => {
  catalogue = rows;
  makeCatalogue(rows);
  follow();
}).catch(error => {
  showClaims({ claims: [] }, null);
  $('show').hidden = $('more').hidden = true;
  $('unknown').hidden = false;
  $('unknown').textContent = error.message;
});
