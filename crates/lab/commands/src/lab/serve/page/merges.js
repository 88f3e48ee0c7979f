// Replicas that merge: the parts of each state side by side, and the newest merge as a sum.

import { element } from './dom.js';
import { chip, groupColour, heading, legend, nameplate } from './marks.js';
import { lastUpTo } from './recording.js';

const partsIn = shapes => shapes.filter(([kind]) => kind === 'part').map(shape => shape.slice(1));

function draw(root, { recording, row, nodes }) {
  heading(root, 'Replicas', 'Their states, coloured by author.');
  const names = nodes.map(node => node.all('part')).find(parts => parts.length).map(([name]) => name);
  const frame = element('div', '', root, 'scrolls'), grid = element('div', '', frame, 'grid');
  grid.style.gridTemplateColumns = `5.4rem repeat(${names.length}, auto)`;
  for (const name of ['', ...names]) element('span', name, grid, 'index');
  const states = nodes.map(node => JSON.stringify(node.all('part')));
  for (const node of nodes) {
    const same = states.indexOf(states[node.lane]);
    nameplate(grid, node, same < node.lane ? `= ${nodes[same].name}` : '');
    drawParts(grid, node.all('part'), names);
  }
  const count = new Set(states).size;
  element('p', comparison(count, states.some(state => /"… \d+ more"/.test(state))), grid, count === 1 ? 'across same' : 'across');
  const merged = recording.happened('merged');
  const newest = merged[lastUpTo(merged, row, one => one.row)];
  if (newest) drawMerge(grid, recording, newest, names);
  const entries = nodes.flatMap(node => node.all('part').flatMap(([, entries]) => entries));
  legend(root, [['fresh', newest && 'new by this merge'], ['dashed', entries.some(([, , isFirm]) => !isFirm) && 'removed'],
    ['', entries.some(([text]) => text.includes(' @')) && '@ names the update']]);
}

/** Replicas may differ in the entries that a long state leaves out. */
function comparison(count, isCut) {
  if (count > 1) return `The replicas have ${isCut ? 'at least ' : ''}${count} different states.`;
  return isCut ? 'All replicas agree in the entries that are shown.' : 'All replicas have the same state.';
}

function drawMerge(grid, recording, { row, lane, fields: [from, ...received] }, names) {
  const name = recording.lanes[lane];
  const [before, after] = [row - 1, row].map(at => partsIn(recording.shapesOf(lane, at)));
  element('p', `The newest merge, at ${name}`, grid, 'across merge');
  element('span', `${name} had`, grid, 'operand');
  drawParts(grid, before, names);
  element('span', `⊔ from ${from}`, grid, 'operand');
  drawParts(grid, received, names);
  element('span', `= ${name} has`, grid, 'operand');
  drawParts(grid, after, names, before);
}

/** One line of the grid. Entries that the state `before` did not have stand out. */
function drawParts(grid, parts, names, before) {
  if (!parts.length) element('div', '', grid, 'part whole');
  parts.forEach(([name, entries], at) => {
    const cell = element('div', '', grid, names.includes(name) ? 'part' : 'part whole');
    if (!names.includes(name)) element('small', name, cell);
    if (!entries.length) element('small', '∅', cell);
    const old = before?.[at]?.[1].map(String);
    for (const entry of entries) {
      const [text, group, isFirm] = entry, known = old?.indexOf(String(entry));
      // A text may have the same letter twice.
      if (known >= 0) old.splice(known, 1);
      const [value, tag] = text.split(' @');
      const made = chip(cell, '', group ? groupColour(group) : 'var(--faint)', `${isFirm ? 'firm' : 'dashed'} ${known < 0 ? 'fresh' : ''}`);
      element('b', value, made);
      if (tag) element('small', `@${tag}`, made);
    }
  });
}

export const merges = { name: 'Merges', shape: 'part', draw };
