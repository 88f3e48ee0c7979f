// Aligned logs: one line for each node, and one column for each index.

import { element } from './dom.js';
import { chip, groupColour, heading, legend, lies, nameplate } from './marks.js';

/** The room for the names of the nodes, and the least for a column, in pixels. */
const NAMES = 92, COLUMN_MIN = 40;
/** A node reports its newest eight entries. */
const COLUMNS_MAX = 8;

function draw(root, { recording, nodes }) {
  const [group, firm, open] = recording.happened('log')[0].fields;
  const lines = nodes.flatMap(node => {
    const [, , first, entries] = node.facts.find(([kind]) => kind === 'entries') ?? [];
    return entries ? [{ node, first, entries, last: first + entries.length - 1 }] : [];
  });
  heading(root, 'Logs', 'Entries with the same index stand in one column.');
  const grid = element('div', '', element('div', '', root, 'scrolls'), 'grid');
  const letters = Math.max(0, ...lines.flatMap(({ entries }) => entries.map(([text]) => text.length)));
  const count = Math.max(2, Math.min(COLUMNS_MAX, Math.floor((root.clientWidth - NAMES) / Math.max(COLUMN_MIN, letters * 8 + 16))));
  grid.style.gridTemplateColumns = `${NAMES}px repeat(${count}, minmax(0, 1fr))`;
  root.classList.toggle('blank', lines.every(({ entries }) => !entries.length));
  if (!lines.length) return;
  const oldest = Math.min(...lines.map(({ first }) => first));
  const from = Math.max(oldest, Math.max(...lines.map(({ last }) => last)) - count + 1);
  const indexes = Array.from({ length: count }, (_, at) => from + at);
  const disputed = indexes.filter(index => differ(lines, index));
  element('span', from > Math.min(oldest, 1) ? 'index …' : 'index', grid, 'corner');
  for (const index of indexes) element('span', disputed.includes(index) ? `${index} ≠` : index, grid, disputed.includes(index) ? 'index differs' : 'index');
  for (const line of lines) drawLine(grid, line, indexes, { group, firm, open }, recording);
  legend(root, [['firm', firm], ['dashed', open], ['', group && `colour: the ${group}`], ['', lines.some(({ entries }) => entries.some(([text]) => text === '–')) && '– a new leader’s empty entry'],
    ['', disputed.length && '≠ the nodes differ here']]);
}

/** Whether two nodes have different entries at an index. */
function differ(lines, index) {
  const entries = lines.map(({ first, entries }) => entries[index - first]).filter(entry => entry?.[0]);
  return new Set(entries.map(([text, group]) => `${group} ${text}`)).size > 1;
}

function drawLine(grid, { node, first, last, entries }, indexes, words, recording) {
  nameplate(grid, node).classList.toggle('lies', lies(node));
  if (entries.length && last < indexes[0]) {
    element('span', `… ends at ${last}`, grid, 'behind');
    return;
  }
  for (const index of indexes) {
    const [text, group, isFirm] = entries[index - first] ?? [];
    if (!text) {
      element('span', index < first ? '…' : '', grid, 'place');
      continue;
    }
    const cell = chip(grid, '', recording.colourOf(text) ?? groupColour(group), `entry ${isFirm ? 'firm' : 'dashed'} ${node.plight}`);
    element('b', text, cell);
    if (words.group) element('small', `${words.group} ${group}`, cell);
    cell.title = `${node.name}, index ${index}: ${text}${words.group && `, ${words.group} ${group}`}; ${isFirm ? words.firm : words.open}`;
  }
}

export const logs = { name: 'Logs', shape: 'log', draw };
