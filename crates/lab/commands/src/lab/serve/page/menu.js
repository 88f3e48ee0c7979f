// What people can do to a node, a link or a message, in a menu beside it. Each choice makes another setup, which is then run.

import { button, element } from './dom.js';
import { asked, ended, lasting, struck } from './setup.js';

/** How much longer messages take over a link that was made slow, in milliseconds. */
const SLOWER_MS = 200;

export class Menu {
  #opener = null;

  /** `choose` is called with the new setup and the millisecond from which on it differs. */
  constructor(root, choose) {
    this.root = root;
    this.choose = choose;
    root.setAttribute('role', 'menu');
    root.addEventListener('keydown', event => this.#key(event));
    document.addEventListener('pointerdown', event => { if (!root.contains(event.target)) this.close(false); });
  }

  close(isDone = true) {
    if (this.root.hidden) return;
    this.root.hidden = true;
    if (isDone) this.#opener?.focus();
  }

  #key(event) {
    const items = [...this.root.querySelectorAll('button')];
    const at = items.indexOf(document.activeElement);
    const next = { ArrowDown: at + 1, ArrowUp: at - 1, Home: 0, End: items.length - 1 }[event.key];
    if (next !== undefined) items[(next + items.length) % items.length]?.focus();
    else if (event.key === 'Escape') this.close();
    else return;
    event.preventDefault();
    event.stopPropagation();
  }

  /** Opens the menu at a point of the window. */
  #open(title, opener, x, y) {
    this.#opener = opener;
    this.root.replaceChildren();
    this.root.setAttribute('aria-label', title);
    element('b', title, this.root);
    this.root.hidden = false;
    const frame = this.root.parentElement.getBoundingClientRect();
    this.place = [x - frame.left, y - frame.top];
  }

  /** Moves the menu to where it fits, and goes to its first choice. */
  #settle() {
    const [x, y] = this.place, frame = this.root.parentElement;
    this.root.style.left = `${Math.max(0, Math.min(x, frame.clientWidth - this.root.offsetWidth))}px`;
    this.root.style.top = `${Math.max(0, Math.min(y, frame.clientHeight - this.root.offsetHeight))}px`;
    this.root.querySelector('button')?.focus();
  }

  #item(text, act) {
    button(text, this.root, () => { this.close(); act(); }).setAttribute('role', 'menuitem');
  }

  /** A choice that begins a fault, or ends it if it lasts. */
  #toggle(setup, at, kind, whom, begin, end) {
    const fault = lasting(setup, kind, whom, at);
    if (fault) this.#item(end, () => this.choose(ended(setup, fault, at), at));
    else this.#item(begin, () => this.choose(struck(setup, kind, whom, at), at));
    return !!fault;
  }

  /** What can be done to a node at that millisecond. `requests` are those that it may be asked, `timers` the choices to fire one,
      and `state` is all that its card had no room for. */
  openNode(card, { name, others, plight, setup, at, requests, timers, state }) {
    const box = card.getBoundingClientRect();
    this.#open(name, card, box.right - 12, box.top + 12);
    if (state) element('p', state, this.root);
    if (plight === 'down' && !lasting(setup, 'crash', name, at)) {
      element('p', 'It is down, and comes back by itself.', this.root);
    } else if (!this.#toggle(setup, at, 'crash', name, 'Crash it', 'Start it again')) {
      this.#toggle(setup, at, 'pause', name, 'Pause it', 'Let it go on');
      this.#toggle(setup, at, 'cut', name, 'Cut it off from all others', 'Connect it again');
      requests.slice(0, 4).forEach((request, which) => {
        this.#item(`Send a request: ${request}`, () => this.choose(asked(setup, name, which, at), at));
      });
      for (const timer of timers) this.#item(`Fire its timer ${timer.text.replace(/^\S+ /, '')}`, () => this.choose(timer.setup, timer.at));
    }
    for (const other of others.slice(0, 8)) this.#linkItem(setup, at, name, other);
    this.#settle();
  }

  /** Offers single events (`events.js`) at a point of the window. `none` is said if there is no choice. */
  openEvents(title, opener, [x, y], { choices, more, none }) {
    this.#open(title, opener, x, y);
    for (const { text, setup, at } of choices) this.#item(text, () => this.choose(setup, at));
    if (more) element('p', `… and ${more} more`, this.root);
    if (!choices.length) this.#item(none, () => {});
    this.#settle();
  }

  #linkItem(setup, at, a, b) {
    const ends = [a, b].sort().join('.');
    this.#toggle(setup, at, 'link', ends, `Cut the link to ${b}`, `Mend the link to ${b}`);
  }

  /** What can be done to a link at that millisecond. */
  openLink(event, { ends: [a, b], setup, at }) {
    this.#open(`${a} – ${b}`, null, event.clientX + 6, event.clientY + 6);
    const ends = [a, b].sort().join('.');
    this.#toggle(setup, at, 'link', ends, 'Cut it', 'Mend it');
    this.#toggle(setup, at, 'slow', `${ends}-${SLOWER_MS}`, 'Make it slow', 'Make it quick again');
    this.#settle();
  }
}
