// The nodes that a worker talks to, and its key.

import { parseNodes } from '../endpoints.js';
import { invalid } from '../errors.js';
import { reach } from '../network.js';
import { readText } from '../text-files.js';
import { USER_AGENT } from '../version.js';

function readKey(file: string | undefined): string {
  let text = process.env.PSP_WORKER_KEY ?? '';
  try {
    if (file) text = readText(file);
  } catch (error) {
    throw invalid(`Cannot read --key-file ${file} (${(error as NodeJS.ErrnoException).code}).`);
  }
  const key = /^\s*([\w.-]{22,})\s*$/m.exec(text)?.[1];
  if (key) return key;
  throw invalid('The worker key is missing or invalid: give a line of the nodes\' `secrets.worker_key` file in ' +
    'PSP_WORKER_KEY or with --key-file. It has 22 or more of A-Z, a-z, 0-9, ".", "_" and "-".');
}

/** A request to a node. The caller must abort it in the end, also after a success. */
export interface NodeRequest extends Pick<RequestInit, 'method' | 'body'> {
  headers: Record<string, string>;
  abort: AbortController;
}

/** The nodes of PSP_ENDPOINT. All requests go to one of them until it fails. */
export class Cluster {
  readonly nodes: string[];
  /** The node in use. */
  node: string;
  #key: string;
  readonly #running = new Map<AbortController, string>();

  constructor(private readonly keyFile?: string) {
    if (!process.env.PSP_ENDPOINT) throw invalid("Set PSP_ENDPOINT to the addresses of this region's nodes.");
    this.nodes = parseNodes(process.env.PSP_ENDPOINT);
    this.node = this.nodes[0] as string;
    this.#key = readKey(keyFile);
  }

  /** The headers of every request. */
  get headers(): Record<string, string> {
    return { Authorization: `Bearer ${this.#key}`, 'User-Agent': USER_AGENT };
  }

  /** Takes up a rotated key. Call it only after a refusal: the file may have a key that the nodes do not know yet. */
  reloadKey(): void {
    try {
      this.#key = readKey(this.keyFile);
    } catch {
      // The file is being replaced. The node says whether the old key still works.
    }
  }

  /** Moves on to the next node, if this one is in use. */
  avoid(node: string): void {
    if (this.node === node) this.node = this.nodes[(this.nodes.indexOf(node) + 1) % this.nodes.length] as string;
  }

  /** Aborts the requests to a silent node, so that they are retried at another. */
  abandon(node: string): void {
    for (const [abort, target] of this.#running) if (target === node) abort.abort();
  }

  /** Sends a request below `/api/v2`, once. */
  async send(path: string, { abort, headers, ...request }: NodeRequest): Promise<Response> {
    const [{ node }, { signal }] = [this, abort];
    signal.throwIfAborted();
    this.#running.set(abort, node);
    signal.addEventListener('abort', () => this.#running.delete(abort));
    try {
      const init = { ...request, headers: { ...headers, ...this.headers }, signal, duplex: 'half' as const };
      const response = await reach(new URL(`${node}/api/v2${path}`), init);
      if (response.status === 401) this.reloadKey();
      if ([401, 502, 503, 504].includes(response.status)) this.avoid(node);
      return response;
    } catch (error) {
      if (!signal.aborted) this.avoid(node);
      throw error;
    }
  }
}
