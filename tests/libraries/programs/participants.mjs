// Stands for other services. An effect is a file with the name of its idempotency key, so a repeat adds none.
import { writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { Final } from 'quorate';

export async function participant(job) {
  const effect = [job.step, job.isUndo ? 'undo' : 'do', job.results.approval ?? '-'].join(' ');
  await writeFile(`${tmpdir()}/effects/${job.key}`, `${job.id} ${effect}`);
  await sleep(20);
  if (effect === 'charge do nobody') throw new Final('no money');
  return 'ok';
}
