// The page on which two people type into one text over a bad link.
//
// It keeps the list of all edits and merges, in the words of `crates/lab/lab/src/typing.rs`. The server applies the list to two copies
// and answers both. A message is a place in the list: it stands for the state that its sender had there. Nothing is merged here.

import { $ } from './page/dom.js';
import { Editor } from './page/editor.js';
import { Link } from './page/link.js';
import { ask, isRecorded } from './page/source.js';

const RESEND_MS = 1000, EXAMPLE_KEY_MS = 120;
const EXAMPLE = ['Bring bread. ', 'Buy apples. '];
const NEEDS_SERVER = 'This page needs the lab’s server, which does the merging. This copy of the lab has only recorded runs. '
  + 'Get Quorate, start “quorate lab serve”, and open this page there.';

/** One text, from its first edit. Of each pair, the first is of n1. */
const blank = () => ({
  events: [],
  /** How many of the events the editors show the server's answer to. None before the first answer. */
  shown: null,
  /** Messages that have arrived, and are not among the events yet. */
  arrived: [],
  /** How many edits each replica has made, and how many of those the other has merged. */
  edits: [0, 0],
  merged: [0, 0],
});

let text = blank(), editsMax = 0, isAsking = false, hasFailed = false, exampleTimer = null;

const link = new Link($('wire'), arrive, showState);
const editors = [0, 1].map(side => new Editor($(`editor${side + 1}`), $(`kept${side + 1}`), (...edit) => edited(side, ...edit)));
const editsLeft = () => editsMax - text.edits[0] - text.edits[1];
const isBehind = side => text.merged[side] < text.edits[side];

function complain(words) {
  $('problem').textContent = words;
  $('problem').hidden = !words;
}

function edited(side, index, deleted, inserted) {
  const count = deleted + inserted.length;
  if (count > editsLeft()) {
    const number = it => it.toLocaleString('en');
    complain(`This edit was not made. The page takes ${number(editsMax)} typed or deleted letters in all; this edit has `
      + `${number(count)}, and ${number(editsLeft())} are left. “Start again” empties both copies.`);
    return false;
  }
  if (!hasFailed) complain('');
  text.events.push(...Array(deleted).fill(`${side + 1}d${index}`));
  text.events.push(...inserted.map((char, at) => `${side + 1}i${index + at}.${char.codePointAt(0)}`));
  text.edits[side] += count;
  send(side);
  catchUp();
  return true;
}

function send(side) {
  link.send(side + 1, { side, sentAfter: text.events.length, edits: text.edits[side] });
}

function arrive(message) {
  text.arrived.push(message);
  catchUp();
}

/** The newest message of each side that has news. A state has all that earlier ones had, so the others would change nothing. */
function toMerge() {
  text.arrived = text.arrived.filter(({ side, edits }) => edits > text.merged[side]).sort((a, b) => b.edits - a.edits);
  const senders = [0, 1].filter(side => !editors[1 - side].isComposing);
  return senders.flatMap(side => text.arrived.find(message => message.side === side) ?? []);
}

/** Asks the server until the editors show all edits and all messages that have arrived. */
async function catchUp() {
  if (isAsking) return;
  isAsking = true;
  try {
    while (text.shown !== text.events.length || toMerge().length > 0) await askOnce();
  } catch (error) {
    hasFailed = true;
    complain(error.message);
  }
  isAsking = false;
  showState();
}

async function askOnce() {
  const asked = text, count = text.events.length;
  // Edits first and alone: an editor needs the names of its own letters to keep its cursor in a merge.
  const messages = text.shown === count ? toMerge() : [];
  const merges = messages.map(({ side, sentAfter }) => `${2 - side}m${sentAfter}`);
  const answer = await ask('typing', { events: [...text.events, ...merges].join('_') });
  if (hasFailed) complain('');
  hasFailed = false;
  // The index of an edit that was made meanwhile counts the letters before these merges. So they come after it, in a later question.
  if (text !== asked || text.events.length !== count || messages.some(({ side }) => editors[1 - side].isComposing)) return;
  text.shown = text.events.push(...merges);
  for (const { side, edits } of messages) text.merged[side] = edits;
  editsMax = answer.edits_max;
  editors.forEach((editor, side) => { editor.show(answer.copies[side]); editor.area.disabled = false; });
}

function showState() {
  const lacks = [1, 0].filter(isBehind).map(side => `n${2 - side} lacks edits of n${side + 1}.`);
  const state = `${link.isCut ? 'The link is cut. ' : ''}${lacks.join(' ') || 'Both copies have all edits.'}`;
  // A screen reader says it again whenever it is written.
  if ($('state').textContent !== state) $('state').textContent = state;
  $('state').className = lacks.length > 0 ? 'behind' : '';
  $('cut').textContent = link.isCut ? 'Heal the link' : 'Cut the link';
  $('counts').textContent = `Messages: ${link.sent} sent, ${link.lost} lost. `
    + `Letters typed or deleted: ${editsMax - editsLeft()} of at most ${editsMax.toLocaleString('en')}.`;
}

function readSliders() {
  link.delayMs = $('delay').valueAsNumber;
  link.loss = $('loss').valueAsNumber;
  $('delay-is').textContent = `${(link.delayMs / 1000).toFixed(1)} s`;
  $('loss-is').textContent = `${link.loss} %`;
}

/** One reader has one keyboard, so the page can type for both. */
function typeExample(at = 0) {
  clearTimeout(exampleTimer);
  const keys = EXAMPLE.map(words => words.charAt(at));
  if (editsMax === 0 || keys.join('') === '') return;
  editors.forEach((editor, side) => editor.type(keys[side]));
  exampleTimer = setTimeout(() => typeExample(at + 1), EXAMPLE_KEY_MS);
}

function startAgain() {
  clearTimeout(exampleTimer);
  text = blank();
  link.clear();
  complain('');
  editors.forEach(editor => editor.show([]));
  catchUp();
}

function start() {
  $('link').addEventListener('input', readSliders);
  $('cut').addEventListener('click', () => link.setCut(!link.isCut));
  $('example').addEventListener('click', () => typeExample());
  $('again').addEventListener('click', startAgain);
  setInterval(() => { [0, 1].filter(isBehind).forEach(send); catchUp(); }, RESEND_MS);
  readSliders();
  catchUp();
}

if (isRecorded) complain(NEEDS_SERVER); else start();
