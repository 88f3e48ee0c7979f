// A hash ring. With pointers it is that of Chord (`fingers.js`); otherwise nodes have many points, and keys belong to the next ones.

import { NAMES_MAX, RADIUS, distance, drawArc, drawArrow, drawNames, place, spread } from './circle.js';
import { element } from './dom.js';
import { drawChord } from './fingers.js';
import { chip, figure, heading, legend, nodeColour } from './marks.js';

/** Up to so many keys have their names on the ring. */
const NAMED_KEYS_MAX = 26;

function draw(root, moment) {
  const isChord = moment.recording.shapeKinds.has('successors');
  heading(root, 'Ring', isChord ? 'A node owns the keys on the arc before it.' : 'A key belongs to the next nodes clockwise.');
  const frame = element('div', '', root, 'beside');
  const image = figure('svg', frame, { viewBox: '-200 -200 400 400', role: 'group', 'aria-label': 'The ring' });
  figure('circle', image, { class: 'rule', r: RADIUS });
  return (isChord ? drawChord : drawHashed)({ root, image, side: element('div', '', frame, 'side scrolls') }, moment);
}

function drawHashed({ root, image, side }, { nodes, onNode }) {
  const points = nodes.flatMap(node => (node.one('points') ?? []).map(at => ({ node, at }))).sort((a, b) => a.at - b.at);
  points.forEach(({ node, at }, index) => drawArc(image, points.at(index - 1).at, at, nodeColour(node.name), node.plight));
  const keys = new Map(nodes.flatMap(node => node.all('key')).map(([name, at, ...homes]) => [name, { name, at, homes, copies: [] }]));
  for (const node of nodes) {
    for (const [key, value, keptFor] of node.all('holds')) keys.get(key)?.copies.push({ node, value, keptFor });
  }
  const all = [...keys.values()].sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }));
  // A slot is a number, and has no value.
  const areSlots = all.every(({ name }) => /^\d+$/.test(name));
  const homes = (areSlots ? drawSlots : drawReplicas)({ root, image, side }, all, points, nodes);
  const named = points.length <= NAMES_MAX ? points : [...new Set(homes)];
  if (named.length <= NAMES_MAX) drawNames(image, named, onNode);
}

function drawKey(image, { name, at, near }, radius, colour, kind = '') {
  const group = figure('g', image, { class: `key ${kind}` }), [x, y] = place(near, radius), half = name ? 5 + name.length * 4 : 3;
  group.style.setProperty('--colour', colour);
  figure('path', group, { d: `M${place(at, RADIUS + 5)}L${place(at, RADIUS - 12)}L${x} ${y}` });
  figure('rect', group, { x: x - half, y: y - Math.min(half, 10), width: 2 * half, height: 2 * Math.min(half, 10), rx: 3 });
  figure('text', group, { x, y }, name);
}

/** Slots, each in the colour of the node that has it. */
function drawSlots({ root, image, side }, slots, points, nodes) {
  const holderOf = ({ copies }) => copies.find(({ value }) => value !== 'sent')?.node;
  for (const slot of spread(slots, slots.length > NAMED_KEYS_MAX ? 8 : 28, 112)) {
    const holder = holderOf(slot), name = slots.length > NAMED_KEYS_MAX ? '' : slot.name;
    drawKey(image, { ...slot, name }, 112, holder ? nodeColour(holder.name) : 'var(--faint)', holder ? '' : 'dashed');
  }
  const list = (words, own, colour, kind) => {
    const line = element('div', '', side, 'group');
    element('p', words, line);
    own.forEach(({ name }) => chip(line, name, colour, kind));
  };
  for (const node of nodes) {
    const own = slots.filter(slot => holderOf(slot) === node), isMember = node.one('points')?.length;
    list(`${node.name}${node.plight && ` (${node.plight})`} ${isMember || own.length ? `has ${own.length}` : 'is no member'}`, own, nodeColour(node.name), 'firm');
  }
  const moving = slots.filter(slot => !holderOf(slot));
  if (moving.length) list('On their way', moving, 'var(--faint)', 'dashed');
  legend(root, [['firm', 'a slot, in the colour of its node; a full node passes it on'], ['', nodes[0].one('note')?.[0]]]);
  return [];
}

/** Keys with an arrow to the first point of each home node, and what the nodes have. Returns those points. */
function drawReplicas({ root, image, side }, keys, points, nodes) {
  const named = [];
  for (const key of spread(keys, 34, 60)) {
    for (const home of key.homes) {
      const point = points.filter(({ node }) => node.name === home).sort((a, b) => distance(key.at, a.at) - distance(key.at, b.at))[0];
      if (!point) continue;
      named.push(point);
      drawArrow(image, [place(key.near, 60), place(point.at, 90), place(point.at, RADIUS - 7)], 'home').style.setProperty('--colour', nodeColour(home));
    }
    drawKey(image, key, 60, 'var(--ink)');
  }
  for (const { name, homes, copies } of keys) {
    const table = element('div', '', side, 'group');
    element('p', `${name} belongs to ${homes.join(', ')}`, table);
    const copyAt = home => copies.find(({ node, keptFor }) => node.name === home && !keptFor) ?? { node: nodes.find(node => node.name === home) };
    for (const { node, value, keptFor } of [...homes.map(copyAt), ...copies.filter(({ node, keptFor }) => keptFor || !homes.includes(node.name))]) {
      const line = element('div', '', table, `copy ${node.plight}`);
      chip(line, node.name, nodeColour(node.name), keptFor ? 'dashed' : 'firm');
      element(value ? 'b' : 'small', value ?? 'nothing', line);
      if (keptFor || node.plight) element('small', [keptFor && `for ${keptFor}`, node.plight].filter(Boolean).join(', '), line);
    }
  }
  const owners = element('div', '', side, 'group');
  element('p', 'Arcs of', owners);
  nodes.forEach(({ name }) => chip(owners, name, nodeColour(name), 'firm'));
  legend(root, [['firm', 'a home node'], ['dashed', 'a stand-in'], ['', '∥ concurrent values'], ['', `each node has ${nodes[0].one('points')?.length} arcs`]]);
  return named;
}

export const ring = { name: 'Ring', shape: 'points', draw };
