// What the run proved: whether the claims held, and the searches for a run in which one does not.

import { $, element, sentence, spoken } from './dom.js';
import { read, words } from './setup.js';
import { ask, spelt } from './source.js';

const SEEDS = 1000;

/** The verdict beside the title, and in full below. */
export function showVerdict(kind, headline, text = '') {
  for (const id of ['verdict', 'chip']) $(id).className = kind;
  $('chip').textContent = { held: '✓ ', broken: '✗ ' }[kind] ? `${{ held: '✓', broken: '✗' }[kind]} ${headline}` : headline;
  if (kind) element('small', `${kind === 'held' ? 'A claim' : 'That'} is a promise of the protocol`, $('chip'));
  $('verdict').replaceChildren();
  element('strong', headline, $('verdict'));
  if (text) element('span', text, $('verdict'));
}

/** The claims, each with whether it held in this run. */
export function showClaims(row, broken) {
  $('claims').replaceChildren();
  if (row.claims.length) element('p', 'A claim is a promise of the protocol. Every run is checked against these:', $('claims'), 'hint');
  for (const claim of row.claims) {
    const state = claim.name === broken ? 'broken' : broken ? 'open' : 'held';
    const line = element('div', '', $('claims'), `claim ${state}`);
    element('span', { broken: '✗', open: '·', held: '✓' }[state], line);
    element('b', sentence(spoken(claim.name)), line);
    element('span', claim.what, line);
  }
}

const listed = values => Object.entries(values).map(([name, value]) => `${spoken(name)} ${Math.round(value * 1000) / 1000}`).join(', ');

/** Says what came of a run. A scenario may be there to show a claim that cannot be kept. */
export function judge(row, run, scenario) {
  const { broken } = run;
  const challenge = row.challenges.find(one => one.breaks === broken?.claim);
  if (!broken) {
    showVerdict('held', 'Every claim held', [listed(run.measures), listed(run.counters)].filter(Boolean).join('\n'));
  } else if (scenario?.breaks === broken.claim) {
    showVerdict('expected', `${sentence(spoken(broken.claim))} is broken, as it must be here`,
      `${sentence(broken.what)}.\nThis is the boundary of what the protocol can do: no protocol can keep the claim in this situation.`);
  } else {
    const done = challenge ? `\nChallenge done: ${challenge.task}` : '';
    showVerdict('broken', `${sentence(spoken(broken.claim))} is broken`, `${sentence(broken.what)}.${done}`);
  }
  showClaims(row, broken?.claim);
}

/** The search that found nothing last: the setup without its seed, and the first seed that was not tried. */
let searched = { words: '', next: 0 };

/** Tries seeds from the next on, and goes on where the last search ended. Returns the setup of the first that breaks a claim; none
    if all held. */
export async function hunt(row, setup) {
  const whole = spelt(row, setup);
  const seed = Number(whole.get('seed') ?? 0);
  whole.delete('seed');
  const searches = `${row.name}?${words(whole)}`;
  const from = searched.words === searches ? searched.next : seed + 1;
  const found = await ask('seeds', { row: row.name, setup: words(whole.set('seed', String(from))), count: SEEDS });
  if (found.broken) return read(found.setup);
  searched = { words: searches, next: from + found.held };
  showVerdict('held', `All claims held with ${found.held} seeds`,
    `From seed ${from} on. It took ${found.seconds.toFixed(1)} s. Search again to go on from there.`);
  return null;
}

/** Looks for a run that shows the bug that is switched on. Returns its setup; none if there is none. */
export async function showBug(row, setup) {
  const found = await ask('bug', { row: row.name, setup: words(spelt(row, setup)) });
  if (!found.broken) {
    showVerdict('held', 'No run was found that shows this bug', `It took ${found.seconds.toFixed(1)} s.`);
    return null;
  }
  return { setup: read(found.setup), isElsewhere: found.is_elsewhere };
}

/** Visits every state within a scope. Returns what its diagram is asked by, if a claim can be broken. */
export async function explore(row, setup, scope) {
  const question = { row: row.name, scope, mutant: setup.get('mutant') ?? '' };
  const found = await ask('explore', question);
  const where = `${found.nodes} nodes, ${found.what}: ${found.states.toLocaleString('en')} states, ${found.depth} steps deep, ${found.seconds.toFixed(1)} s`;
  if (!found.broken) {
    showVerdict('held', found.is_exhausted ? 'Every claim held in every state' : 'Every claim held in what was seen; there is more', where);
    showClaims(row, null);
    return null;
  }
  const must = found.must_break === found.broken.claim;
  showVerdict(must ? 'expected' : 'broken', `${sentence(spoken(found.broken.claim))} was broken in ${found.broken.steps} steps; no fewer do`,
    `${sentence(found.broken.what)}.${must ? ' This is the boundary: no protocol can keep it here.' : ''}\n${where}`);
  showClaims(row, found.broken.claim);
  return { ...question, draw: 1 };
}
