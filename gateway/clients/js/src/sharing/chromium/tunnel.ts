// A CDP session with another target, through an existing session. It ends with that one.

import { EventEmitter } from 'node:events';
import type { Cdp } from '../adapter.js';

interface Message {
  id?: number;
  method?: string;
  params?: unknown;
  result?: unknown;
  error?: { message: string };
}

interface Received {
  sessionId: string;
  message: string;
}

const tunnels = new WeakMap<Cdp, Map<string, Tunnel>>();

export class Tunnel extends EventEmitter implements Cdp {
  readonly #replies = new Map<number, (reply: Message) => void>();
  #lastId = 0;

  private constructor(private readonly outer: Cdp, private readonly sessionId: string) {
    super();
  }

  static async open(outer: Cdp, targetId: string): Promise<Tunnel> {
    if (!tunnels.has(outer)) {
      tunnels.set(outer, new Map());
      outer.on('Target.receivedMessageFromTarget', ({ sessionId, message }: Received) => {
        const tunnel = tunnels.get(outer)?.get(sessionId);
        if (tunnel) tunnel.#receive(JSON.parse(message) as Message);
      });
    }
    const { sessionId } = (await outer.send('Target.attachToTarget', { targetId })) as { sessionId: string };
    const tunnel = new Tunnel(outer, sessionId);
    tunnels.get(outer)?.set(sessionId, tunnel);
    return tunnel;
  }

  async send(method: string, params: object = {}): Promise<unknown> {
    const id = ++this.#lastId;
    const reply = new Promise<Message>((resolve) => this.#replies.set(id, resolve));
    const message = JSON.stringify({ id, method, params });
    const { result, error } = await this.outer.send('Target.sendMessageToTarget',
      { sessionId: this.sessionId, message })
      .then(() => reply).finally(() => this.#replies.delete(id));
    if (error) throw new Error(error.message);
    return result;
  }

  async detach(): Promise<void> {
    tunnels.get(this.outer)?.delete(this.sessionId);
    await this.outer.send('Target.detachFromTarget', { sessionId: this.sessionId });
  }

  #receive(message: Message): void {
    if (message.method) this.emit(message.method, message.params);
    else this.#replies.get(message.id ?? 0)?.(message);
  }
}
