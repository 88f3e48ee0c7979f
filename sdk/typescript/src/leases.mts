// Leases on tasks and locks.
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Nodes, type Word, Refused, pause, withinPatience } from './requests.mjs';

/** The right to a task or a lock. The library renews it until the work ends. */
export interface Lease {
  /** The fencing token. Each later holder has a higher one. */
  readonly token: number;
  /** It aborts when the work must stop: it was cancelled, or the lease could not be renewed in time. */
  readonly signal: AbortSignal;
  /** The same as a flag. It also reads the clock, so it is right just after a pause. */
  readonly isLost: boolean;
}

/** Throws a refusal that would meet each further lease too, such as NOPERM. */
export function throwIfLasting(error: unknown): void {
  if (error instanceof Refused && error.code !== 'STALETOKEN' && error.code !== 'NOTASK') throw error;
}

/**
 * Runs `work` while it renews a lease after each third of its time. A lost lease stays lost. The first renewal comes before the
 * work, because the lease's reply may have taken any time. That also confirms the claim of a task.
 */
export async function keeping<T>(nodes: Nodes, renewal: Word[], token: number, ms: number, work: (lease: Lease) => Promise<T>): Promise<T> {
  const [lost, over] = [new AbortController(), new AbortController()];
  const lose = () => over.signal.aborted || lost.abort(new Error('the lease was lost, or the work was cancelled'));
  let ends = performance.now() + ms;
  let expiry: NodeJS.Timeout | undefined;
  const lease = {
    token,
    signal: lost.signal,
    get isLost() {
      return lost.signal.aborted || performance.now() >= ends;
    },
  };

  async function renew(): Promise<void> {
    const askedAt = performance.now();
    const isRenewed = await nodes.ask([...renewal, token, ms], { until: ends }).catch(throwIfLasting);
    clearTimeout(expiry);
    if (!isRenewed || lease.isLost) return void lose();
    ends = askedAt + ms;
    expiry = setTimeout(lose, ends - performance.now()).unref();
  }

  async function keep(): Promise<void> {
    while (!lost.signal.aborted) {
      await sleep(Math.max(1, ends - (2 / 3) * ms - performance.now()), null, { signal: over.signal });
      await renew();
    }
  }

  await renew();
  keep().catch(lose);
  try {
    return await work(lease);
  } finally {
    clearTimeout(expiry);
    over.abort();
  }
}

export async function lock<T>(nodes: Nodes, key: string, work: (lease: Lease) => T | Promise<T>, ms: number, timeoutMs: number): Promise<T> {
  const [owner, until] = [randomUUID(), performance.now() + timeoutMs];
  for (;;) {
    const token = await nodes.ask<number | null>(['LOCK.ACQUIRE', key, owner, ms], { until: withinPatience(until) });
    if (token !== null) {
      try {
        const ran = await keeping(nodes, ['LOCK.EXTEND', key], token, ms, async lease => (lease.isLost ? null : { result: await work(lease) }));
        if (ran) return ran.result;
      } finally {
        // A lock that cannot be released ends with its lease.
        await nodes.ask(['LOCK.RELEASE', key, token], { until: performance.now() + ms }).catch(() => 0);
      }
    }
    if (performance.now() >= until) throw new DOMException(`the lock ${key} was not free within ${timeoutMs} ms`, 'TimeoutError');
    await pause();
  }
}
