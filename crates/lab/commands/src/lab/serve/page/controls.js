// The buttons and the slider that move the moment, and the keys that do the same.

import { $ } from './dom.js';
import { clock } from './narration.js';

const SPEEDS = [0.25, 0.5, 1, 2, 4, 8];

/** Keys that belong to what has the focus. */
const isTaken = event => event.target.closest('input, select, textarea, [role=menu], summary') || event.ctrlKey || event.altKey || event.metaKey;

export function control(player) {
  $('play').addEventListener('click', () => player.toggle());
  $('back').addEventListener('click', () => player.step(-1));
  $('forth').addEventListener('click', () => player.step(1));
  $('speed').addEventListener('change', () => { player.speed = Number($('speed').value); });
  $('position').addEventListener('input', () => player.seek(Number($('position').value)));
  document.addEventListener('keydown', event => {
    if (isTaken(event) || !player.recording) return;
    const faster = by => {
      player.speed = SPEEDS[Math.max(0, Math.min(SPEEDS.indexOf(player.speed) + by, SPEEDS.length - 1))];
      $('speed').value = String(player.speed);
    };
    const act = {
      ArrowRight: () => player.step(1), ArrowLeft: () => player.step(-1),
      Home: () => player.showRow(0), End: () => player.showRow(player.recording.rows.length - 1),
      '+': () => faster(1), '-': () => faster(-1),
    }[event.key] ?? (event.key === ' ' && !event.target.closest('button, a') ? () => player.toggle() : null);
    if (act) { event.preventDefault(); act(); }
  });
  let ticked = null;
  player.listen(({ recording, position, isPlaying }) => {
    $('play').textContent = isPlaying ? 'Pause' : 'Play';
    if (!recording) return;
    const slider = $('position');
    if (ticked !== recording) {
      ticked = recording;
      slider.max = recording.length;
      markMoments(recording);
    }
    slider.value = position;
    const time = clock(recording, recording.timeAt(position));
    slider.setAttribute('aria-valuetext', time);
    $('now').textContent = time;
  });
}

/** Marks on the slider where a tour has something to say, and where a claim broke. */
function markMoments(recording) {
  $('moments').replaceChildren();
  const mark = (row, kind) => {
    const tick = document.createElement('i');
    tick.className = kind;
    tick.style.left = `${(100 * recording.seenAt(row)) / recording.length}%`;
    $('moments').append(tick);
  };
  recording.captions.forEach(({ row }) => mark(row, 'caption'));
  if (recording.failed) mark(recording.failed.row, 'failed');
}
