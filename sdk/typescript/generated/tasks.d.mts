import { type Lease } from './leases.mjs';
import { type Nodes, type Word, QuorateError } from './requests.mjs';
/** One try of a task, or of a saga's step or undo. */
export interface Job extends Lease {
    readonly queue: string;
    readonly id: string;
    readonly payload: string;
    readonly step: string;
    readonly isUndo: boolean;
    /** The results of the saga's steps that are done, by their names. */
    readonly results: Record<string, string>;
    readonly attempt: number;
    readonly dueMs: number;
    /** An idempotency key. It is the same in each try, and differs between steps, their undos and periods. */
    readonly key: string;
}
export type Handler = (job: Job) => string | void | Promise<string | void>;
/** A step of a saga. Its undo also runs if the step has failed, so it must accept that the step never happened. */
export interface Step {
    name: string;
    /** A producer may leave it out. */
    do?: Handler;
    undo?: Handler;
    tries?: number;
    /** Only the workers of this step queue get the step and its undo. */
    queue?: string;
}
/** A step that waits for so long, or until a time that is counted from 1970. */
export type Sleep = {
    name: string;
    sleepMs: number;
} | {
    name: string;
    untilMs: number;
};
/** A step that waits for the signal with its name, whose data is its result. Without it the saga is undone, or goes on. */
export interface Signal {
    signal: string;
    timeoutMs: number;
    optional?: boolean;
}
export type Saga = readonly (Step | Sleep | Signal)[];
/** The options of `TASK.ADD`. */
export interface TaskOptions {
    steps?: readonly (Step | Sleep | Signal | string)[];
    delayMs?: number;
    atMs?: number;
    everyMs?: number;
    cron?: string;
    timeZone?: string;
    tries?: number;
    backoffMs?: number;
    jitter?: number;
    keepMs?: number;
    priority?: number;
    replace?: boolean;
}
export interface WorkOptions {
    concurrency?: number;
    leaseMs?: number;
    /** Without it, the first SIGINT or SIGTERM stops the worker. */
    stop?: AbortSignal;
    stepQueue?: string;
}
/** A handler throws this to fail without a further try. */
export declare class Final extends Error {
}
/** A handler throws this to fail, and to have the next try after so long. */
export declare class Retry extends Error {
    readonly afterMs: number;
    constructor(reason: string, afterMs: number);
}
/** A handler throws this to give its job back without using a try. It is due again after so long. */
export declare class Release extends Error {
    readonly afterMs: number;
    constructor(afterMs?: number);
}
/** A task has ended without a result. `state` is `dead`, `undone`, `stuck` or `cancelled`. */
export declare class TaskFailed extends QuorateError {
    readonly state: string;
    readonly reason: string | null;
    constructor(state: string, reason: string | null);
}
export declare class Queue {
    #private;
    private readonly nodes;
    readonly key: string;
    constructor(nodes: Nodes, key: string);
    /** Adds a task. Returns false if its id is known, perhaps from an earlier attempt of this call. */
    add(id: string, payload?: string, options?: TaskOptions): Promise<boolean>;
    /** Adds a task when a transaction of ioredis is executed. */
    addTo(transaction: {
        call(name: string, ...words: Word[]): unknown;
    }, id: string, payload?: string, options?: TaskOptions): void;
    /** Waits for a task's result, or throws `TaskFailed`. */
    result(id: string, { timeoutMs }?: {
        timeoutMs?: number | undefined;
    }): Promise<string>;
    /** Gives a saga a signal. Returns false if it has come before, and throws `Refused` with the code `TOOLATE` if it is late. */
    signal(id: string, name: string, data?: string): Promise<boolean>;
    /** Runs jobs until it is stopped, and waits for those that have begun. */
    work(handler: Handler | Saga, { concurrency, leaseMs, stop, stepQueue }?: WorkOptions): Promise<void>;
}
