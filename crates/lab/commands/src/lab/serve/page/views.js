// Which of the picture, the cluster and the diagram are in view. The style sheets lay each view out for the width of the window.

import { $ } from './dom.js';
import { picturesOf } from './picture.js';
import { CROWD } from './recording.js';

const VIEWS = ['picture', 'stage', 'diagram'];
/** Up to so many nodes fit on a phone together with their logs. */
const STACKED_MAX = 3;

/** Lets the reader choose a view. The picture comes first, in runs that have one. */
export function offerViews(player, diagram) {
  let chosen = 'picture', shown = null;
  const show = () => {
    const [picture] = shown ? picturesOf(shown) : [], count = shown?.lanes.length;
    const view = chosen === 'picture' && !picture ? 'stage' : chosen;
    $('show').dataset.view = view;
    // A ring has all nodes of a crowd, and their messages.
    $('show').classList.toggle('alone', picture?.name === 'Ring' && count > CROWD && shown.shapeKinds.has('successors'));
    $('show').classList.toggle('stacked', picture?.name === 'Logs' && count <= STACKED_MAX);
    $('view-picture').hidden = !picture;
    $('view-picture').textContent = picture?.name ?? '';
    for (const other of VIEWS) $(`view-${other}`).setAttribute('aria-pressed', String(other === view));
  };
  player.listen(({ recording }) => { if (recording !== shown) { shown = recording; show(); } });
  for (const view of VIEWS) $(`view-${view}`).addEventListener('click', () => { chosen = view; show(); diagram.draw(); });
  addEventListener('resize', () => diagram.draw());
}
