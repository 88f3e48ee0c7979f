// Uncertainty intervals: what each node knows of the time, its timestamps, and the true time, which no node knows.

import { element } from './dom.js';
import { figure, heading, legend, nodeColour } from './marks.js';

/** The room above the first node and left of the axis, and the least and the most for a node, in pixels. */
const TOP = 44, LEFT = 34, LINE_MIN = 96, LINE_MAX = 124;
/** The axis is this many intervals long. A run that is no longer than that has a fixed axis; otherwise the axis follows the time. */
const SPAN = 4.5;
/** How many timestamps of a node are drawn. */
const STAMPS_MAX = 2;

function draw(root, { recording, nodes }) {
  heading(root, 'Clocks', 'The true time is somewhere in each bar.');
  const frame = element('div', '', root, 'scrolls');
  legend(root, [['', '◇ a timestamp that waits'], ['', '◆ one that is done'], ['', 'times in ms']]);
  const [earliest, latest, origin] = recording.happened('interval')[0].fields;
  const width = frame.clientWidth, line = Math.max(LINE_MIN, Math.min(LINE_MAX, (frame.clientHeight - TOP - 4) / nodes.length));
  const image = figure('svg', frame, { width, height: TOP + line * nodes.length, role: 'img', 'aria-label': 'The intervals of all clocks' });
  const length = latest - earliest, lasts = recording.rows.at(-1).at / 1e6;
  let drawn = null;
  return position => {
    const now = origin + recording.timeAt(position) / 1e6;
    if (now === drawn) return;
    drawn = now;
    const [from, to] = lasts <= (SPAN - 2) * length ? [origin - length, origin + lasts + length] : [now - length * SPAN * 0.6, now + length * SPAN * 0.4];
    const bounds = nodes.flatMap(node => node.one('interval')?.slice(0, 2) ?? []);
    const axis = { from: Math.min(from, ...bounds), to: Math.max(to, ...bounds), width };
    axis.x = ms => LEFT + (ms - axis.from) / (axis.to - axis.from) * (width - LEFT - 22);
    image.replaceChildren();
    drawAxis(image, axis, TOP + line * nodes.length, now);
    nodes.forEach((node, at) => drawNode(figure('g', image, { class: node.plight, transform: `translate(0 ${TOP + at * line})` }), node, axis, now));
  };
}

function drawAxis(image, { from, to, x, width }, bottom, now) {
  const least = (to - from) / (width / 70), power = 10 ** Math.floor(Math.log10(least));
  const step = Math.max(1, [1, 2, 5, 10].find(factor => factor * power >= least) * power);
  for (let ms = Math.ceil(from / step) * step; ms <= to; ms += step) {
    figure('path', image, { class: 'rule', d: `M${x(ms)} ${TOP - 6}V${bottom}` });
    figure('text', image, { class: 'faint', x: x(ms), y: TOP - 14 }, ms);
  }
  figure('path', image, { class: 'now', d: `M${x(now)} 17v5M${x(now)} ${TOP - 6}V${bottom}` });
  write(image, `true time ${Math.floor(now)}`, [x(now), 9], width, 'strong');
}

/** Writes around a point, or as near to it as the edges allow. */
function write(parent, text, [x, y], width, kind) {
  const half = text.length * 3.8;
  figure('text', parent, { class: `halo ${kind}`, x: Math.max(half, Math.min(x, width - half)), y }, text);
}

function drawNode(group, node, { from, to, x, width }, now) {
  figure('text', group, { class: 'strong', x: 12, y: 32 }, node.name);
  if (!node.one('interval')) return;
  const [earliest, latest] = node.one('interval');
  // A clock is up to a tick old.
  const isWrong = !node.plight && (now < earliest || now >= latest + 1);
  group.style.setProperty('--colour', isWrong ? 'var(--bad)' : nodeColour(node.name));
  figure('rect', group, { class: 'interval', x: x(earliest), y: 21, width: x(latest) - x(earliest), height: 22, rx: 4 });
  const words = `${node.plight && `${node.plight}: `}${earliest} to ${latest}${isWrong ? ' misses the true time' : ''}`;
  write(group, words, [x((earliest + latest) / 2), 11], width, isWrong ? 'bad' : '');
  const stamps = node.all('stamp').sort((a, b) => a[2] - b[2] || b[1] - a[1]);
  stamps.slice(0, STAMPS_MAX).forEach(([name, ms, isFirm], place) => {
    const at = x(Math.max(from, Math.min(ms, to))), isPast = earliest > ms;
    if (name === 'commit' && !isFirm && !isPast) figure('path', group, { class: 'wait', d: `M${x(earliest)} 32H${at}` });
    if (ms >= from && ms <= to) figure('path', group, { class: isFirm ? 'stamp firm' : 'stamp', d: `M${at} 23l8 9l-8 9l-8 -9z` });
    const more = place === STAMPS_MAX - 1 && stamps.length > STAMPS_MAX ? ` (and ${stamps.length - STAMPS_MAX} more)` : '';
    const text = `${ms < from ? '◂ ' : ''}${name} at ${ms}${name === 'commit' ? outlook(isFirm, isPast, isWrong) : ''}${more}`;
    write(group, text, [at, 56 + 15 * place], width, name === 'commit' && isFirm && !isPast ? 'bad' : isFirm ? '' : 'strong');
  });
}

function outlook(isFirm, isPast, isWrong) {
  if (isPast && isWrong) return ': past, by its wrong clock';
  if (isFirm) return isPast ? ': certainly past' : ': told too early';
  return isPast ? ': past, but not done' : ': waits for the bar to pass';
}

export const clocks = { name: 'Clocks', shape: 'interval', draw };
