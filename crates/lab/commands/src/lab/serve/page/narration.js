// What happens, in sentences: the newest step and the two before it, and the caption of a tour.

import { $, button, element } from './dom.js';
import { lastUpTo } from './recording.js';

const BEFORE = 2;

/** A time of a run: seconds, or the number of the step if it has no time. */
export function clock(recording, nanoseconds) {
  if (!recording.isTimed) return `step ${nanoseconds}`;
  const ms = nanoseconds / 1e6;
  return ms < 1000 ? `${ms.toFixed(ms < 10 ? 1 : 0)} ms` : `${(ms / 1000).toFixed(2)} s`;
}

export class Narration {
  #told = -1;

  constructor(player, tour) {
    this.player = player;
    this.tour = tour;
    player.listen(() => this.#tell());
  }

  #tell() {
    const { recording, row, isPlaying, hasAll } = this.player;
    if (!recording) return;
    // A screen reader hears the steps that the reader goes to, and not all those that are played.
    $('told').setAttribute('aria-live', isPlaying ? 'off' : 'polite');
    const newest = recording.isTold(row, hasAll) ? row : recording.neighbour(row, -1);
    this.#caption(recording, row);
    if (this.recording === recording && newest === this.#told) return;
    this.recording = recording;
    this.#told = newest;
    if (!recording.isTold(newest, hasAll)) {
      $('told').replaceChildren(element('li', 'All nodes start.'));
      return;
    }
    const rows = [newest];
    while (rows.length <= BEFORE) {
      const before = recording.neighbour(rows[0], -1, hasAll);
      if (before === rows[0]) break;
      rows.unshift(before);
    }
    $('told').replaceChildren();
    for (const at of rows) this.#line(recording, at, at === newest);
  }

  #line(recording, row, isNewest) {
    const { at, told } = recording.rows[row];
    const line = button('', element('li', '', $('told')), () => this.player.showRow(row));
    line.className = isNewest ? 'newest' : '';
    line.tabIndex = isNewest ? 0 : -1;
    element('span', clock(recording, at), line, 'time');
    const isFailed = recording.failed?.row === row;
    element('span', isFailed ? `✗ ${recording.failed.what} (${told})` : told, line, isFailed ? 'failed' : '');
  }

  #caption(recording, row) {
    const at = lastUpTo(recording.captions, row, caption => caption.row);
    const { opening, next } = this.tour();
    const isOver = row === recording.rows.length - 1 && next;
    const text = isOver ? next : recording.captions[at]?.text ?? opening;
    if ($('caption').textContent !== text) $('caption').textContent = text;
  }
}
