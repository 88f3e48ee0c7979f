// Aggregates: states that are built from the events of one stream.
import { randomUUID } from 'node:crypto';
import { type Nodes, PATIENCE_MS, Refused, checked, pause } from './requests.mjs';

const PAGE_EVENTS = 1000;
/** So many events of any size fit into one reply. */
const SAFE_PAGE_EVENTS = 28;
/** The second code means that another attempt of the same request has come first, and has decided otherwise. */
const CONFLICTS = ['WRONGVERSION', 'EVENTCONFLICT'];

export interface Event {
  type: string;
  data: string;
  metadata?: string;
}

type Stored = [version: number, position: string, id: string, type: string, data: string, metadata: string];

/** The state that `apply` builds from the events of a stream. */
export class Aggregate<T> {
  constructor(
    private readonly nodes: Nodes,
    private readonly stream: [log: string, name: string],
    private readonly initial: () => T,
    private readonly apply: (state: T, event: Event) => T,
  ) {}

  async load(): Promise<T> {
    return (await this.#read()).state;
  }

  /**
   * Appends the events that `decide` returns, and returns the new state. After a conflict it decides again. A call with the
   * `request` of an earlier one appends nothing.
   */
  async update(decide: (state: T) => Event[] | Promise<Event[]>, request?: string | null): Promise<T> {
    if (request === '') throw new RangeError('the id of a request must not be empty');
    request ??= randomUUID();
    const until = performance.now() + PATIENCE_MS;
    for (;;) {
      const { state, version, ids } = await this.#read();
      const events = ids.has(`${request}/0`) ? [] : [...(await decide(state))];
      if (!events.length) return state;
      // The ids come from the request, never from the version. Equal events of two writers then both count.
      const words = events.flatMap(({ type, data, metadata = '' }, at) => [`${request}/${at}`, type, checked(data), checked(metadata)]);
      try {
        await this.nodes.ask(['EVENT.APPEND', ...this.stream, 'WITHMETADATA', version, ...words]);
        return events.reduce((before, event) => this.apply(before, event), state);
      } catch (error) {
        if (!(error instanceof Refused && CONFLICTS.includes(error.code)) || performance.now() >= until) throw error;
      }
      await pause();
    }
  }

  async #read(count = PAGE_EVENTS): Promise<{ state: T; version: number; ids: Set<string> }> {
    const read = { state: this.initial(), version: 0, ids: new Set<string>() };
    for (;;) {
      // Each page begins with the last event again. If that was erased meanwhile, the pages would not fit together.
      const page = await this.nodes.ask<Stored[]>(['EVENT.READ', ...this.stream, read.version, 'COUNT', count, 'WITHMETADATA']).catch(error => {
        if (count === SAFE_PAGE_EVENTS || !(error instanceof Refused && error.message.includes('the answer would have'))) throw error;
      });
      if (!page) return this.#read(SAFE_PAGE_EVENTS);
      if (read.version && page[0]?.[0] !== read.version) return this.#read(count);
      for (const [version, , id, type, data, metadata] of page.slice(read.version ? 1 : 0)) {
        read.state = this.apply(read.state, { type, data, metadata });
        read.version = version;
        read.ids.add(id);
      }
      if (page.length < count) return read;
    }
  }
}
