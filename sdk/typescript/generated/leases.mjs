// Leases on tasks and locks.
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { Refused, pause, withinPatience } from './requests.mjs';
/** Throws a refusal that would meet each further lease too, such as NOPERM. */
export function throwIfLasting(error) {
    if (error instanceof Refused && error.code !== 'STALETOKEN' && error.code !== 'NOTASK')
        throw error;
}
/**
 * Runs `work` while it renews a lease after each third of its time. A lost lease stays lost. The first renewal comes before the
 * work, because the lease's reply may have taken any time. That also confirms the claim of a task.
 */
export async function keeping(nodes, renewal, token, ms, work) {
    const [lost, over] = [new AbortController(), new AbortController()];
    const lose = () => over.signal.aborted || lost.abort(new Error('the lease was lost, or the work was cancelled'));
    let ends = performance.now() + ms;
    let expiry;
    const lease = {
        token,
        signal: lost.signal,
        get isLost() {
            return lost.signal.aborted || performance.now() >= ends;
        },
    };
    async function renew() {
        const askedAt = performance.now();
        const isRenewed = await nodes.ask([...renewal, token, ms], { until: ends }).catch(throwIfLasting);
        clearTimeout(expiry);
        if (!isRenewed || lease.isLost)
            return void lose();
        ends = askedAt + ms;
        expiry = setTimeout(lose, ends - performance.now()).unref();
    }
    async function keep() {
        while (!lost.signal.aborted) {
            await sleep(Math.max(1, ends - (2 / 3) * ms - performance.now()), null, { signal: over.signal });
            await renew();
        }
    }
    await renew();
    keep().catch(lose);
    try {
        return await work(lease);
    }
    finally {
        clearTimeout(expiry);
        over.abort();
    }
}
export async function lock(nodes, key, work, ms, timeoutMs) {
    const [owner, until] = [randomUUID(), performance.now() + timeoutMs];
    for (;;) {
        const token = await nodes.ask(['LOCK.ACQUIRE', key, owner, ms], { until: withinPatience(until) });
        if (token !== null) {
            try {
                const ran = await keeping(nodes, ['LOCK.EXTEND', key], token, ms, async (lease) => (lease.isLost ? null : { result: await work(lease) }));
                if (ran)
                    return ran.result;
            }
            finally {
                // A lock that cannot be released ends with its lease.
                await nodes.ask(['LOCK.RELEASE', key, token], { until: performance.now() + ms }).catch(() => 0);
            }
        }
        if (performance.now() >= until)
            throw new DOMException(`the lock ${key} was not free within ${timeoutMs} ms`, 'TimeoutError');
        await pause();
    }
}
