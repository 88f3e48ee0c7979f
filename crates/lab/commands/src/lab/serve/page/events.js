// Single events that the reader chooses: one message is lost, or one timeout fires early. Each choice has its words, the setup
// with that event, and the millisecond from which on the run differs.

import { clock } from './narration.js';
import { endOfTrouble, withEvent } from './setup.js';

/** The most choices in a menu. */
const CHOICES_MAX = 12;
/** A message with a longer label is named by its kind. */
const LETTERS_MAX = 40;

const endOf = recording => recording.rows.at(-1).at / 1e6;

/** The choice to drop one message. */
export function dropping(recording, setup, arrow) {
  const [from, to] = [arrow.from, arrow.to].map(lane => recording.lanes[lane]), at = recording.rows[arrow.sent].at / 1e6;
  const name = arrow.label.length <= LETTERS_MAX ? arrow.label : `${`${recording.kinds[arrow.kind].name} ${arrow.value}`.trim()} (…)`;
  return { text: `${from} → ${to}: ${name}`, at, setup: withEvent(setup, 'drop', `${from}.${to}.${arrow.number}`, [at, endOf(recording)]) };
}

/** Whether a message can be dropped. A second copy that the network has made has no number. */
export const canDrop = arrow => arrow.fate <= 1 && !arrow.isCopy;

/** The messages that are under way, routine last, and then those that are sent next. */
export function drops({ recording, row }, setup) {
  const open = recording.arrows.filter(arrow => canDrop(arrow) && arrow.ends > row);
  const rank = arrow => (arrow.sent > row) + 2 * arrow.isRoutine;
  const next = open.filter(arrow => arrow.sent > row), soon = next.find(arrow => !arrow.isRoutine) ?? next[0];
  // Steps within one millisecond are seen as one.
  const msOf = arrow => Math.floor(recording.rows[arrow.sent].at / 1e6);
  const near = open.filter(arrow => arrow.sent <= row || msOf(arrow) === msOf(soon)).sort((a, b) => rank(a) - rank(b));
  const choices = near.slice(0, CHOICES_MAX).map(arrow => {
    const choice = dropping(recording, setup, arrow);
    return arrow.sent > row ? { ...choice, text: `${choice.text} (next, at ${clock(recording, choice.at * 1e6)})` } : choice;
  });
  return { choices, more: near.length - choices.length };
}

/** The timers that are set in the next whole millisecond, routine last: those of one node, or of all. */
export function fires({ recording, position }, setup, lanes = recording.lanes.keys()) {
  const at = Math.floor(recording.timeAt(position) / 1e6) + 1;
  // A run that has outlasted its trouble ends when all that was due has happened, and no timer can prolong it.
  if (at > endOf(recording) && endOf(recording) > endOfTrouble(setup)) return { choices: [] };
  const timers = [...lanes].flatMap(lane => recording.timersAt(lane, at * 1e6)).sort((a, b) => a.isRoutine - b.isRoutine || a.due - b.due);
  const choices = timers.slice(0, CHOICES_MAX).map(({ lane, label, due }) => ({
    text: `${recording.lanes[lane]}: ${label}, due in ${clock(recording, due - at * 1e6)}`,
    at,
    setup: withEvent(setup, 'fire', `${recording.lanes[lane]}.${label.replace(/[^a-z0-9]/gi, '')}@${at}`, [at, endOf(recording)]),
  }));
  return { choices, more: timers.length - choices.length };
}
