// The few steps that all parts of the page take to write into it. What users and protocols say is always written as text.

export const $ = id => document.getElementById(id);

/** Makes an element with that text, as the last one in `parent`. */
export function element(name, text, parent, kind) {
  const made = document.createElement(name);
  if (text !== '' && text !== null && text !== undefined) made.textContent = text;
  if (kind) made.className = kind;
  if (parent) parent.append(made);
  return made;
}

/** Makes a button that does something. */
export function button(text, parent, act, kind) {
  const made = element('button', text, parent, kind);
  made.type = 'button';
  made.addEventListener('click', act);
  return made;
}

/** The text as the first words of a sentence. */
export const sentence = text => text.slice(0, 1).toUpperCase() + text.slice(1);

/** A name such as `a_first_election` in words. */
export const spoken = name => name.replaceAll('_', ' ');

/** Writes text in which `code` is marked by backticks and links by brackets, as the headers of the sources have it. */
export function writeMarked(text, parent) {
  const plain = text.replace(/\[([^\]]+)\](\([^)]*\))?/g, '$1');
  plain.split('`').forEach((part, at) => element(at % 2 ? 'code' : 'span', part, parent));
}
