// The geometry of a ring. Positions have 32 bits, and run clockwise from the top.

import { figure, nodeColour } from './marks.js';

export const TURN = 2 ** 32;
/** The radius of the ring, and of the circle of names around it, in an image of 400 by 400. */
export const RADIUS = 148;
const NAMES = 183;
/** How many names fit around the ring. */
export const NAMES_MAX = 38;

/** How far it is from one position to another, clockwise. */
export const distance = (from, to) => (((to - from) % TURN) + TURN) % TURN;

export function place(at, radius = RADIUS) {
  const angle = at / TURN * 2 * Math.PI;
  return [radius * Math.sin(angle), -radius * Math.cos(angle)];
}

/** The part of the ring from one position to another; all of it if they are the same. */
export function drawArc(parent, from, to, colour, kind = '') {
  const length = distance(from, to) || TURN, along = `A${RADIUS} ${RADIUS} 0 0 1`;
  const d = `M${place(from)}${along} ${place(from + length / 2)}${along} ${place(to)}`;
  figure('path', parent, { class: `arc ${kind}`, d, stroke: colour });
}

/** The start, the control point and the end of a curve inside the ring. Between neighbours it is a small bow. */
export function curve(from, to) {
  const [start, end] = [from, to].map(at => place(at, RADIUS - 8));
  const ahead = distance(from, to), turn = ahead > TURN / 2 ? ahead - TURN : ahead;
  return [start, place(from + turn / 2, (RADIUS - 50) * (1 - Math.abs(turn) / TURN * 2) ** 1.5), end];
}

/** The point at that share of a curve. */
export const along = ([start, control, end], share) =>
  [0, 1].map(axis => (1 - share) ** 2 * start[axis] + 2 * share * (1 - share) * control[axis] + share ** 2 * end[axis]);

export function drawArrow(parent, [start, control, end], kind) {
  const group = figure('g', parent, { class: `arrow ${kind}` });
  const degrees = Math.atan2(end[1] - control[1], end[0] - control[0]) * 180 / Math.PI;
  figure('path', group, { d: `M${start}Q${control} ${end}` });
  figure('path', group, { class: 'head', d: 'M0 0l-9 -4v8z', transform: `translate(${end}) rotate(${degrees})` });
  return group;
}

/** Gives each thing a position `near` its own, `at`, so that labels of that size do not overlap on a circle of that radius. */
export function spread(things, size, radius) {
  const gap = Math.min(size / (2 * Math.PI * radius), 1 / things.length) * TURN;
  const placed = things.map(thing => ({ ...thing, near: thing.at })).sort((a, b) => a.at - b.at);
  for (let round = 0; round < 200 && placed.length > 1; round += 1) {
    placed.forEach((one, at) => {
      const next = placed[(at + 1) % placed.length];
      const lacks = gap - (next.near + (at + 1 === placed.length ? TURN : 0) - one.near);
      if (lacks > 0) { one.near -= lacks / 2; next.near += lacks / 2; }
    });
  }
  return placed;
}

/** Names points of the ring, each a `node` and where it is `at`. Returns the names' elements, each with its node. */
export function drawNames(parent, points, onNode) {
  return spread(points, 29, NAMES).map(({ node, at, near }) => {
    const group = figure('g', parent, { class: `name ${node.plight} ${node.isOutside ? 'outside' : ''}` }), [x, y] = place(near, NAMES);
    group.style.setProperty('--colour', nodeColour(node.name));
    figure('path', group, { d: `M${place(at, RADIUS - 7)}L${place(at, RADIUS + 10)}L${x} ${y}` });
    figure('circle', group, { cx: x, cy: y, r: 13.5 });
    figure('text', group, { x, y }, node.name);
    figure('title', group, {}, `${node.name}: ${node.plight || node.role}`);
    if (onNode) {
      Object.entries({ role: 'button', tabindex: 0 }).forEach(([key, value]) => group.setAttribute(key, value));
      group.addEventListener('click', () => onNode(group, node.lane));
      group.addEventListener('keydown', event => { if (event.key === 'Enter') { event.preventDefault(); onNode(group, node.lane); } });
    }
    return { group, node };
  });
}
