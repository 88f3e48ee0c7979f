import { type Nodes } from './requests.mjs';
export interface Event {
    type: string;
    data: string;
    metadata?: string;
}
/** The state that `apply` builds from the events of a stream. */
export declare class Aggregate<T> {
    #private;
    private readonly nodes;
    private readonly stream;
    private readonly initial;
    private readonly apply;
    constructor(nodes: Nodes, stream: [log: string, name: string], initial: () => T, apply: (state: T, event: Event) => T);
    load(): Promise<T>;
    /**
     * Appends the events that `decide` returns, and returns the new state. After a conflict it decides again. A call with the
     * `request` of an earlier one appends nothing.
     */
    update(decide: (state: T) => Event[] | Promise<Event[]>, request?: string | null): Promise<T>;
}
