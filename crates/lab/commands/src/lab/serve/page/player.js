// The moment that is shown: it plays, pauses, steps and jumps. Everything that draws a moment listens here.

const STILL = matchMedia('(prefers-reduced-motion: reduce)');

export class Player {
  #listeners = [];
  #last = 0;

  constructor() {
    this.recording = null;
    this.position = 0;
    this.speed = 1;
    this.isPlaying = false;
    /** Whether disk writes, timers and routine are steps as well. */
    this.hasAll = false;
  }

  /** Calls `listener` with this player whenever the moment changes, or whether it plays. */
  listen(listener) { this.#listeners.push(listener); }

  #tell() { this.#listeners.forEach(listener => listener(this)); }

  /** The newest step. */
  get row() { return this.recording.rowAt(this.position); }

  /** Shows a run from a position on. With reduced motion, it does not play by itself. */
  load(recording, position = 0, isPlaying = !STILL.matches) {
    this.recording = recording;
    this.position = Math.min(position, recording.length);
    this.isPlaying = false;
    if (isPlaying) this.play(); else this.#tell();
  }

  play() {
    if (!this.recording || this.isPlaying) return;
    if (this.position >= this.recording.length) this.position = 0;
    this.isPlaying = true;
    this.#last = performance.now();
    this.#tell();
    requestAnimationFrame(now => this.#frame(now));
  }

  pause() {
    if (!this.isPlaying) return;
    this.isPlaying = false;
    this.#tell();
  }

  toggle() { if (this.isPlaying) this.pause(); else this.play(); }

  /** Goes to the next step that is worth reading, or to the one before. */
  step(direction) {
    if (!this.recording) return;
    this.showRow(this.recording.neighbour(this.row, direction, this.hasAll));
  }

  /** Stands still at a step. */
  showRow(row) {
    this.isPlaying = false;
    this.position = this.recording.seenAt(row);
    this.#tell();
  }

  /** Goes to a position, and goes on playing if it played. */
  seek(position) {
    this.position = Math.max(0, Math.min(position, this.recording.length));
    this.#tell();
  }

  #frame(now) {
    if (!this.isPlaying) return;
    // A page that was in the background does not leap.
    const passed = Math.min(Math.max(now - this.#last, 0), 100) / 1000;
    this.#last = now;
    this.position = Math.min(this.position + passed * this.speed, this.recording.length);
    if (this.position >= this.recording.length) this.isPlaying = false;
    this.#tell();
    if (this.isPlaying) requestAnimationFrame(next => this.#frame(next));
  }
}
