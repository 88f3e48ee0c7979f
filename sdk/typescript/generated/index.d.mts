import { Aggregate, type Event } from './events.mjs';
import { type Lease } from './leases.mjs';
import { type Client } from './requests.mjs';
import { Queue } from './tasks.mjs';
export type { Aggregate, Event } from './events.mjs';
export type { Lease } from './leases.mjs';
export { QuorateError, Refused, Unavailable } from './requests.mjs';
export { Final, Release, Retry, TaskFailed } from './tasks.mjs';
export type { Handler, Job, Queue, Saga, Signal, Sleep, Step, TaskOptions, WorkOptions } from './tasks.mjs';
/** A cluster. It takes ioredis' clients of some first Redis ports, and opens connections of its own with their settings. */
export declare class Quorate {
    #private;
    constructor(client: Client, ...moreClients: Client[]);
    /** Closes its own connections, and not the clients that it was given. */
    close(): void;
    queue(key: string): Queue;
    aggregate<T>(log: string, stream: string, initial: () => T, apply: (state: T, event: Event) => T): Aggregate<T>;
    /** Waits for a lock, and holds it during `work`. Give its token to the resource that it protects. */
    lock<T>(key: string, work: (lease: Lease) => T | Promise<T>, { leaseMs, timeoutMs }?: {
        leaseMs?: number | undefined;
        timeoutMs?: number | undefined;
    }): Promise<T>;
}
