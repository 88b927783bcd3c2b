// Calls between this process and Python, as lines of JSON on stdin and stdout. `_sharing/sidecar.py` is the other end.
//
// A call is { id, target, method, args }, and its reply { id, result } or { id, error }. A call without an id gets no
// reply. Python has many targets; this process has only its methods.

import { createInterface } from 'node:readline';
import { type WireError, fromWire, toWire } from './errors.js';

interface Message {
  id?: number;
  method?: string;
  args?: unknown;
  result?: unknown;
  error?: WireError;
}

/** The calls that wait for their reply. */
export class Pending<T> {
  readonly #settlers = new Map<number, { resolve: (result: T) => void; reject: (error: Error) => void }>();
  #lastId = 0;

  add(send: (id: number) => void, signal?: AbortSignal): Promise<T> {
    const id = ++this.#lastId;
    const abort = () => this.settle(id, signal?.reason as Error);
    return new Promise<T>((resolve, reject) => {
      signal?.throwIfAborted();
      signal?.addEventListener('abort', abort);
      this.#settlers.set(id, { resolve, reject });
      send(id);
    }).finally(() => signal?.removeEventListener('abort', abort));
  }

  settle(id: number, error: Error | undefined, result?: T): void {
    if (error) this.#settlers.get(id)?.reject(error);
    else this.#settlers.get(id)?.resolve(result as T);
    this.#settlers.delete(id);
  }

  failAll(error: Error): void {
    for (const id of this.#settlers.keys()) this.settle(id, error);
  }
}

const pending = new Pending<unknown>();
const write = (message: object) => void process.stdout.write(`${JSON.stringify(message)}\n`);

/** An object in Python. Once `signal` aborts, its calls fail. */
export class Remote {
  constructor(readonly target: number, readonly signal?: AbortSignal) {}

  call<T = void>(method: string, args: object = {}): Promise<T> {
    return pending.add((id) => write({ id, target: this.target, method, args }), this.signal) as Promise<T>;
  }

  notify(method: string, args: object = {}): void {
    write({ target: this.target, method, args });
  }
}

/** Serves Python's calls, and returns when Python has gone. */
export async function serve(methods: Record<string, (args: never) => unknown>): Promise<void> {
  const respond = async ({ id, method = '', args }: Message) => {
    try {
      const result = await methods[method]?.(args as never);
      if (id !== undefined) write({ id, result });
    } catch (error) {
      if (id !== undefined) write({ id, error: toWire(error) });
    }
  };
  process.stdout.on('error', () => undefined);
  for await (const line of createInterface({ input: process.stdin })) {
    const message = JSON.parse(line) as Message;
    if (message.method) void respond(message);
    else pending.settle(message.id ?? 0, message.error && fromWire(message.error), message.result);
  }
}
