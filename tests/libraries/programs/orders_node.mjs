import { Redis } from 'ioredis';
import { Quorate } from 'quorate';
import { participant } from './participants.mjs';

const db = new Quorate(...process.argv.slice(3).map(url => new Redis(url, { lazyConnect: true })));
const orders = db.queue('orders');
const checkout = [
  { name: 'reserve', do: participant, undo: participant, tries: 100 },
  { signal: 'approval', timeoutMs: 10_000 },
  { name: 'charge', do: participant, undo: participant, tries: 100 },
];
for (const order of process.argv[2].split(' ')) await orders.add(order, '2 teapots', { steps: checkout });
await orders.work(checkout, { concurrency: 4, leaseMs: 6000 });
db.close();
