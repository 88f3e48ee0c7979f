// The list of all protocols, and where to start. It is made once, and keeps its place.

import { $, element, sentence } from './dom.js';

/** The tours to begin with, in their order. */
const tours = rows => rows.flatMap(row => row.scenarios.filter(one => one.place > 0).map(scenario => ({ row, scenario })))
  .sort((a, b) => a.scenario.place - b.scenario.place);

const toScenario = (row, scenario) => `#${row.name}?scenario=${scenario.name}`;
/** A protocol is opened with its first scenario: its normal case. */
const toRow = row => toScenario(row, row.scenarios[0]);

export function makeCatalogue(rows) {
  for (const place of ['start-list', 'start']) {
    tours(rows).forEach(({ row, scenario }) => {
      const link = element('a', scenario.title, element('li', '', $(place)));
      link.href = toScenario(row, scenario);
    });
  }
  let family = '';
  for (const row of rows) {
    if (row.family !== family) element('h2', sentence(family = row.family), $('rows'));
    const link = element('a', row.title, $('rows'), 'row');
    link.href = toRow(row);
    link.title = sentence(row.what);
    link.dataset.name = row.name;
  }
  element('p', 'No protocol has these words.', $('rows'), 'hint').hidden = true;
  $('find').addEventListener('input', () => narrow(search(rows, $('find').value)));
  $('find').addEventListener('keydown', event => {
    const [best] = search(rows, $('find').value);
    if (event.key === 'Enter' && best && $('find').value.trim()) location.hash = toRow(best);
  });
}

const wordsIn = text => text.toLowerCase().match(/[a-z0-9]+/g) ?? [];
const isSame = (a, b) => wordsIn(a).join('') === wordsIn(b).join('');

/** The rows that are called so, as on the command line: by their own name, or else by their title or an alias. */
export function called(rows, name) {
  const own = rows.filter(row => isSame(row.name, name));
  return own.length ? own : rows.filter(row => [row.title, ...row.aliases].some(alias => isSame(alias, name)));
}

/** The rows that are called so, and then those in whose names and description each word of the search begins a word. */
function search(rows, text) {
  const hasAll = row => {
    const known = wordsIn([row.name, row.title, row.what, row.family, ...row.aliases].join(' '));
    return wordsIn(text).every(word => known.some(one => one.startsWith(word)));
  };
  return [...called(rows, text), ...rows.filter(hasAll)];
}

/** Shows only these rows in the list. */
function narrow(rows) {
  let heading = null;
  for (const one of $('rows').children) {
    if (one.tagName === 'H2') { heading = one; heading.hidden = true; }
    if (one.tagName !== 'A') continue;
    one.hidden = !rows.some(row => row.name === one.dataset.name);
    if (!one.hidden && heading) heading.hidden = false;
  }
  $('rows').lastElementChild.hidden = rows.length > 0;
  $('tours').hidden = $('find').value.trim() !== '';
}

/** Marks where the reader is. The list moves only if another protocol is chosen and is out of sight, and never away from the
    tours while the reader takes them. */
export function markCurrent(row, address) {
  const before = $('rows').querySelector('[aria-current]');
  for (const link of document.querySelectorAll('#rows a, #start-list a, #start a')) {
    const isHere = link.dataset.name ? link.dataset.name === row?.name : link.hash === `#${address}`;
    if (isHere) link.setAttribute('aria-current', 'page'); else link.removeAttribute('aria-current');
  }
  const list = $('catalogue'), link = $('rows').querySelector('[aria-current]');
  if (!link || link === before || !list.offsetParent || !location.hash || $('start-list').querySelector('[aria-current]')) return;
  const top = link.offsetTop - list.scrollTop;
  if (top < list.firstElementChild.offsetHeight || top > list.clientHeight - link.offsetHeight) list.scrollTop = link.offsetTop - list.clientHeight / 2;
}
