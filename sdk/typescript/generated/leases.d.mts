import { type Nodes, type Word } from './requests.mjs';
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
export declare function throwIfLasting(error: unknown): void;
/**
 * Runs `work` while it renews a lease after each third of its time. A lost lease stays lost. The first renewal comes before the
 * work, because the lease's reply may have taken any time. That also confirms the claim of a task.
 */
export declare function keeping<T>(nodes: Nodes, renewal: Word[], token: number, ms: number, work: (lease: Lease) => Promise<T>): Promise<T>;
export declare function lock<T>(nodes: Nodes, key: string, work: (lease: Lease) => T | Promise<T>, ms: number, timeoutMs: number): Promise<T>;
