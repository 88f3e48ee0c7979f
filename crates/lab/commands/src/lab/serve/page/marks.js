// The marks that all pictures share.

import { element } from './dom.js';
import { COLOURS } from './recording.js';

/** The colour of a group of entries. Entries that are grouped by their author have the number of that node. */
export const groupColour = group => COLOURS[group % COLOURS.length];
export const nodeColour = name => groupColour(Number(name.slice(1)));

/** Whether a node is Byzantine in this run. The other nodes do not know that. */
export const lies = node => ['liar', 'traitor', 'attacker'].includes(node.role);

/** Makes an element of an SVG image, as the last one in `parent`. */
export function figure(name, parent, attributes = {}, text = '') {
  const made = document.createElementNS('http://www.w3.org/2000/svg', name);
  for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, value);
  if (text !== '') made.textContent = text;
  parent.append(made);
  return made;
}

/** The title of a picture, and how to read it. */
export function heading(root, title, words) {
  const line = element('p', '', root, 'heading');
  element('b', title, line);
  line.append(` ${words}`);
}

/** A node's name, and below it a few words: that it is down, or else `words`. */
export function nameplate(parent, node, words = node.role) {
  const plate = element('div', '', parent, `plate ${node.plight} ${node.role === 'leader' ? 'leads' : ''}`);
  element('b', node.name, plate);
  element('small', node.plight || words, plate).title = node.plight || words;
  return plate;
}

/** A value in a box of that colour. */
export function chip(parent, text, colour, kind = '') {
  const made = element('span', text, parent, `chip ${kind}`);
  made.style.setProperty('--colour', colour);
  return made;
}

/** What the marks of a picture mean: for each the class of a box, and words. Marks without words are left out. */
export function legend(root, marks) {
  const line = element('p', '', root, 'legend');
  for (const [kind, words] of marks.filter(([, words]) => words)) {
    const item = element('span', '', line);
    if (kind) chip(item, '', 'var(--faint)', kind);
    item.append(words);
  }
}
