// The picture of a protocol's idea, beside the cluster. It is drawn from the shapes that the nodes of the run have reported
// (`shape.rs` in quorate-trace), so the kinds of shapes in a run decide which pictures it has.

import { clocks } from './clocks.js';
import { element } from './dom.js';
import { logs } from './logs.js';
import { merges } from './merges.js';
import { ring } from './ring.js';
import { votes } from './votes.js';

/** Each has a `name`, the `shape` that asks for it, and `draw(root, moment)`. That may return a function, which is then called with
    the position of every frame. */
const PICTURES = [ring, votes, clocks, merges, logs];

export const picturesOf = recording => PICTURES.filter(({ shape }) => recording.shapeKinds.has(shape));

export class Picture {
  #recording = null;
  #state = '';
  #sections = [];

  /** `onNode` is called with a node that is pressed in the picture, and its place. */
  constructor(root, player, onNode) {
    Object.assign(this, { root, player, onNode });
    player.listen(() => this.#draw());
    new ResizeObserver(() => { this.#state = ''; this.#draw(); }).observe(root);
  }

  #draw() {
    const { recording, position } = this.player;
    if (!recording || !this.root.offsetParent) return;
    if (recording !== this.#recording) {
      this.#recording = recording;
      this.#state = '';
      this.root.replaceChildren();
      this.#sections = picturesOf(recording).map(picture => ({ picture, root: element('section', '', this.root, picture.name.toLowerCase()) }));
    }
    const { row } = this.player;
    const state = recording.lanes.map((_, lane) => `${recording.portraitOf(lane, row)}${recording.plightOf(lane, row)}`).join();
    if (state !== this.#state) {
      this.#state = state;
      const moment = { recording, row, nodes: nodesAt(recording, row), onNode: this.onNode };
      // The last first: the first takes the room that is left.
      for (const section of this.#sections.toReversed()) {
        section.root.replaceChildren();
        section.move = section.picture.draw(section.root, moment);
      }
    }
    for (const { move } of this.#sections) move?.(position);
  }
}

/** The nodes after a step. `all(kind)` are the fields of a node's shapes of that kind, and `one(kind)` those of the first. */
function nodesAt(recording, row) {
  return recording.lanes.map((name, lane) => {
    const facts = recording.factsOf(lane, row), shapes = recording.shapesOf(lane, row);
    const all = wanted => shapes.filter(([kind]) => kind === wanted).map(shape => shape.slice(1));
    const role = facts.find(([kind]) => kind === 'role')?.[1] ?? '';
    return { name, lane, facts, role, plight: recording.plightOf(lane, row), all, one: kind => all(kind)[0] };
  });
}
