// The same application for Node.js: node with_node.mjs ROLE LEASE_SECONDS URL...
import { setTimeout as sleep } from 'node:timers/promises';
import { Redis } from 'ioredis';
import { Final, Quorate, Release, Retry } from 'quorate';

const [role, seconds, ...urls] = process.argv.slice(2);
const clients = urls.map(url => new Redis(url, { lazyConnect: true }));
const [redis, db, leaseMs] = [clients[0], new Quorate(...clients), 1000 * seconds];
const say = (...words) => console.log(words.join(' '));

async function handle(job) {
  say('began', job.id, job.attempt);
  if (['hold', 'idle'].includes(job.payload)) {
    while (!job.signal.aborted && (job.payload === 'idle' || !(await redis.exists(`${job.queue}:go`)))) await sleep(50);
    say(job.isLost ? 'lost' : 'held', job.id);
  }
  if (job.payload === 'final') throw new Final('never');
  if (job.payload === 'flaky' && job.attempt === 1) throw new Error('not yet');
  if (job.payload === 'retry') throw new Retry('busy', 3_600_000);
  if (job.payload === 'release') throw new Release(3_600_000);
  if (job.payload === 'no delay') throw new Retry('busy', NaN);
  return { long: 'x'.repeat(2 << 20), number: 7 }[job.payload] ?? job.payload;
}

async function effect(job) {
  say('effect', job.id, job.step, job.isUndo ? 'undo' : 'do', job.key, job.results.reserve ?? '-');
  job.signal.addEventListener('abort', () => job.isLost || process.exit(1));
  await sleep(20);
  if (job.step === 'charge' && job.payload === 'poor' && !job.isUndo) throw new Final('no money');
  return job.isUndo ? { not: 'text' } : `${job.step}d`;
}

const saga = [{ name: 'reserve', do: effect, undo: effect }, { name: 'pack', do: effect }, { name: 'charge', do: effect, undo: effect }];
if (role === 'jobs') {
  await db.queue('node').work(handle, { concurrency: 2, leaseMs });
} else if (role === 'sagas') {
  await db.queue('orders').work(saga, { concurrency: 2, leaseMs });
} else if (role === 'order') {
  const [orders, transaction, options] = [db.queue('orders'), redis.multi(), { steps: saga, tries: 1000, backoffMs: 1 }];
  transaction.set('placed:node', 'yes');
  orders.addTo(transaction, 'node-rich', 'rich', options);
  await transaction.exec();
  say(await orders.add('node-poor', 'poor', options), await orders.add('node-poor', 'poor', options));
  say(await orders.result('node-rich'));
  await orders.result('node-poor').catch(error => say(error.state, error.reason));
} else if (role === 'flow') {
  const waits = [{ name: 'nap', sleepMs: 10 }, { name: 'past', untilMs: 1000 }, { signal: 'skipped', timeoutMs: 10, optional: true }];
  const [flows, steps] = [db.queue('flows'), [...waits, { signal: 'go', timeoutMs: 3_600_000 }, { name: 'pay', do: effect, queue: 'node' }]];
  await flows.add('node', '', { steps, jitter: 50 });
  await flows.signal('node', 'go', 'data');
  await flows.work(steps, { stepQueue: 'node' });
} else if (role === 'share') {
  const account = db.aggregate('bank', 'ann', () => 0, (balance, event) => balance + Number(event.data));
  for (let round = 0; round < 10; round++) {
    await account.update(async balance => [{ type: `from ${balance}`, data: '1' }], null);
    await account.update(balance => [{ type: `from ${balance}`, data: '1', metadata: 'why' }], 'only once');
    await db.lock('counting', async lock => redis.set('tokens', `${(await redis.get('tokens')) ?? ''} ${lock.token}`), { leaseMs });
  }
}
db.close();
redis.disconnect();
