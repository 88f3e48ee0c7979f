// The bad link between two editors: it delays, reorders and loses messages, and it can be cut. It never looks into one.

import { element } from './dom.js';

export class Link {
  delayMs = 0;
  /** How many of a hundred messages are lost. */
  loss = 0;
  isCut = false;
  sent = 0;
  lost = 0;
  /** The messages under way: the timer of each, with its dot on the wire. */
  #underWay = new Map();

  /** `arrived` is called with each message that arrives, and `changed` whenever a count may have changed. */
  constructor(wire, arrived, changed) {
    Object.assign(this, { wire, arrived, changed });
  }

  /** Sends a message from n1 or n2 to the other. */
  send(from, message) {
    this.sent += 1;
    if (this.isCut) {
      this.lost += 1;
    } else {
      this.#carry(from, message);
    }
    this.changed();
  }

  /** Cuts the link or heals it. A cut loses the messages under way. */
  setCut(isCut) {
    this.isCut = isCut;
    this.wire.classList.toggle('cut', isCut);
    if (isCut) this.#loseAll();
    this.changed();
  }

  /** Forgets all messages. */
  clear() {
    this.#loseAll();
    this.sent = 0;
    this.lost = 0;
  }

  #carry(from, message) {
    const isLost = Math.random() * 100 < this.loss;
    const takesMs = this.delayMs * (0.75 + Math.random() / 2);
    const dot = element('i', '', this.wire, `by${from}`);
    dot.style.animationDuration = `${takesMs}ms`;
    // A lost message gets half way.
    const timer = setTimeout(() => {
      this.#underWay.delete(timer);
      dot.remove();
      if (isLost) this.lost += 1; else this.arrived(message);
      this.changed();
    }, isLost ? takesMs / 2 : takesMs);
    this.#underWay.set(timer, dot);
  }

  #loseAll() {
    this.#underWay.forEach((dot, timer) => { clearTimeout(timer); dot.remove(); });
    this.lost += this.#underWay.size;
    this.#underWay.clear();
  }
}
