// What people may set of a run. What matters to the protocol is at hand, the rest is under "More".

import { $, element, sentence, spoken } from './dom.js';
import { read, words } from './setup.js';
import { ask, spelt } from './source.js';

/** The numbers of every setup: what they are called, the least and the greatest that a slider has. How many nodes there may be,
    the protocol says. */
const COMMON = new Map([
  ['nodes', ['Nodes']], ['requests', ['Requests of clients', 0, 50]], ['loss', ['Messages lost (%)', 0, 100]],
  ['crashes', ['Crashes', 0, 20]], ['partitions', ['Times that a node is cut off', 0, 20]], ['pauses', ['Times that a node stands still', 0, 20]],
  ['duplicates', ['Messages that arrive twice (%)', 0, 100]], ['seed', ['Seed: another one is another run', 0, 1000]],
  ['late', ['Messages that are very late (%)', 0, 100]], ['sync', ['A disk takes up to (ms)', 0, 1000]], ['clocks', ['Clocks run wrong by up to (%)', 0, 50]],
  ['lasts', ['Trouble lasts (ms)', 0, 20000]], ['patience', ['Then all is well for up to (ms)', 0, 60000]],
]);
/** What is written in words, in one field. */
const AT_SET_TIMES = ['faults', 'asks', 'also', 'drop', 'fire', 'until'];
/** A slider has no more values than this; a greater range is typed. */
const SLIDER_MAX = 200;

export class Settings {
  /** `change` is called with the new setup. */
  constructor(change) {
    this.change = change;
    $('extra').addEventListener('change', () => this.#takeExtra());
  }

  /** Makes the controls of a row. */
  make(row) {
    this.row = row;
    for (const part of ['matters', 'minor']) $(part).replaceChildren();
    for (const [name, [label, least, greatest]] of COMMON) {
      const choices = name === 'nodes' ? row.nodes.map(count => [count, String(count)]) : undefined;
      this.#control(row.matters.includes(name) ? $('matters') : $('minor'), { name, label, min: least, max: greatest, choices });
    }
    this.#delay();
    for (const knob of row.knobs) {
      this.#control(knob.is_minor ? $('minor') : $('matters'), { ...knob, label: knob.label || sentence(spoken(knob.name)) });
    }
  }

  #line(parent, label, what) {
    const line = element('label', '', parent, 'setting');
    line.title = what ?? '';
    element('span', label, line);
    return line;
  }

  #control(parent, { name, label, min, max, what, choices }) {
    const line = this.#line(parent, label, what);
    const input = element(choices?.length ? 'select' : 'input', '', line);
    input.dataset.name = name;
    if (choices?.length) {
      for (const [value, text] of choices) element('option', text, input).value = value;
    } else {
      input.type = max - min <= SLIDER_MAX ? 'range' : 'number';
      input.min = min;
      input.max = max;
    }
    const said = input.type === 'range' ? element('output', '', line) : null;
    input.addEventListener('input', () => { if (said) said.textContent = input.value; });
    input.addEventListener('change', () => this.turn(name, input.value));
  }

  #delay() {
    const input = element('input', '', this.#line($('minor'), 'A message takes (ms, such as 1-10)'));
    input.dataset.name = 'delay';
    input.addEventListener('change', () => this.turn('delay', input.value));
  }

  /** Changes one number. */
  turn(name, value) {
    const setup = spelt(this.row, this.setup);
    if (value === '') setup.delete(name); else setup.set(name, value);
    this.#take(setup, $('setting-wrong'));
  }

  /** Takes a setup only if it can be run: else it says why, and the run that is shown stays. */
  async #take(setup, alert) {
    try {
      await ask('check', { row: this.row.name, setup: words(setup) });
      this.change(setup);
    } catch (error) {
      if (alert === $('setting-wrong')) this.show(this.setup);
      alert.textContent = sentence(error.message);
    }
  }

  /** Shows what is set. */
  show(setup) {
    this.setup = setup;
    const whole = spelt(this.row, setup), usual = new Map(this.row.knobs.map(knob => [knob.name, knob.usual]));
    for (const input of document.querySelectorAll('#settings [data-name]')) {
      const value = whole.get(input.dataset.name) ?? usual.get(input.dataset.name) ?? 0;
      // An address may have a number that the page does not offer.
      if (input.matches('select') && ![...input.options].some(option => option.value === String(value))) {
        element('option', String(value), input).value = value;
      }
      input.value = value;
      const said = input.parentElement.querySelector('output');
      if (said) said.textContent = whole.get(input.dataset.name) ?? usual.get(input.dataset.name) ?? '0';
    }
    $('extra').value = AT_SET_TIMES.filter(name => whole.has(name)).map(name => `${name}=${whole.get(name)}`).join(' ');
    for (const id of ['extra-wrong', 'setting-wrong']) $(id).textContent = '';
  }

  #takeExtra() {
    const typed = read($('extra').value);
    const unknown = [...typed.keys()].find(name => !AT_SET_TIMES.includes(name));
    const setup = spelt(this.row, this.setup);
    AT_SET_TIMES.forEach(name => setup.delete(name));
    typed.forEach((value, name) => setup.set(name, value));
    if (unknown === undefined) this.#take(setup, $('extra-wrong'));
    else $('extra-wrong').textContent = `There is no “${unknown}” here; write ${AT_SET_TIMES.join('=…, ')}=….`;
  }
}
