// The ring of Chord: who owns which keys, the pointers of one node, and the way of the newest lookup.

import { NAMES_MAX, RADIUS, TURN, along, curve, drawArc, drawArrow, drawNames, place } from './circle.js';
import { element } from './dom.js';
import { chip, figure, legend, nodeColour } from './marks.js';
import { lastUpTo } from './recording.js';

/** Up to so many nodes all show their successors. */
const SUCCESSORS_MAX = 12;
/** Chord's identifiers have this many bits. */
const BITS = 64;

const hex = at => Math.floor(at / 2 ** 16).toString(16).padStart(4, '0');

/** The newest lookup of a client: its key, the places of the nodes that it has reached, and the owner once that is known. */
function newestLookup(recording, row) {
  const events = recording.happened('lookup'), last = lastUpTo(events, row, one => one.row);
  if (last < 0) return null;
  const [key, hops, owner] = events[last].fields, lanes = [];
  // A lookup that is repeated leaves no first step, so the way is known back to the first hop that is missing.
  for (let at = last, hop = hops; at >= 0 && hop >= 0; at -= 1) {
    const { lane, fields } = events[at];
    if (fields[0] === key && fields[1] === hop && !fields[2]) { lanes.unshift(lane); hop -= 1; }
  }
  return { key, hops, owner, lanes };
}

export function drawChord({ root, image, side }, { recording, row, nodes, onNode }) {
  const byName = new Map(nodes.map(node => [node.name, Object.assign(node, { at: node.one('points')?.[0], isOutside: !node.one('successors') })]));
  const placed = nodes.filter(({ at }) => at !== undefined), members = placed.filter(node => !node.isOutside && node.plight !== 'down');
  const between = (a, b) => curve(a.at ?? 0, b.at ?? 0);
  for (const node of members) {
    const predecessor = byName.get(node.one('predecessor')[0]), successor = byName.get(node.one('successors')[0]);
    if (predecessor?.at !== undefined) drawArc(image, predecessor.at, node.at, nodeColour(node.name));
    if (successor?.at !== undefined && nodes.length <= SUCCESSORS_MAX) drawArrow(image, between(node, successor), 'successor');
  }
  const pointers = figure('g', image), lookup = newestLookup(recording, row), way = lookup?.lanes.map(lane => nodes[lane]) ?? [];
  if (lookup) drawLookup(image, element('div', '', side, 'group'), lookup, way, between);
  const table = element('div', '', side, 'group');
  const usual = way.at(-1) ?? members[0];
  const show = node => { if (node) drawPointers(pointers, table, node, byName); };
  show(usual);
  const matter = new Set([...way, usual, byName.get(lookup?.owner), ...(usual?.all('finger') ?? []).map(([, to]) => byName.get(to))]);
  const named = placed.length <= NAMES_MAX ? placed : placed.filter(node => matter.has(node));
  for (const { group, node } of drawNames(image, named.map(node => ({ node, at: node.at })), onNode)) {
    group.classList.toggle('owner', node.name === lookup?.owner);
    for (const name of ['pointerenter', 'focus']) group.addEventListener(name, () => show(node));
  }
  legend(root, [['line finger', 'fingers'], ['line successor', nodes.length <= SUCCESSORS_MAX && 'successor'], ['line hop', lookup && 'the lookup'],
    ['', 'Point at a node to see its fingers.']]);
  const messages = figure('g', image);
  return position => {
    messages.replaceChildren();
    for (const arrow of recording.underWay(position).filter(({ isRoutine }) => !isRoutine)) {
      const share = Math.min((position - arrow.leaves) / (arrow.arrives - arrow.leaves || 1), 1);
      const [x, y] = along(between(nodes[arrow.from], nodes[arrow.to]), share);
      figure('circle', messages, { class: 'message', cx: x, cy: y, r: 5 });
      figure('text', messages, { class: 'halo', x, y: y - 14 }, `${arrow.fate > 1 ? '✗ ' : ''}${recording.kinds[arrow.kind].name}`);
    }
  };
}

function drawLookup(image, words, { key, hops, owner }, way, between) {
  way.slice(1).forEach((node, at) => drawArrow(image, between(way[at], node), 'hop'));
  const [x, y] = place(key);
  figure('path', image, { class: 'stamp firm', d: `M${x} ${y - 9}l9 9l-9 9l-9 -9z` });
  element('p', `◆ Lookup of key ${hex(key)}`, words);
  element('div', way.map(({ name }) => name).join(' → '), words);
  if (owner) element('div', `${owner} owns it, after ${hops} ${hops === 1 ? 'hop' : 'hops'}.`, words);
}

function drawPointers(group, table, node, byName) {
  group.replaceChildren();
  table.replaceChildren();
  element('p', node.isOutside ? `${node.name}: ${node.role}` : `Fingers of ${node.name}, at ${hex(node.at)}`, table);
  const line = (words, names) => {
    const made = element('div', '', table, 'copy');
    element('small', words, made);
    names.forEach(name => chip(made, name, nodeColour(name), 'firm'));
  };
  for (const [bit, to] of node.all('finger').reverse()) {
    const parts = 2 ** (BITS - bit), [x, y] = place(node.at + TURN / parts, RADIUS - 9);
    if (to !== node.name && byName.get(to)?.at !== undefined) drawArrow(group, curve(node.at, byName.get(to).at), 'finger');
    figure('circle', group, { class: 'start', cx: x, cy: y, r: 2.5 });
    line(`1/${parts} turn ahead`, [to]);
  }
  if (!node.isOutside) line('successors', node.one('successors'));
}
