// The running cluster: nodes in a ring, the links between them, and the messages that are under way.

import { fillCard, fillDot, fit, showTimeout } from './card.js';
import { element } from './dom.js';
import { canDrop } from './events.js';
import { COLOURS, CROWD } from './recording.js';

/** Up to so many nodes have their names beside their dots. */
const NAMED_MAX = 60;
/** How near a link must be pressed, in pixels. */
const NEAR = 12;
/** Half the height of a label, and how far its arrowhead stands out. */
const HALF_LABEL = 9, HEAD = 15;
/** The most letters of a state in the label of a message. */
const LETTERS_MAX = 20;
/** Among more messages than `FEW`, a label that stands further than `BUSY_REACH` from its link would mislead. */
const FEW = 6, BUSY_REACH = 18;
/** The ways in which a label may step aside, the shortest first: to the right, downwards, and how far that is. */
const DETOURS = [[0, 0, 0], ...Array.from({ length: 24 * 8 }, (_, at) => {
  const distance = 6 * (1 + (at >> 3)), angle = (at % 8 - 2) * Math.PI / 4;
  return [distance * Math.cos(angle), distance * Math.sin(angle), distance];
})];

const angleOf = ([x1, y1], [x2, y2]) => Math.atan2(y2 - y1, x2 - x1);

/** How much of its time on the stage a message has behind it. What is lost as soon as it is sent is seen for a moment. */
const shareOf = (arrow, position) => Math.min((position - arrow.leaves) / (arrow.arrives - arrow.leaves || 0.6), 1);

/** Where nodes in a ring lie, on one axis. Two stand side by side, all others begin at the top. */
const ring = (count, along) => Array.from({ length: count }, (_, lane) =>
  along((lane / count) * 2 * Math.PI - (count === 2 ? Math.PI : Math.PI / 2)));

/** Cards are broad, so those near the middle move outwards, where there is room between them. */
const outwards = angle => Math.sign(Math.cos(angle)) * Math.abs(Math.cos(angle)) ** 0.6;

/** Spreads some numbers over the room that there is. */
function spread(numbers, least, greatest) {
  const from = Math.min(...numbers), to = Math.max(...numbers);
  const share = number => (to - from < 1e-6 ? 0.5 : (number - from) / (to - from));
  return numbers.map(number => least + share(number) * Math.max(greatest - least, 0));
}

export class Stage {
  #cards = [];
  #places = [];
  #shown = [];
  /** Half the width and height of each card, as last drawn. */
  #sizes = [];
  /** The width and height of the stage. */
  #extent = [0, 0];
  /** The cards and labels of this moment: the middle of each, and half its width and height. */
  #taken = [];
  /** The messages that have a label at this moment: each arrow, its place, and half its width. */
  #messages = [];
  #recording = null;
  #player;

  /** `onNode` is called with a node's card and its place, `onLink` with the event and both places, and `onMessage` with the event and
      the message; none of them if the run `isFixed`. */
  constructor(root, player, { isFixed, onNode, onLink, onMessage }) {
    this.root = root;
    this.canvas = element('canvas', '', root);
    this.canvas.setAttribute('aria-hidden', 'true');
    this.pen = this.canvas.getContext('2d');
    this.#player = player;
    this.isFixed = isFixed;
    this.onNode = onNode;
    player.listen(() => this.draw());
    new ResizeObserver(() => this.#arrange()).observe(root);
    matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => this.#arrange());
    if (isFixed) return;
    this.canvas.addEventListener('click', event => {
      const message = this.#messageAt(event.offsetX, event.offsetY), link = this.#linkAt(event.offsetX, event.offsetY);
      if (message) onMessage(event, message); else if (link) onLink(event, ...link);
    });
    this.canvas.addEventListener('mousemove', event => {
      this.canvas.style.cursor = this.#messageAt(event.offsetX, event.offsetY) || this.#linkAt(event.offsetX, event.offsetY) ? 'pointer' : '';
    });
  }

  get isCrowd() { return this.#recording.lanes.length > CROWD; }

  /** Makes room for the nodes of another run. Cards stay where the nodes are the same, and so does what has the focus. */
  #take(recording) {
    this.#recording = recording;
    const count = recording.lanes.length;
    while (this.#cards.length > count) this.#cards.pop().remove();
    while (this.#cards.length < count) {
      const lane = this.#cards.length;
      const card = element(this.isFixed ? 'div' : 'button', '', this.root, 'node');
      if (this.isFixed) {
        card.setAttribute('role', 'img');
      } else {
        card.type = 'button';
        card.setAttribute('aria-haspopup', 'menu');
        card.addEventListener('click', () => this.onNode(card, lane));
      }
      this.#cards.push(card);
    }
    this.root.classList.toggle('crowd', this.isCrowd);
    this.root.classList.toggle('many', count > 5 && !this.isCrowd);
    this.#arrange();
  }

  /** Puts the nodes into a ring that fills the stage. */
  #arrange() {
    if (!this.#recording) return;
    const width = this.root.clientWidth, height = this.root.clientHeight, count = this.#cards.length;
    const ratio = window.devicePixelRatio || 1;
    this.#extent = [width, height];
    this.#shown = this.#cards.map(() => null);
    this.canvas.width = width * ratio;
    this.canvas.height = height * ratio;
    this.pen.setTransform(ratio, 0, 0, ratio, 0, 0);
    this.root.style.setProperty('--dot', `${Math.max(6, Math.min(38, (width + height) * 1.1 / count))}px`);
    const style = getComputedStyle(this.root);
    this.ink = Object.fromEntries(['ink', 'paper', 'line', 'bad', 'faint'].map(name => [name, style.getPropertyValue(`--${name}`).trim()]));
    const [halfWidth, halfHeight] = this.#halfCard();
    const x = spread(ring(count, this.isCrowd ? Math.cos : outwards), halfWidth + 6, width - halfWidth - 6);
    const y = spread(ring(count, Math.sin), halfHeight + 6, height - halfHeight - 6);
    this.#places = this.#cards.map((card, lane) => {
      card.style.translate = `calc(${x[lane]}px - 50%) calc(${y[lane]}px - 50%)`;
      return [x[lane], y[lane]];
    });
    this.draw();
  }

  #halfCard() {
    const dot = parseFloat(this.root.style.getPropertyValue('--dot')) / 2;
    const style = getComputedStyle(this.root);
    return this.isCrowd ? [dot, dot] : [parseFloat(style.getPropertyValue('--card-width')) / 2, parseFloat(style.getPropertyValue('--card-height')) / 2];
  }

  draw() {
    const { recording, position } = this.#player;
    if (!recording) return;
    if (recording !== this.#recording) { this.#take(recording); return; }
    const row = this.#player.row;
    this.#cards.forEach((card, lane) => this.#refresh(card, lane, row, position));
    this.pen.clearRect(0, 0, ...this.#extent);
    this.#sizes = this.isCrowd ? [] : this.#cards.map(card => [card.offsetWidth / 2 + 2, card.offsetHeight / 2 + 2]);
    this.#taken = this.#sizes.map((size, lane) => [...this.#places[lane], ...size]);
    if (!this.isCrowd) this.#drawLinks(row);
    this.#drawMessages(position);
  }

  /** Writes a node again only if something about it has changed. */
  #refresh(card, lane, row, position) {
    const recording = this.#recording;
    const call = this.isCrowd ? undefined : recording.callOf(lane, position);
    const state = [recording.viewOf(lane, row), recording.plightOf(lane, row), call?.row, recording.portraitOf(lane, row)].join('|');
    const acts = recording.rows[row]?.lane === lane;
    const isNew = this.#shown[lane] !== state;
    if (isNew) {
      this.#shown[lane] = state;
      (this.isCrowd ? fillDot : fillCard)(card, recording, lane, row);
      if (this.isCrowd && this.#cards.length <= NAMED_MAX) element('span', recording.lanes[lane].slice(1), card);
      if (call) element('span', `${call.isAnswer ? 'to the client' : 'a client'}: ${call.label}`, card, 'call');
    }
    card.classList.toggle('acts', acts);
    if (recording.longestTimeout) showTimeout(card, recording, lane, position);
    if (isNew && !this.isCrowd) fit(card);
  }

  /** Where a link leaves a node's card, on the way to another, with so much room around the card. */
  #edge(lane, other, [aside, above]) {
    const [x, y] = this.#places[lane], [toX, toY] = this.#places[other];
    const halfWidth = this.#sizes[lane][0] + aside, halfHeight = this.#sizes[lane][1] + above;
    const dx = toX - x, dy = toY - y;
    const scale = Math.min(halfWidth / Math.abs(dx || 1e-9), halfHeight / Math.abs(dy || 1e-9), 0.45);
    return [x + dx * scale, y + dy * scale];
  }

  #ends(a, b, room = [0, 0]) {
    return this.isCrowd ? [this.#places[a], this.#places[b]] : [this.#edge(a, b, room), this.#edge(b, a, room)];
  }

  #drawLinks(row) {
    const { pen, ink } = this;
    for (let a = 0; a < this.#places.length; a += 1) {
      for (let b = a + 1; b < this.#places.length; b += 1) {
        const state = this.#recording.linkOf(a, b, row);
        const [[x1, y1], [x2, y2]] = this.#ends(a, b);
        pen.strokeStyle = state === 'cut' ? ink.bad : ink.line;
        pen.lineWidth = state === 'slow' ? 4 : 1.5;
        pen.setLineDash({ cut: [3, 7], slow: [1, 6] }[state] ?? []);
        pen.beginPath(); pen.moveTo(x1, y1); pen.lineTo(x2, y2); pen.stroke();
        pen.setLineDash([]);
        const place = state && this.#reserve([(x1 + x2) / 2, (y1 + y2) / 2], [this.#halfLabel(state), HALF_LABEL], BUSY_REACH);
        if (place) this.#write(state, place, state === 'cut' ? ink.bad : ink.faint);
      }
    }
  }

  /** Half the width of the label with that text. Sets the pen's font. */
  #halfLabel(text) {
    this.pen.font = '600 12px system-ui, "DejaVu Sans", sans-serif';
    return this.pen.measureText(text).width / 2 + 5;
  }

  /** Takes the free place for a label that is nearest to a point: on the stage, and over no card and no other label.
      None if there is none within `reach`. */
  #reserve([x, y], [halfWidth, halfHeight], reach) {
    const [width, height] = this.#extent;
    for (const [dx, dy, distance] of DETOURS) {
      if (distance > reach) break;
      const atX = Math.max(halfWidth, Math.min(x + dx, width - halfWidth)), atY = Math.max(halfHeight, Math.min(y + dy, height - halfHeight));
      if (this.#taken.some(box => Math.abs(atX - box[0]) < halfWidth + box[2] && Math.abs(atY - box[1]) < halfHeight + box[3])) continue;
      this.#taken.push([atX, atY, halfWidth, halfHeight]);
      return [atX, atY];
    }
    return null;
  }

  /** Draws a label around a point. */
  #write(text, [x, y], colour, isFilled = false) {
    const { pen, ink } = this;
    const half = this.#halfLabel(text);
    pen.fillStyle = isFilled ? colour : ink.paper;
    pen.beginPath(); pen.roundRect(x - half, y - HALF_LABEL, 2 * half, 2 * HALF_LABEL, HALF_LABEL); pen.fill();
    pen.strokeStyle = colour; pen.lineWidth = 1.5; pen.stroke();
    pen.fillStyle = isFilled ? ink.paper : ink.ink; pen.textAlign = 'center'; pen.textBaseline = 'middle';
    pen.fillText(text, x, y + 0.5);
  }

  /** Draws an arrowhead whose base is at a point. */
  #point([x, y], angle, length, colour) {
    const { pen } = this;
    pen.save(); pen.translate(x, y); pen.rotate(angle);
    pen.fillStyle = colour;
    pen.beginPath(); pen.moveTo(length, 0); pen.lineTo(0, -length * 0.5); pen.lineTo(0, length * 0.5); pen.fill();
    pen.restore();
  }

  /** Where a message is, with so much room between it and the cards at its ends. */
  #placeOf(arrow, position, room) {
    const [[x1, y1], [x2, y2]] = this.#ends(arrow.from, arrow.to, room);
    const way = shareOf(arrow, position) * (arrow.fate <= 1 ? 1 : arrow.arrives > arrow.leaves ? 0.85 : 0.4);
    return [x1 + (x2 - x1) * way, y1 + (y2 - y1) * way];
  }

  /** The kind of a message, with the value that it votes for. The state of a replica has no kind, so it is named by its beginning. */
  #nameOf({ kind, label, value }) {
    if (this.#recording.shapeKinds.has('part')) return label.length > LETTERS_MAX ? `${label.slice(0, LETTERS_MAX - 1)}…` : label;
    return `${this.#recording.kinds[kind].name} ${value}`.trim();
  }

  /** The message whose label is at a point, if it can be dropped. */
  #messageAt(x, y) {
    return this.#messages.find(({ arrow, half, place }) =>
      canDrop(arrow) && Math.abs(x - place[0]) <= half && Math.abs(y - place[1]) <= HALF_LABEL + 2)?.arrow;
  }

  /** Draws the messages that are under way: with their names as far as there is room, and refusals before all others. */
  #drawMessages(position) {
    const { pen, ink } = this;
    const arrows = this.#recording.underWay(position).sort((a, b) => b.isRefusal - a.isRefusal);
    const isBusy = arrows.filter(arrow => !arrow.isRoutine).length > FEW;
    const labels = [];
    for (const arrow of arrows) {
      const isLost = arrow.fate > 1 && shareOf(arrow, position) > 0.7;
      const own = arrow.value ? this.#recording.colourOf(arrow.value) : COLOURS[arrow.kind % COLOURS.length];
      const colour = isLost || arrow.isRefusal ? ink.bad : own;
      const text = `${isLost ? '✗ ' : ''}${this.#nameOf(arrow)}`;
      const angle = angleOf(this.#places[arrow.from], this.#places[arrow.to]);
      if (!this.isCrowd && !arrow.isRoutine) {
        const half = this.#halfLabel(text);
        const room = [half + HEAD * Math.abs(Math.cos(angle)), HALF_LABEL + 2 + HEAD * Math.abs(Math.sin(angle))];
        const reach = isBusy && !arrow.isRefusal ? BUSY_REACH : Infinity;
        const place = this.#reserve(this.#placeOf(arrow, position, room.map(side => side + 1)), room, reach);
        if (place) { labels.push({ arrow, text, half, place, colour, isFilled: arrow.isRefusal && !isLost }); continue; }
      }
      pen.globalAlpha = arrow.isRoutine ? 0.5 : 0.9;
      this.#point(this.#placeOf(arrow, position, [HEAD / 2, HEAD / 2]), angle, arrow.isRoutine ? 8 : 12, colour);
      pen.globalAlpha = 1;
    }
    this.#messages = labels;
    // A still picture shows the direction: a line comes from the sender, and a head points to the receiver.
    for (const { arrow, place, colour } of labels) {
      pen.strokeStyle = colour; pen.lineWidth = 2;
      pen.beginPath(); pen.moveTo(...this.#places[arrow.from]); pen.lineTo(...place); pen.stroke();
    }
    for (const { arrow, text, half, place: [x, y], colour, isFilled } of labels) {
      const angle = angleOf([x, y], this.#places[arrow.to]);
      const rim = Math.min(half / Math.abs(Math.cos(angle)), HALF_LABEL / Math.abs(Math.sin(angle))) + 3;
      this.#point([x + rim * Math.cos(angle), y + rim * Math.sin(angle)], angle, HEAD - 3, colour);
      this.#write(text, [x, y], colour, isFilled);
    }
  }

  /** The link that is near a point, as the places of its ends. */
  #linkAt(x, y) {
    if (!this.#recording || this.isCrowd) return null;
    let best = null, near = NEAR;
    for (let a = 0; a < this.#places.length; a += 1) {
      for (let b = a + 1; b < this.#places.length; b += 1) {
        const [[x1, y1], [x2, y2]] = this.#ends(a, b);
        const along = ((x - x1) * (x2 - x1) + (y - y1) * (y2 - y1)) / ((x2 - x1) ** 2 + (y2 - y1) ** 2 || 1);
        const share = Math.max(0, Math.min(1, along));
        const off = Math.hypot(x - x1 - share * (x2 - x1), y - y1 - share * (y2 - y1));
        if (off < near) { best = [a, b]; near = off; }
      }
    }
    return best;
  }
}
