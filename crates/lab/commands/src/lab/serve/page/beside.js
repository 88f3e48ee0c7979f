// The space-time diagram beside the stage. It is a page of its own in a frame; the two tell each other which step is shown.

import { $ } from './dom.js';

/** Up to so often in a second the diagram follows a run that plays. */
const FOLLOWS = 8;

export class Diagram {
  #frame = $('diagram');
  #address = '';
  #told = -1;
  #at = 0;

  constructor(player) {
    this.player = player;
    player.listen(() => this.#follow());
    addEventListener('message', event => {
      if (event.source !== this.#frame.contentWindow || !player.recording) return;
      if (event.data?.is === 'ready') { this.#told = -1; this.#follow(); }
      if (event.data?.is === 'picked') player.showRow(event.data.row);
    });
  }

  /** Draws another run, once there is nothing more urgent. Going back in the browser never leads to an earlier diagram alone. */
  show(address) {
    this.#address = address;
    $('alone').href = address;
    this.draw();
  }

  /** Draws the run, if the diagram can be seen. */
  draw() {
    if (!this.#frame.offsetParent || this.#frame.dataset.shows === this.#address) return;
    this.#frame.dataset.shows = this.#address;
    this.#frame.contentWindow.location.replace(new URL(`${this.#address}#beside`, location.href));
  }

  #follow() {
    const { recording, row, isPlaying } = this.player;
    if (!recording || row === this.#told || !this.#frame.offsetParent) return;
    const now = performance.now();
    if (isPlaying && now - this.#at < 1000 / FOLLOWS) return;
    this.#at = now;
    this.#told = row;
    this.#frame.contentWindow.postMessage({ is: 'moment', row }, '*');
  }
}
