// Where answers come from: the lab's server, or the files of an exported site, which has the recorded runs of all scenarios.

import { read, words } from './setup.js';

/** Whether this is an exported site. */
export const isRecorded = document.documentElement.dataset.site === 'recorded';

const HOW_TO_RUN = 'This copy of the lab has recorded runs. To change one, get Quorate and start “quorate lab serve”.';

async function get(address) {
  const answer = await fetch(address).catch(() => {
    throw new Error(isRecorded ? `${address} did not come.` : 'The lab does not answer. Is “quorate lab serve” still running?');
  });
  const said = await answer.json().catch(() => ({ error: HOW_TO_RUN }));
  if (!answer.ok) throw new Error(said.error ?? HOW_TO_RUN);
  return said;
}

/** Asks one question. An error says what to do. */
export function ask(path, parameters = {}) {
  if (!isRecorded) return get(`${path}?${new URLSearchParams(parameters)}`);
  if (path === 'catalogue') return get('catalogue.json');
  if (path === 'book') return get(`book/about/${parameters.row}.json`);
  return Promise.reject(new Error(HOW_TO_RUN));
}

/** The run of a setup, step by step. */
export function recording(row, setup) {
  if (!isRecorded) return ask('recording', { row, setup: words(setup) });
  return setup.has('scenario') ? get(`runs/${row}/${setup.get('scenario')}.json`) : Promise.reject(new Error(HOW_TO_RUN));
}

/** The address of the space-time diagram of the same run. */
export function diagram(row, setup) {
  if (isRecorded) return `runs/${row}/${setup.get('scenario')}.html`;
  return `diagram?${new URLSearchParams({ row, setup: words(setup) })}`;
}

/** A setup with all words spelt out, those of its scenario too, so that each can be changed. */
export function spelt(row, setup) {
  const scenario = row.scenarios.find(one => one.name === setup.get('scenario'));
  const whole = read(scenario ? scenario.setup : row.setup);
  setup.forEach((value, name) => { if (name !== 'scenario') whole.set(name, value); });
  return whole;
}
