// What there is to read about a protocol: its header, the book, what its tests found, and its curves.

import { $, button, element, writeMarked } from './dom.js';
import { ask, isRecorded } from './source.js';

/** Shows what the source says of the protocol. */
export function showHeader(row) {
  $('header').replaceChildren();
  const write = (name, text) => { element('dt', name, $('header')); writeMarked(text, element('dd', '', $('header'))); };
  for (const part of row.header_order) write(part, row.header[part]);
  write('Code', row.path + (row.is_in_production ? ' (the database runs this source)' : ''));
  $('findings').textContent = row.status.join('\n');
  showCurves(row);
}

/** Shows what the book says of a row, folded. */
export async function showBook(row, isStillShown) {
  $('book').open = false;
  $('book').hidden = true;
  const said = await ask('book', { row: row.name });
  if (!isStillShown() || !said.text) return;
  $('book').hidden = false;
  $('book').querySelector('summary').textContent = `In the book: ${said.chapter}`;
  const text = $('book').querySelector('div');
  // The text is the program's own, and nothing that users or protocols have said.
  text.innerHTML = said.text;
  element('a', 'The whole chapter', element('p', '', text)).href = said.address;
}

function showCurves(row) {
  $('curves').replaceChildren();
  for (const curve of isRecorded ? [] : row.curves) {
    const figure = element('figure', '', $('curves'));
    const plot = button(`Plot: ${curve.what}`, figure, () => {
      const image = new Image();
      plot.disabled = true;
      plot.textContent = `Running many seeds for each point: ${curve.what}`;
      image.alt = curve.what;
      image.addEventListener('load', () => { plot.replaceWith(image); element('figcaption', curve.what, figure); });
      image.addEventListener('error', () => { plot.disabled = false; plot.textContent = `The plot did not come; try again: ${curve.what}`; });
      image.src = `curve?${new URLSearchParams({ row: row.name, curve: curve.name })}`;
    });
  }
}
