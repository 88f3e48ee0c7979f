// One editor of the page on which two people type. It reports what was typed, and shows the copy that the server answers.

import { element } from './dom.js';

/** A letter is its author, its count, and its character or null. The first two name it. */
const nameOf = ([author, count]) => `${count}@${author}`;
const charOf = letter => letter[2];

export class Editor {
  /** The text as last reported or shown, one code point an entry. */
  #chars = [];
  /** The letters that the server answered last, the deleted ones among them. */
  #letters = [];
  /** Whether an input method is in the middle of a word. A merge would break that word off. */
  isComposing = false;

  /** `edited` is called with an index, how many letters were deleted there, and those inserted. It returns false to refuse that. */
  constructor(area, kept, edited) {
    Object.assign(this, { area, kept, edited });
    area.addEventListener('input', () => this.#report());
    area.addEventListener('compositionstart', () => { this.isComposing = true; });
    area.addEventListener('compositionend', () => { this.isComposing = false; });
  }

  /** Types at the cursor, as a key would. */
  type(text) {
    this.area.setRangeText(text, this.area.selectionEnd, this.area.selectionEnd, 'end');
    this.#report();
  }

  /** Shows a copy. It must have all edits that were reported, and the copy before it too if it has a merge. */
  show(letters) {
    const chars = letters.map(charOf).filter(char => char !== null);
    const { value, selectionStart, selectionEnd, selectionDirection, scrollTop } = this.area;
    if (chars.join('') !== value.toWellFormed()) {
      // A selection holds on to its own first letter, so it does not take in what the other person typed in front of it.
      const start = this.#moved(selectionStart, letters, selectionStart < selectionEnd), end = this.#moved(selectionEnd, letters, false);
      this.area.value = chars.join('');
      this.area.setSelectionRange(start, end, selectionDirection);
      this.area.scrollTop = scrollTop;
    }
    this.#chars = chars;
    this.#letters = letters;
    this.#showKept();
  }

  #report() {
    const [old, now] = [this.#chars, [...this.area.value.toWellFormed()]];
    // An edit ends at the cursor. That tells which of several equal letters is the new one.
    const behind = [...this.area.value.slice(this.area.selectionEnd)].length;
    let [head, tail] = [0, 0];
    while (tail < Math.min(behind, old.length) && old.at(-1 - tail) === now.at(-1 - tail)) tail += 1;
    const shared = Math.min(old.length, now.length);
    while (head + tail < shared && old[head] === now[head]) head += 1;
    while (head + tail < shared && old.at(-1 - tail) === now.at(-1 - tail)) tail += 1;
    const [deleted, inserted] = [old.length - head - tail, now.slice(head, now.length - tail)];
    if (deleted + inserted.length === 0) return;
    if (this.edited(head, deleted, inserted)) {
      this.#chars = now;
    } else {
      const cursor = old.slice(0, head + deleted).join('').length;
      this.area.value = old.join('');
      this.area.setSelectionRange(cursor, cursor);
    }
  }

  /** Where a cursor is among new letters: still next to the letter that was on its left, or its right, even if that is deleted now. */
  #moved(offset, letters, holdsRight) {
    const index = [...this.area.value.slice(0, offset)].length;
    const step = holdsRight ? 0 : 1;
    const held = this.#letters.filter(letter => charOf(letter) !== null)[index - step];
    const end = held ? letters.findIndex(letter => nameOf(letter) === nameOf(held)) + step : 0;
    return letters.slice(0, end).map(charOf).join('').length;
  }

  #showKept() {
    this.kept.replaceChildren();
    let run = null;
    for (const [author, , char] of this.#letters) {
      const kind = `by${author}${char === null ? ' deleted' : ''}`;
      if (run?.className !== kind) run = element('span', '', this.kept, kind);
      run.textContent += char ?? '×';
    }
  }
}
