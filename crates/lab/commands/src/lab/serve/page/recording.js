// A run as it was recorded: who was in which state at any moment, which messages were under way, and how long it takes to watch.
//
// Watching has a time of its own. A message takes about a second, a step that is worth reading waits a little, and an idle second
// of the run takes a moment. Positions on that scale are seconds of watching.

/** How long a usual message is seen on its way. */
const FLIGHT = 1.0;
/** The most that a wait takes, while messages are under way and while none is. */
const WAIT_MAX = 1.0, IDLE_MAX = 0.3;
/** How long a step stays, and a caption for each of its letters. */
const READING = 1.1, PER_LETTER = 0.055;
/** How long a run takes at the most, without its captions. */
const LONGEST = 100;
/** More nodes than this are watched as a crowd: their steps do not wait for each other. */
export const CROWD = 9;
/** Okabe and Ito's colours, which people tell apart whatever their eyes. */
export const COLOURS = ['#0072b2', '#d55e00', '#009e73', '#b8548d', '#3a9bd9', '#c98500'];

/** The place of the last of some rising numbers that is not above `limit`; -1 if all are. */
export function lastUpTo(numbers, limit, of = number => number) {
  let low = 0, high = numbers.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (of(numbers[middle]) <= limit) low = middle + 1; else high = middle;
  }
  return low - 1;
}

const byLane = (lanes, items) => {
  const of = lanes.map(() => []);
  for (const item of items) of[item.lane].push(item);
  return of;
};

export class Recording {
  /** By kind: the shapes of all steps. */
  #shapes = new Map();
  #colours;

  /** `data` is what the server says of the steps; `captions` are the moments of a tour, in their order. */
  constructor(data, captions = []) {
    this.lanes = data.lanes;
    this.isTimed = !!data.timed;
    this.delay = data.delay;
    this.rows = data.rows.map(([at, lane, lines, view, told, quiet]) => ({ at, lane, lines, view, told, isQuiet: !!quiet }));
    this.kinds = data.kinds.map(([name, timer, routine, , , refusal]) =>
      ({ name, isTimer: !!timer, isRoutine: !!routine, isRefusal: !!refusal }));
    this.arrows = data.arrows.map(([from, to, sent, ends, kind, label, fate, isCopy, value]) =>
      ({ from, to, sent, ends, kind, label, fate, isCopy, value, isRoutine: this.kinds[kind].isRoutine, isRefusal: this.kinds[kind].isRefusal }));
    this.arrows.sort((a, b) => a.sent - b.sent);
    this.roles = data.roles;
    this.states = byLane(this.lanes, data.states.map(([row, lane, role]) => ({ row, lane, role })));
    this.portraits = byLane(this.lanes, data.portraits.map(([row, lane, facts, shapes]) => ({ row, lane, facts, shapes })));
    this.shapeKinds = new Set(data.portraits.flatMap(([, , , shapes]) => shapes.map(([kind]) => kind)));
    this.timers = byLane(this.lanes, data.timers.map(([row, lane, label, due, isRoutine]) =>
      ({ row, lane, label, due: due < 0 ? undefined : due, isRoutine })));
    this.starts = byLane(this.lanes, data.marks.filter(([, , name]) => name === 'boot').map(([row, lane]) => ({ row, lane })));
    this.steps = byLane(this.lanes, this.rows.map(({ lane }, row) => ({ row, lane })).filter(step => step.lane >= 0));
    this.spans = byLane(this.lanes, data.spans.map(([lane, from, to, paused]) => ({ lane, from, to, isPaused: !!paused })));
    this.faults = data.faults.map(([from, to, label, how, nodes]) => ({ from, to, label, how, nodes: nodes ?? [] }));
    this.asks = byLane(this.lanes, data.marks.filter(([, lane, name]) => lane >= 0 && (name === 'ask' || name === 'reply'))
      .map(([row, lane, name, label]) => ({ row, lane, isAnswer: name === 'reply', label })));
    this.failed = data.failed.length ? { row: data.failed[0], claim: data.failed[1], what: data.failed[2] } : null;
    /** Whether the entries of a log are grouped by their terms. */
    this.hasTerms = data.portraits.some(([, , facts]) => facts.some(([kind, name]) => kind === 'value' && name === 'term'));
    this.#readTimeouts();
    this.#numberMessages();
    this.#leaveAsItWas(data.marks);
    this.captions = this.#place(captions);
    this.#measure();
  }

  /** Notes when each node's election timer is due, from each step that changes it on, and the longest that one is set for. */
  #readTimeouts() {
    const isShown = this.isTimed && this.lanes.length <= CROWD;
    this.timeouts = this.timers.map(timers => (isShown ? timers.filter(({ label }) => label === 'election') : []));
    this.longestTimeout = this.timeouts.flat().reduce((longest, { row, due }) => Math.max(longest, (due ?? 0) - this.rows[row].at), 0);
  }

  /** Gives each message its number among those that go the same way, and each value that is voted for a colour. */
  #numberMessages() {
    const counts = new Map();
    for (const arrow of this.arrows.filter(({ isCopy }) => !isCopy)) {
      const way = `${arrow.from} ${arrow.to}`;
      counts.set(way, arrow.number = (counts.get(way) ?? 0) + 1);
    }
    const values = new Set([...this.happened('vote').map(({ fields }) => fields[2]), ...this.arrows.map(({ value }) => value)]);
    this.#colours = new Map([...values].filter(Boolean).map((value, at) => [value, COLOURS[at % COLOURS.length]]));
  }

  /** A run is healed at its end, for a last look at whether all that was due comes. If it ends there, people never see anything
      of that: what they have cut stays cut. */
  #leaveAsItWas(marks) {
    const last = this.rows.length - 1;
    if (!marks.some(([row, , name, label]) => row === last && name === 'note' && label === 'all is well')) return;
    let first = last;
    while (first > 0 && this.rows[first - 1].at === this.rows[last].at) first -= 1;
    for (const one of [...this.faults, ...this.spans.flat().filter(span => span.isPaused)]) {
      if (one.to >= first && one.from < first) one.to = Infinity;
    }
    for (let row = first; row < last; row += 1) this.rows[row].isQuiet = true;
  }

  /** The step that each caption belongs to: the first, after that of the caption before it, that says so. */
  #place(captions) {
    let next = 0;
    return captions.flatMap(({ when, text }) => {
      const row = this.rows.findIndex((one, at) => at >= next && (when === '' || one.told.includes(when)));
      if (row < 0) return [];
      next = row + 1;
      return [{ row, text }];
    });
  }

  /** Sets when each step is seen. */
  #measure() {
    const { rows } = this;
    const isCrowd = this.lanes.length > CROWD;
    const worth = rows.filter(row => !row.isQuiet).length;
    const reading = isCrowd ? 0 : Math.min(READING, LONGEST / 2 / Math.max(worth, 1));
    const captioned = new Map(this.captions.map(({ row, text }) => [row, text.length * PER_LETTER]));
    const waits = new Float64Array(rows.length);
    let underWay = 0, sum = 0;
    const endings = new Uint32Array(rows.length + 1), beginnings = new Uint32Array(rows.length + 1);
    for (const { sent, ends, isRoutine } of this.arrows) {
      if (!isRoutine && ends > sent) { beginnings[Math.max(sent, 0)] += 1; endings[Math.min(ends, rows.length)] += 1; }
    }
    for (let at = 1; at < rows.length; at += 1) {
      underWay += beginnings[at - 1] - endings[at - 1];
      const longest = underWay > 0 ? WAIT_MAX : IDLE_MAX;
      waits[at] = Math.min((rows[at].at - rows[at - 1].at) / this.delay * FLIGHT, longest);
      sum += waits[at];
    }
    const haste = Math.min(1, LONGEST / 2 / Math.max(sum, 1));
    this.seen = new Float64Array(rows.length);
    let position = 0;
    for (let at = 0; at < rows.length; at += 1) {
      position += waits[at] * haste;
      this.seen[at] = position;
      position += captioned.get(at) ?? (rows[at].isQuiet ? 0 : reading);
    }
    this.length = position + 1;
    this.longestFlight = this.arrows.reduce((longest, arrow) => {
      arrow.leaves = this.seenAt(arrow.sent);
      arrow.arrives = this.seenAt(arrow.ends);
      return Math.max(longest, arrow.arrives - arrow.leaves);
    }, 0);
  }

  /** When a step is seen. */
  seenAt(row) {
    if (row < 0) return 0;
    return row < this.rows.length ? this.seen[row] : this.length;
  }

  /** The newest step at a position. */
  rowAt(position) {
    return Math.max(0, lastUpTo(this.seen, position));
  }

  /** The time of the run at a position, in nanoseconds. */
  timeAt(position) {
    const row = this.rowAt(position);
    const next = this.rows[row + 1];
    if (!next || this.seen[row + 1] <= this.seen[row]) return this.rows[row]?.at ?? 0;
    const share = (position - this.seen[row]) / (this.seen[row + 1] - this.seen[row]);
    return this.rows[row].at + (next.at - this.rows[row].at) * Math.min(share, 1);
  }

  /** Whether a step is worth reading: without what readers have not asked for, such as disk writes and timers. */
  isTold(row, hasAll) { return hasAll || !this.rows[row]?.isQuiet; }

  /** The next step that is worth reading, in a direction; the same if there is none. */
  neighbour(row, direction, hasAll) {
    for (let at = row + direction; at >= 0 && at < this.rows.length; at += direction) {
      if (this.isTold(at, hasAll)) return at;
    }
    return row;
  }

  #newest(of, lane, row) {
    const items = of[lane];
    return items[lastUpTo(items, row, item => item.row)];
  }

  /** The state of a node after a step, in words. */
  viewOf(lane, row) {
    const step = this.#newest(this.steps, lane, row);
    return step ? this.rows[step.row].view : '';
  }

  /** The facts that a node is drawn as; none if its protocol has no such thing. */
  factsOf(lane, row) { return this.#newest(this.portraits, lane, row)?.facts ?? []; }

  /** What a node adds to the picture of the whole cluster. */
  shapesOf(lane, row) { return this.#newest(this.portraits, lane, row)?.shapes ?? []; }

  /** All shapes of one kind in the run, in their order, each with its step, its node and its fields. */
  happened(kind) {
    if (!this.#shapes.has(kind)) {
      const found = this.portraits.flat().flatMap(({ row, lane, shapes }) =>
        shapes.filter(([known]) => known === kind).map(shape => ({ row, lane, fields: shape.slice(1) })));
      this.#shapes.set(kind, found.sort((a, b) => a.row - b.row));
    }
    return this.#shapes.get(kind);
  }

  /** The colour of a value that is voted for; none for any other. */
  colourOf(value) { return this.#colours.get(value); }

  /** The step in which a node has last started. */
  startOf(lane, row) { return this.#newest(this.starts, lane, row)?.row ?? 0; }

  /** The timers that a node has set before that nanosecond, and that are due after it. */
  timersAt(lane, at) {
    const row = lastUpTo(this.rows, at - 1, step => step.at), start = this.startOf(lane, row);
    if (this.plightOf(lane, row) === 'down') return [];
    const newest = new Map(this.timers[lane].filter(timer => timer.row >= start && timer.row <= row).map(timer => [timer.label, timer]));
    return [...newest.values()].filter(({ due }) => due > at);
  }

  /** The step from which on a node is drawn as it is; -1 if it is not drawn yet. */
  portraitOf(lane, row) { return this.#newest(this.portraits, lane, row)?.row ?? -1; }

  /** The place of a node's role among all roles; -1 before it has one. */
  roleOf(lane, row) { return this.#newest(this.states, lane, row)?.role ?? -1; }

  /** `down`, `paused`, or nothing. */
  plightOf(lane, row) {
    const span = this.spans[lane].find(({ from, to }) => from <= row && row < to);
    if (!span) return '';
    return span.isPaused ? 'paused' : 'down';
  }

  /** How many nanoseconds are left of a node's election timeout; none if it has no such timer running. */
  timeoutOf(lane, position) {
    const row = this.rowAt(position), timer = this.#newest(this.timeouts, lane, row);
    return timer?.due === undefined || timer.row < this.startOf(lane, row) ? undefined : Math.max(timer.due - this.timeAt(position), 0);
  }

  /** What a client has just asked a node, or was just answered. */
  callOf(lane, position) {
    const call = this.#newest(this.asks, lane, this.rowAt(position));
    return call && position - this.seenAt(call.row) < 2 * READING ? call : undefined;
  }

  /** What has become of the link between two nodes: `cut`, `slow`, or nothing. */
  linkOf(a, b, row) {
    let state = '';
    for (const { from, to, how, nodes } of this.faults) {
      if (!(from <= row && row < to)) continue;
      const isAcross = nodes.includes(a) !== nodes.includes(b);
      const isBetween = nodes.includes(a) && nodes.includes(b);
      if ((how === 'around' || how === 'unheard') && isAcross) return 'cut';
      if (how === 'between' && isBetween) return 'cut';
      if (how === 'slow' && isBetween) state = 'slow';
    }
    return state;
  }

  /** The messages that are under way at a position. */
  underWay(position) {
    const last = lastUpTo(this.arrows, position, arrow => arrow.leaves);
    const found = [];
    for (let at = last; at >= 0 && this.arrows[at].leaves >= position - this.longestFlight - 1; at -= 1) {
      const arrow = this.arrows[at];
      if (Math.max(arrow.arrives, arrow.leaves + 0.6 * (arrow.fate > 1)) > position) found.push(arrow);
    }
    return found;
  }
}
