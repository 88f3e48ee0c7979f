// One node on the stage: what it is, and the few facts of its state, each drawn as what it is.

import { element } from './dom.js';
import { lies } from './marks.js';
import { COLOURS, CROWD } from './recording.js';

/** The colour of a Byzantine node. White letters can be read on it. */
const LIAR = '#c0302b';

/** The colour of a role; none for a state that is no word, such as a number. */
export function colourOf(recording, role) {
  return /^[a-z]/i.test(recording.roles[role] ?? '') ? COLOURS[role % COLOURS.length] : 'var(--faint)';
}

const WRITERS = {
  value(card, [, name, value]) {
    const line = element('span', '', card, 'fact');
    element('i', `${name} `, line);
    element('b', value || '∅', line);
  },
  entries(card, [, name, first, entries], recording) {
    const { hasTerms } = recording;
    const line = element('span', '', card, 'fact entries');
    element('i', entries.length ? name : `${name}: empty`, line);
    const row = element('span', '', line, 'cells');
    if (entries.length && first > 1) element('i', '…', row, 'older');
    entries.forEach(([text, group, isFirm], at) => {
      const cell = element('span', text || '·', row, isFirm ? 'cell firm' : 'cell');
      cell.style.setProperty('--group', recording.colourOf(text) ?? COLOURS[group % COLOURS.length]);
      cell.title = `${first + at}${hasTerms ? `, of term ${group}` : ''}: ${text}${isFirm ? '' : ', not certain yet'}`;
      if (hasTerms) element('small', `${first + at}:${group}`, cell);
    });
  },
  nodes(card, [, name, nodes, needed]) {
    const line = element('span', '', card, 'fact');
    element('i', `${name} `, line);
    if (!needed) { element('b', nodes.join(' ') || 'none', line); return; }
    // As many marks as it takes, filled for each node that counts.
    const missing = Math.max(needed - nodes.length, 0);
    element('b', '●'.repeat(nodes.length) + '○'.repeat(missing), line, 'pips');
    if (missing) element('i', ` needs\u00a0${missing}\u00a0more`, line);
    line.title = `${name}: ${nodes.join(', ')}; it takes ${needed} in all`;
  },
};

/** What a node says aloud to a screen reader. */
function spokenState(card, name, role, plight, words) {
  const state = `${name}, ${plight || role || 'not started'}${words && !plight ? `: ${words}` : ''}`;
  card.setAttribute('aria-label', card.matches('button') ? `${state}. Press to strike it` : state);
}

/** The facts of a node in words. */
export const spokenFacts = facts => facts.filter(([kind]) => kind !== 'role').map(([kind, name, one, many]) =>
  `${name} ${kind === 'entries' ? many.map(([text]) => text).join(' ') || 'empty' : [one].flat().join(' ') || 'none'}`).join(', ');

/** What a Raft member's election timer is for. All followers give their leader the same time; only the wait after that is random. */
function timeoutName(role, facts) {
  if (role?.endsWith('candidate')) return 'retry in';
  return facts.some(([, name, whom]) => name === 'follows' && /^n\d/.test(whom)) ? 'timeout' : 'random wait';
}

/** Writes the state that a node has after a step into its card. */
export function fillCard(card, recording, lane, row) {
  const name = recording.lanes[lane];
  const plight = recording.plightOf(lane, row), view = recording.viewOf(lane, row);
  const facts = recording.factsOf(lane, row), place = recording.roleOf(lane, row);
  const role = facts.find(([kind]) => kind === 'role')?.[1];
  card.className = `node ${plight}`;
  card.style.setProperty('--role', plight ? 'var(--faint)' : lies({ role }) ? LIAR : colourOf(recording, place));
  spokenState(card, name, role, plight, spokenFacts(facts) || view);
  card.title = spokenFacts(facts) || view;
  card.replaceChildren();
  const head = element('span', '', card, 'head');
  element('b', name, head);
  if (plight || role) element('span', plight || role, head, 'role');
  if (plight === 'down') {
    // A log comes back with its node, so it still matters.
    const log = recording.hasTerms && facts.find(([kind]) => kind === 'entries');
    if (log) WRITERS.entries(card, log.with(1, 'had'), recording);
    return;
  }
  if (!facts.length) element('span', view || 'not started', card, 'view');
  for (const fact of facts) WRITERS[fact[0]]?.(card, fact, recording);
  if (!recording.longestTimeout) return;
  const timeout = element('span', '', card, 'timeout');
  element('i', timeoutName(role, facts), timeout);
  element('span', '', timeout, 'bar');
  element('i', '', timeout, 'left');
}

/** Leaves out what a card has no room for, and marks that: the oldest entries of a row, and then its last lines. */
export function fit(card) {
  for (const row of card.querySelectorAll('.cells')) {
    const cells = [...row.querySelectorAll('.cell')];
    while (row.scrollWidth > row.clientWidth && cells.length > 1) {
      cells.shift().remove();
      if (!row.querySelector('.older')) row.prepend(element('i', '…', null, 'older'));
    }
    if (row.scrollWidth > row.clientWidth) cells[0].classList.add('squeezed');
  }
  const lines = [...card.querySelectorAll('.fact, .view, .timeout')].filter(line => line.offsetHeight);
  while (card.scrollHeight > card.clientHeight + 1 && lines.length) {
    lines.pop().remove();
    card.classList.add('cut');
  }
}

/** Shows in a card how much is left of the node's election timeout. All bars of a run have one scale. */
export function showTimeout(card, recording, lane, position) {
  const line = card.querySelector('.timeout');
  if (!line) return;
  const left = recording.timeoutOf(lane, position);
  line.hidden = left === undefined;
  if (line.hidden) return;
  line.style.setProperty('--left', left / recording.longestTimeout);
  line.lastChild.textContent = `${Math.round(left / 1e6)} ms`;
}

/** Says what the marks on the stage mean, as far as the run has them. */
export function writeKey(parent, recording, isFixed) {
  parent.replaceChildren();
  const isCrowd = recording.lanes.length > CROWD;
  if (!isFixed && recording.isTimed) element('b', isCrowd ? 'Press a node to break it.' : 'Press a node, a link or a message.', parent);
  if (isCrowd) return;
  const explain = (sign, kind, words) => {
    const item = element('span', '', parent);
    element('span', sign, item, kind).setAttribute('aria-hidden', 'true');
    item.append(` ${words}`);
  };
  const hasOpen = recording.portraits.flat().some(({ facts }) =>
    facts.some(([kind, , , entries]) => kind === 'entries' && entries.some(([, , isFirm]) => !isFirm)));
  if (hasOpen) {
    explain('', 'cell firm', recording.hasTerms ? 'committed' : 'certain');
    explain('', 'cell', 'not yet');
  }
  if (recording.hasTerms) element('span', '2:1 is entry 2, of term 1; @1 is term 1', parent, 'numbers');
  if (recording.arrows.some(arrow => arrow.isRefusal && !arrow.isRoutine)) explain('', 'refusal', 'a refusal');
  if (recording.arrows.some(arrow => arrow.isRoutine)) explain('', 'routine', recording.longestTimeout ? 'heartbeat, or hello at the start' : 'routine message');
}

/** The same for a node in a crowd, where there is room for a colour alone. */
export function fillDot(card, recording, lane, row) {
  const plight = recording.plightOf(lane, row), view = recording.viewOf(lane, row);
  card.className = `node dot ${plight}`;
  card.style.setProperty('--role', plight ? 'var(--faint)' : colourOf(recording, recording.roleOf(lane, row)));
  card.replaceChildren();
  card.title = `${recording.lanes[lane]}: ${plight || view}`;
  spokenState(card, recording.lanes[lane], '', plight, view);
}
