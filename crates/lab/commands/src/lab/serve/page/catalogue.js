// The list of all protocols, and where to start. It is made once, and keeps its place.

import { $, element, sentence } from './dom.js';

/** The tours to begin with, in their order. */
const tours = rows => rows.flatMap(row => row.scenarios.filter(one => one.place > 0).map(scenario => ({ row, scenario })))
  .sort((a, b) => a.scenario.place - b.scenario.place);

const toScenario = (row, scenario) => `#${row.name}?scenario=${scenario.name}`;
/** A protocol is opened with its first scenario: the one that is worth seeing first. */
const toRow = row => (row.scenarios.length ? toScenario(row, row.scenarios[0]) : `#${row.name}`);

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
    link.dataset.words = `${row.name} ${row.title} ${row.what} ${row.family}`.toLowerCase();
  }
  element('p', 'No protocol has these words.', $('rows'), 'hint').hidden = true;
  $('find').addEventListener('input', () => find($('find').value.trim().toLowerCase()));
}

function find(wanted) {
  let heading = null;
  for (const one of $('rows').children) {
    if (one.tagName === 'H2') { heading = one; heading.hidden = true; }
    if (one.tagName !== 'A') continue;
    one.hidden = !one.dataset.words.includes(wanted);
    if (!one.hidden && heading) heading.hidden = false;
  }
  $('rows').lastElementChild.hidden = !!$('rows').querySelector('a:not([hidden])');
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
  if (top < 0 || top > list.clientHeight - link.offsetHeight) list.scrollTop = link.offsetTop - list.clientHeight / 2;
}
