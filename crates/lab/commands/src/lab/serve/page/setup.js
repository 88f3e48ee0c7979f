// Setups as the address has them: words such as `nodes=3&loss=20&faults=crash:n1@100+50`, and the faults that people add by hand.

export const words = map => [...map].map(([name, value]) => `${name}=${value}`).join('&');

export function read(text) {
  const map = new Map();
  for (const word of text.split(/[&\s]+/).filter(Boolean)) {
    const at = word.indexOf('=');
    map.set(at < 0 ? word : word.slice(0, at), at < 0 ? '' : word.slice(at + 1));
  }
  return map;
}

/** How long a fault lasts that is ended by hand: as long as a fault can last, in milliseconds. */
const UNTIL_ENDED = 3_600_000;
/** How long a run goes on at least after a strike by hand, in milliseconds, and at the most. */
const AFTERMATH = [2_500, 8_000];

const list = (setup, name) => (setup.get(name) ?? '').split(',').filter(Boolean);
const number = (setup, name) => Number(setup.get(name) ?? 0);

function parse(word) {
  const [, kind, whom, at, lasts] = /^(\w+):([^@]+)@(\d+)\+(\d+)$/.exec(word) ?? [];
  return { word, kind, whom, at: Number(at), lasts: Number(lasts) };
}

/** When the run's trouble is over: later, nothing can strike. */
export const endOfTrouble = setup => Math.max(number(setup, 'lasts'), number(setup, 'until'));

/** Where a strike can go that is meant for that millisecond, and the setup for it. Once the run's trouble is over, everything is
    mended: so a strike that comes later goes there, and what was mended stays so. */
export function moment(setup, at) {
  const end = endOfTrouble(setup);
  if (at <= end) return { setup, at };
  const faults = list(setup, 'faults').map(parse).map(fault => (fault.at + fault.lasts <= end ? fault.word
    : `${fault.kind}:${fault.whom}@${fault.at}+${Math.max(end - fault.at, 0)}`));
  return { setup: faults.length ? new Map(setup).set('faults', faults.join(',')) : setup, at: end };
}

/** The same setup with a longer run, so that what happens at `at` is seen to its end. What came before stays as it is. */
export function prolonged(setup, at) {
  const aftermath = Math.min(Math.max(number(setup, 'lasts'), AFTERMATH[0]), AFTERMATH[1]);
  const until = Math.max(endOfTrouble(setup), Math.ceil(at + aftermath));
  return new Map(setup).set('until', String(until));
}

/** The same setup with one more fault, from that millisecond on until it is ended by hand. */
export function struck(setup, kind, whom, at) {
  const faults = [...list(setup, 'faults'), `${kind}:${whom}@${at}+${UNTIL_ENDED}`];
  return prolonged(setup, at).set('faults', faults.join(','));
}

/** The same setup with one more event under `drop` or `fire`, at that millisecond of a run that ends at `last`. Such an event
    also applies once the run's trouble is over; a longer trouble would then change what came before it. */
export function withEvent(setup, name, word, [at, last]) {
  const changed = at < endOfTrouble(setup) || last <= endOfTrouble(setup) ? prolonged(setup, at) : new Map(setup);
  return changed.set(name, [...list(setup, name), word].join(','));
}

/** The fault of that kind that has struck by then and is not over; none if it was not set by hand or by a scenario. */
export function lasting(setup, kind, whom, at) {
  return list(setup, 'faults').map(parse).find(fault =>
    fault.kind === kind && fault.whom === whom && fault.at <= at && fault.at + fault.lasts > at);
}

/** The same setup, in which such a fault ends at that millisecond. */
export function ended(setup, fault, at) {
  const when = Math.max(at, fault.at + 1);
  const word = `${fault.kind}:${fault.whom}@${fault.at}+${when - fault.at}`;
  const faults = list(setup, 'faults').map(known => (known === fault.word ? word : known));
  return prolonged(setup, when).set('faults', faults.join(','));
}

/** What a fault that can be set by hand does, in words. */
const DOES = {
  crash: whom => `${whom} crashes`,
  pause: whom => `${whom} is paused`,
  cut: whom => `${whom.replaceAll('.', ' with ')} is cut off`,
  link: whom => `the link ${whom.replace('.', '–')} is cut`,
  slow: whom => `the link ${whom.replace(/-.*/, '').replace('.', '–')} becomes slow`,
};

/** The last three such faults and single events of a setup, in a sentence; empty if it has none. */
export function toldFaults(setup) {
  const faults = [
    ...list(setup, 'faults').map(parse).filter(fault => Object.hasOwn(DOES, fault.kind)).map(({ kind, whom, at }) => `${DOES[kind](whom)} at ${at} ms`),
    ...list(setup, 'drop').map(word => word.split('.')).map(([from, to, number]) => `message ${number} from ${from} to ${to} is dropped`),
    ...list(setup, 'fire').map(word => word.split(/[.@]/)).map(([node, timer, at]) => `the timer ${timer} of ${node} is fired at ${at} ms`),
  ];
  return faults.length ? `In this run, ${faults.length > 3 ? 'among other faults, ' : ''}${faults.slice(-3).join(', ')}.` : '';
}

/** The same setup with one more request: to that node, and which of those that it may be asked. */
export function asked(setup, node, which, at) {
  const asks = [...list(setup, 'also'), `${node}${which ? `.${which}` : ''}@${at}`];
  return prolonged(setup, at).set('also', asks.join(','));
}
