// Commands, their errors, and when they are repeated.
import { setTimeout as sleep } from 'node:timers/promises';

export type Word = string | number;

/** What the library needs of ioredis' `Redis`. It imports nothing from there, so it also works where npm has only linked it. */
export interface Client {
  readonly status: string;
  readonly options: { keyPrefix?: string };
  duplicate(options: object): Client;
  call(name: string, ...words: Word[]): Promise<unknown>;
  on(event: 'error', listener: (error: Error) => void): unknown;
  disconnect(): void;
}

/** For how long a command is repeated while no node executes it. */
export const PATIENCE_MS = 30_000;
const NOT_EXECUTED = ['CLUSTERDOWN', 'TRYAGAIN', 'BUSY', 'LOADING', 'READONLY'];
// A node may wait five seconds for a leader before it answers. ioredis itself must neither reconnect nor send anything again.
const CONNECTION_OPTIONS = {
  commandTimeout: 8000,
  connectTimeout: 3000,
  retryStrategy: null,
  autoResendUnfulfilledCommands: false,
  enableOfflineQueue: true,
  enableReadyCheck: false,
  lazyConnect: false,
};

/** A command has failed. */
export class QuorateError extends Error {}

/** The cluster has refused a command. */
export class Refused extends QuorateError {
  /** The first word of the error, such as `NOPERM`. */
  get code(): string {
    return this.message.split(' ')[0];
  }
}

/** No node has answered a command in time. */
export class Unavailable extends QuorateError {
  constructor(message: string, public mayHaveHappened: boolean) {
    super(message);
  }
}

/** The connections to some nodes. One node is in use until it fails. A connection has one command at a time, since claims block. */
export class Nodes {
  #inUse: number;
  #idle: Client[] = [];
  #isClosed = false;

  constructor(private readonly templates: Client[]) {
    if (templates.some(client => client.options.keyPrefix)) {
      throw new TypeError("ioredis does not apply a keyPrefix to Quorate's commands; put the prefix into the keys");
    }
    this.#inUse = Math.floor(Math.random() * templates.length);
  }

  close(): void {
    this.#isClosed = true;
    this.#dropIdle();
  }

  /** Sends a command until a node executes it. One that may have happened is sent again only if it is repeatable. */
  async ask<T>(command: Word[], { until = performance.now() + PATIENCE_MS, isRepeatable = true } = {}): Promise<T> {
    let mayHaveHappened = false;
    for (;;) {
      try {
        return await this.send<T>(command);
      } catch (error) {
        if (!(error instanceof Unavailable)) throw error;
        error.mayHaveHappened = mayHaveHappened ||= error.mayHaveHappened;
        if (performance.now() >= until || (mayHaveHappened && !isRepeatable)) throw error;
      }
      await pause();
    }
  }

  /** Sends a command once. */
  async send<T>([name, ...words]: Word[]): Promise<T> {
    const node = this.#inUse;
    this.#idle = this.#idle.filter(({ status }) => status !== 'end');
    let client = this.#idle.pop();
    try {
      client ??= await connected(this.templates[node]);
      const reply = await client.call(String(name), ...words);
      if (node === this.#inUse && !this.#isClosed) this.#idle.push(client);
      else client.disconnect();
      return reply as T;
    } catch (error) {
      client?.disconnect();
      const ours = translated(error as Error, client !== undefined);
      if (ours instanceof Unavailable && node === this.#inUse) {
        this.#inUse = (node + 1) % this.templates.length;
        this.#dropIdle();
      }
      throw ours;
    }
  }

  #dropIdle(): void {
    for (const client of this.#idle.splice(0)) client.disconnect();
  }
}

/** Opens a connection. ioredis reports a refused login or database only as an event, and would go on in database 0. */
async function connected(template: Client): Promise<Client> {
  const [client, errors] = [template.duplicate(CONNECTION_OPTIONS), [] as Error[]];
  client.on('error', error => errors.push(error));
  await client.call('PING').catch(error => errors.push(error));
  if (!errors.length) return client;
  client.disconnect();
  throw errors.find(isReply) ?? errors[0];
}

function isReply(error: Error): boolean {
  return error.name === 'ReplyError';
}

function translated(error: Error, wasSent: boolean): QuorateError {
  if (!isReply(error) || error.message.includes('may have happened')) return new Unavailable(error.message, wasSent);
  const refused = new Refused(error.message);
  return NOT_EXECUTED.includes(refused.code) ? new Unavailable(error.message, false) : refused;
}

export function withinPatience(until: number): number {
  return Math.min(until, performance.now() + PATIENCE_MS);
}

/** Waits before another attempt. The time is random, so that clients which have failed together spread out. */
export function pause(factor = 1): Promise<void> {
  return sleep(factor * (20 + 180 * Math.random()));
}

/** A map of a reply, which is a list of names and values in RESP2. */
export function fields<T>(reply: unknown): T {
  if (!Array.isArray(reply)) return reply as T;
  return Object.fromEntries(reply.flatMap((name, at) => (at % 2 ? [] : [[name, reply[at + 1]]]))) as T;
}

export function checked(text: unknown): string {
  if (typeof text !== 'string') throw new TypeError(`it must be a string, not ${typeof text}; encode it, for example with JSON.stringify`);
  return text;
}
