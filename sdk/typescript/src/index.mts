// Workers, sagas, aggregates and locks for Quorate. docs/services/libraries.md is the manual.
import { Aggregate, type Event } from './events.mjs';
import { type Lease, lock } from './leases.mjs';
import { type Client, Nodes } from './requests.mjs';
import { Queue } from './tasks.mjs';

export type { Aggregate, Event } from './events.mjs';
export type { Lease } from './leases.mjs';
export { QuorateError, Refused, Unavailable } from './requests.mjs';
export { Final, Release, Retry, TaskFailed } from './tasks.mjs';
export type { Handler, Job, Queue, Saga, Signal, Sleep, Step, TaskOptions, WorkOptions } from './tasks.mjs';

/** A cluster. It takes ioredis' clients of some first Redis ports, and opens connections of its own with their settings. */
export class Quorate {
  readonly #nodes: Nodes;

  constructor(client: Client, ...moreClients: Client[]) {
    this.#nodes = new Nodes([client, ...moreClients]);
  }

  /** Closes its own connections, and not the clients that it was given. */
  close(): void {
    this.#nodes.close();
  }

  queue(key: string): Queue {
    return new Queue(this.#nodes, key);
  }

  aggregate<T>(log: string, stream: string, initial: () => T, apply: (state: T, event: Event) => T): Aggregate<T> {
    return new Aggregate(this.#nodes, [log, stream], initial, apply);
  }

  /** Waits for a lock, and holds it during `work`. Give its token to the resource that it protects. */
  lock<T>(key: string, work: (lease: Lease) => T | Promise<T>, { leaseMs = 30_000, timeoutMs = Infinity } = {}): Promise<T> {
    return lock(this.#nodes, key, work, leaseMs, timeoutMs);
  }
}
