// Votes: for each step of a Byzantine protocol, which values each correct node has counted, and from whom. A lie shows as one
// sender under two values.

import { element, sentence } from './dom.js';
import { chip, heading, legend, lies, nameplate } from './marks.js';

/** How many steps are drawn on each side of the one that changed last, and how many of those that have no votes yet. */
const AROUND = 10, EMPTY = 3;
/** With more nodes than this, the columns wrap, and each cell names its node. */
const COLUMNS_MAX = 5;

const byOrder = (a, b) => a.order.map((number, at) => number - b.order[at]).find(Boolean) ?? 0;
const prepared = new WeakMap();

/** The steps of a run in their order, each with all votes that any node counts in it. */
function stepsOf(recording) {
  if (!prepared.has(recording)) {
    const steps = new Map();
    for (const { row, lane, fields: [name, order, value, voter, weight, needed] } of recording.happened('vote')) {
      if (!steps.has(name)) steps.set(name, { name, order, needed, votes: [] });
      steps.get(name).votes.push({ row, lane, value, voter, weight });
    }
    prepared.set(recording, [...steps.values()].sort(byOrder));
  }
  return prepared.get(recording);
}

function draw(root, { recording, row, nodes }) {
  const correct = nodes.filter(node => !lies(node)), liars = nodes.filter(lies).map(({ name }) => name);
  const steps = stepsOf(recording);
  // A node that has started again counts only what its disk had.
  const starts = nodes.map(({ lane }) => recording.startOf(lane, row));
  const counted = step => step.votes.filter(vote => vote.row <= row && vote.row >= starts[vote.lane] && !lies(nodes[vote.lane]));
  const changed = steps.map(step => counted(step).at(-1)?.row ?? -1);
  const newest = changed.lastIndexOf(changed.reduce((a, b) => Math.max(a, b), 0));
  heading(root, 'Votes', 'What each correct node has counted.');
  const isWrapped = correct.length > COLUMNS_MAX;
  root.style.setProperty('--columns', isWrapped ? 'auto-fill, minmax(7rem, 1fr)' : `${correct.length}, minmax(0, 1fr)`);
  const head = element('div', '', root, 'tallies heads');
  for (const node of correct) nameplate(head, node, node.one('note')?.[0]).classList.toggle('noted', !!node.one('note'));
  const list = element('div', '', root, 'scrolls');
  const last = Math.min(changed.findLastIndex(at => at >= 0) + EMPTY, newest + AROUND);
  const from = Math.max(0, newest - AROUND), to = Math.max(last, newest) + 1;
  if (from) element('p', `… ${from} earlier steps`, list, 'hint');
  const drawn = steps.slice(from, to).map(step => drawStep(list, step, counted(step), { recording, correct, liars, isWrapped }));
  if (to < steps.length) element('p', `… ${steps.length - to} later steps`, list, 'hint');
  legend(root, [['firm', steps.some(({ needed }) => needed) && 'a quorum'], ['liar', liars.length && `${liars.join(', ')}: Byzantine`]]);
  const shown = drawn[newest - from];
  if (shown) list.scrollTop = shown.offsetTop + shown.offsetHeight - list.clientHeight + 8;
}

function drawStep(list, step, votes, { recording, correct, liars, isWrapped }) {
  const box = element('div', '', list, votes.length ? 'step' : 'step later');
  const title = element('p', sentence(step.name), box);
  for (const liar of liars) {
    const values = [...new Set(votes.filter(({ voter }) => voter === liar).map(({ value }) => value))];
    if (values.length > 1) element('b', `${liar} says both ${values.join(' and ')}`, title, 'lie');
  }
  const cells = element('div', '', box, 'tallies');
  for (const node of correct) {
    const cell = element('div', '', cells, node.plight);
    if (isWrapped) element('small', `at ${node.name}`, cell);
    const own = votes.filter(({ lane }) => lane === node.lane);
    for (const value of [...new Set(own.map(vote => vote.value))].sort()) {
      drawTally(cell, value, own.filter(vote => vote.value === value), { needed: step.needed, colour: recording.colourOf(value), liars });
    }
    if (!own.length) element('span', '', cell, 'place');
  }
  return box;
}

function drawTally(cell, value, votes, { needed, colour, liars }) {
  const weights = new Map(votes.map(({ voter, weight }) => [voter, weight]));
  const sum = [...weights.values()].reduce((a, b) => a + b), isQuorum = needed > 0 && sum >= needed;
  const tally = chip(cell, '', colour, `tally ${isQuorum ? 'firm' : ''}`);
  element('b', value, tally);
  if (needed) element('span', `${sum}/${needed}${isQuorum ? ' ✓' : ''}`, tally, 'count');
  else if (sum > 1) element('span', `×${sum}`, tally, 'count');
  const voters = element('span', '', tally, 'voters');
  for (const voter of [...weights.keys()].sort((a, b) => a.slice(1) - b.slice(1))) element('i', voter, voters, liars.includes(voter) ? 'liar' : '');
  if (votes.every(({ weight }) => weight === 1)) for (let missing = sum; missing < needed; missing += 1) element('i', '', voters, 'missing');
}

export const votes = { name: 'Votes', shape: 'vote', draw };
