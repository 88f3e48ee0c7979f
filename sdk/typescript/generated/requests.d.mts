export type Word = string | number;
/** What the library needs of ioredis' `Redis`. It imports nothing from there, so it also works where npm has only linked it. */
export interface Client {
    readonly status: string;
    readonly options: {
        keyPrefix?: string;
    };
    duplicate(options: object): Client;
    call(name: string, ...words: Word[]): Promise<unknown>;
    on(event: 'error', listener: (error: Error) => void): unknown;
    disconnect(): void;
}
/** For how long a command is repeated while no node executes it. */
export declare const PATIENCE_MS = 30000;
/** A command has failed. */
export declare class QuorateError extends Error {
}
/** The cluster has refused a command. */
export declare class Refused extends QuorateError {
    /** The first word of the error, such as `NOPERM`. */
    get code(): string;
}
/** No node has answered a command in time. */
export declare class Unavailable extends QuorateError {
    mayHaveHappened: boolean;
    constructor(message: string, mayHaveHappened: boolean);
}
/** The connections to some nodes. One node is in use until it fails. A connection has one command at a time, since claims block. */
export declare class Nodes {
    #private;
    private readonly templates;
    constructor(templates: Client[]);
    close(): void;
    /** Sends a command until a node executes it. One that may have happened is sent again only if it is repeatable. */
    ask<T>(command: Word[], { until, isRepeatable }?: {
        until?: number | undefined;
        isRepeatable?: boolean | undefined;
    }): Promise<T>;
    /** Sends a command once. */
    send<T>([name, ...words]: Word[]): Promise<T>;
}
export declare function withinPatience(until: number): number;
/** Waits before another attempt. The time is random, so that clients which have failed together spread out. */
export declare function pause(factor?: number): Promise<void>;
/** A map of a reply, which is a list of names and values in RESP2. */
export declare function fields<T>(reply: unknown): T;
export declare function checked(text: unknown): string;
