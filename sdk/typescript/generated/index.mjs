// Workers, sagas, aggregates and locks for Quorate. docs/services/libraries.md is the manual.
import { Aggregate } from './events.mjs';
import { lock } from './leases.mjs';
import { Nodes } from './requests.mjs';
import { Queue } from './tasks.mjs';
export { QuorateError, Refused, Unavailable } from './requests.mjs';
export { Final, Release, Retry, TaskFailed } from './tasks.mjs';
/** A cluster. It takes ioredis' clients of some first Redis ports, and opens connections of its own with their settings. */
export class Quorate {
    #nodes;
    constructor(client, ...moreClients) {
        this.#nodes = new Nodes([client, ...moreClients]);
    }
    /** Closes its own connections, and not the clients that it was given. */
    close() {
        this.#nodes.close();
    }
    queue(key) {
        return new Queue(this.#nodes, key);
    }
    aggregate(log, stream, initial, apply) {
        return new Aggregate(this.#nodes, [log, stream], initial, apply);
    }
    /** Waits for a lock, and holds it during `work`. Give its token to the resource that it protects. */
    lock(key, work, { leaseMs = 30_000, timeoutMs = Infinity } = {}) {
        return lock(this.#nodes, key, work, leaseMs, timeoutMs);
    }
}
