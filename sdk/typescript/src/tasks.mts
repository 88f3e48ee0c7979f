// Tasks and sagas, for producers and workers.
import { createHash } from 'node:crypto';
import { inspect } from 'node:util';
import { type Lease, keeping, throwIfLasting } from './leases.mjs';
import { type Nodes, type Word, PATIENCE_MS, QuorateError, Refused, Unavailable, checked, fields, pause, withinPatience } from './requests.mjs';

/** A worker notices within this time that it is to stop. */
const CLAIM_WAIT_MS = 1000;
/** An id that is kept for less may be forgotten between two attempts to add its task. */
const KEEP_OF_REPEATS_MIN_MS = 600_000;
const DELAY_MAX_MS = 1e14;
/** The cluster keeps no more of a reason, and refuses a very long one. */
const REASON_LENGTH_MAX = 4096;
const SIGNALS = ['SIGINT', 'SIGTERM'] as const;
const WORDS: Record<string, string> = {
  delayMs: 'IN', atMs: 'AT', everyMs: 'EVERY', cron: 'CRON', timeZone: 'TZ',
  tries: 'TRIES', backoffMs: 'BACKOFF', keepMs: 'KEEP', priority: 'PRIORITY', jitter: 'JITTER',
};
const WORDS_OF_STEPS: Record<string, string> = { tries: 'TRIES', queue: 'QUEUE', sleepMs: 'WAIT', timeoutMs: 'WAIT', untilMs: 'UNTIL' };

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
export type Sleep = { name: string; sleepMs: number } | { name: string; untilMs: number };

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
export class Final extends Error {}

/** A handler throws this to fail, and to have the next try after so long. */
export class Retry extends Error {
  readonly afterMs: number;

  constructor(reason: string, afterMs: number) {
    super(reason);
    this.afterMs = delay(afterMs);
  }
}

/** A handler throws this to give its job back without using a try. It is due again after so long. */
export class Release extends Error {
  readonly afterMs: number;

  constructor(afterMs = 0) {
    super();
    this.afterMs = delay(afterMs);
  }
}

/** A task has ended without a result. `state` is `dead`, `undone`, `stuck` or `cancelled`. */
export class TaskFailed extends QuorateError {
  constructor(readonly state: string, readonly reason: string | null) {
    super(`the task is ${state}${reason ? `: ${reason}` : ''}`);
  }
}

interface Claim { id: string; step: string | null; action: string; payload: string; results: unknown; token: number; try: number; due: number }
interface Info { state: string; result: string; reason: string | null; 'undo-reason': string | null }

export class Queue {
  constructor(private readonly nodes: Nodes, readonly key: string) {}

  /** Adds a task. Returns false if its id is known, perhaps from an earlier attempt of this call. */
  async add(id: string, payload = '', options: TaskOptions = {}): Promise<boolean> {
    const isRepeatable = !options.replace && (options.keepMs ?? Infinity) >= KEEP_OF_REPEATS_MIN_MS;
    return Boolean(await this.nodes.ask(['TASK.ADD', ...this.#addition(id, payload, options)], { isRepeatable }));
  }

  /** Adds a task when a transaction of ioredis is executed. */
  addTo(transaction: { call(name: string, ...words: Word[]): unknown }, id: string, payload = '', options: TaskOptions = {}): void {
    transaction.call('TASK.ADD', ...this.#addition(id, payload, options));
  }

  /** Waits for a task's result, or throws `TaskFailed`. */
  async result(id: string, { timeoutMs = Infinity } = {}): Promise<string> {
    const until = performance.now() + timeoutMs;
    for (;;) {
      const task = fields<Info | null>(await this.nodes.ask(['TASK.INFO', this.key, id], { until: withinPatience(until) }));
      if (!task) throw new RangeError(`the queue ${this.key} has no task ${id}`);
      if (task.state === 'done') return task.result;
      if (task.state !== 'waiting' && task.state !== 'running') {
        throw new TaskFailed(task.state, task.state === 'undone' ? task['undo-reason'] : task.reason);
      }
      if (performance.now() >= until) throw new DOMException(`the task ${id} is still ${task.state}`, 'TimeoutError');
      await pause();
    }
  }

  /** Gives a saga a signal. Returns false if it has come before, and throws `Refused` with the code `TOOLATE` if it is late. */
  async signal(id: string, name: string, data = ''): Promise<boolean> {
    return Boolean(await this.nodes.ask(['TASK.SIGNAL', this.key, id, name, checked(data)]));
  }

  /** Runs jobs until it is stopped, and waits for those that have begun. */
  async work(handler: Handler | Saga, { concurrency = 1, leaseMs = 30_000, stop, stepQueue }: WorkOptions = {}): Promise<void> {
    if (!(concurrency >= 1)) throw new RangeError('the concurrency must be at least 1');
    let isEnding = false;
    // A second signal finds no listener, and ends the process.
    const end = () => {
      isEnding = true;
      SIGNALS.forEach(name => process.off(name, end));
    };
    if (!stop) SIGNALS.forEach(name => process.on(name, end));
    const isStopped = () => isEnding || !!stop?.aborted;
    const loop = async () => {
      while (!isStopped()) await this.#runNext(handler, leaseMs, stepQueue === undefined ? [] : ['QUEUE', stepQueue], isStopped);
    };
    const loops = Array.from({ length: concurrency }, () => loop().finally(end));
    await Promise.allSettled(loops);
    await Promise.all(loops);
  }

  #addition(id: string, payload: string, { steps = [], replace, ...others }: TaskOptions): Word[] {
    return [this.key, id, checked(payload), ...wordsOf('task', others, WORDS), ...(replace ? ['REPLACE'] : []), ...steps.flatMap(wordsOfStep)];
  }

  /** Waits a moment for a job, and runs it. A claim whose reply is lost costs no try, because only its first renewal confirms it. */
  async #runNext(handler: Handler | Saga, leaseMs: number, options: Word[], isStopped: () => boolean): Promise<void> {
    const reply = await this.nodes.send(['TASK.CLAIM', this.key, leaseMs, 'BLOCK', CLAIM_WAIT_MS, 'CONFIRM', ...options]).catch(error => {
      if (!(error instanceof Unavailable)) throw error;
      console.warn('quorate: cannot claim a task of %j, and will try again: %s', this.key, error.message);
      return pause(5);
    });
    if (!reply) return;
    const claim = fields<Claim>(reply);
    await keeping(this.nodes, ['TASK.EXTEND', this.key, claim.id], claim.token, leaseMs, async lease => {
      const [job, patienceMs] = [jobOf(this.key, claim, lease), Math.max(leaseMs, PATIENCE_MS)];
      // The report is sent with a lost lease too, since a cancelled saga waits for it.
      const running = isStopped() ? Promise.reject(new Release()) : run(handler, job);
      await running.then(result => this.#succeed(job, result, patienceMs), error => this.#fail(job, error, patienceMs)).catch(error => {
        throwIfLasting(error);
        console.warn('quorate: try %d of task %j was not recorded: %s', job.attempt, job.id, error.message);
      });
    });
  }

  async #succeed(job: Job, result: unknown, patienceMs: number): Promise<void> {
    try {
      await this.nodes.ask(['TASK.DONE', this.key, job.id, job.token, job.isUndo ? '' : checked(result ?? '')], { until: performance.now() + patienceMs });
    } catch (error) {
      if (error instanceof Unavailable || (error instanceof Refused && error.code !== 'ERR')) throw error;
      await this.#fail(job, new Final(`the result was refused: ${(error as Error).message}`), patienceMs);
    }
  }

  async #fail(job: Job, error: unknown, patienceMs: number): Promise<void> {
    const [lease, until] = [[this.key, job.id, job.token], performance.now() + patienceMs];
    const next = error instanceof Retry || error instanceof Release ? ['IN', error.afterMs] : [];
    if (error instanceof Release) return void (await this.nodes.ask(['TASK.RELEASE', ...lease, ...next], { until }));
    console.warn('quorate: try %d of task %j has failed:', job.attempt, job.id, error);
    await this.nodes.ask(['TASK.FAIL', ...lease, ...(error instanceof Final ? ['FINAL'] : next), 'REASON', reasonOf(error)], { until });
  }
}

/** A handler can throw any value, and an error's message can be any value too. */
function reasonOf(error: unknown): string {
  const reason: unknown = error instanceof Error ? error.message || error.name : error;
  return (typeof reason === 'string' ? reason : inspect(reason, { breakLength: Infinity })).slice(0, REASON_LENGTH_MAX);
}

/** A wrong delay throws an error in its handler, which fails only that try. */
function delay(ms: number): number {
  if (!Number.isFinite(ms) || ms > DELAY_MAX_MS) throw new RangeError(`${ms} milliseconds is no delay`);
  return Math.max(0, Math.round(ms));
}

function wordsOf(what: string, options: object, words: Record<string, string>): Word[] {
  return Object.entries(options).flatMap(([name, value]) => {
    if (!Object.hasOwn(words, name)) throw new TypeError(`a ${what} has no option ${name}`);
    return value === undefined ? [] : [words[name], value];
  });
}

function wordsOfStep(step: Step | Sleep | Signal | string): Word[] {
  if (typeof step === 'string') return ['STEP', step];
  if ('signal' in step) {
    const { signal, optional, ...options } = step;
    return ['STEP', signal, 'SIGNAL', ...wordsOf('signal', options, WORDS_OF_STEPS), ...(optional ? ['OPTIONAL'] : [])];
  }
  const options = Object.entries(step).filter(([name]) => !['name', 'do', 'undo'].includes(name));
  return ['STEP', step.name, ...wordsOf('step', Object.fromEntries(options), WORDS_OF_STEPS)];
}

function jobOf(queue: string, claim: Claim, lease: Lease): Job {
  const { id, payload, due } = claim;
  const step = claim.step ?? '';
  const parts = [queue, id, step, claim.action, String(due)].map(part => Buffer.from(part).toString('hex'));
  const key = createHash('sha256').update(parts.join('/')).digest('hex').slice(0, 32);
  const results = fields<Job['results']>(claim.results);
  return Object.assign(lease, { queue, id, payload, step, isUndo: claim.action === 'undo', results, attempt: claim.try, dueMs: due, key });
}

async function run(handler: Handler | Saga, job: Job): Promise<unknown> {
  job.signal.throwIfAborted();
  if (typeof handler === 'function') {
    if (job.step) throw new RangeError('this worker runs no sagas');
    return handler(job);
  }
  const step = handler.find((each): each is Step => 'do' in each && !!each.do && each.name === job.step);
  if (!step) throw new RangeError(`this worker has no step ${job.step}`);
  return job.isUndo ? step.undo?.(job) : step.do?.(job);
}
