// The files that clients have sent, for pages to attach.

import { randomUUID } from 'node:crypto';
import { createWriteStream } from 'node:fs';
import { mkdir, rm } from 'node:fs/promises';
import type { IncomingMessage } from 'node:http';
import { dirname } from 'node:path';
import { pipeline } from 'node:stream/promises';
import { MAX_UPLOADS, MAX_UPLOAD_BYTES } from '../../hosted-files.js';
import { HttpError } from '../http.js';

const UPLOAD_FOLDER = '/tmp/uploads';
const SILENCE_MS = 60_000;

interface Upload {
  bytes: number;
  isComplete: boolean;
  owner: object;
}

/** The uploads of one browser. Together they may be as large as one, and the oldest give way to new ones. */
class Uploads {
  /** By their paths, the oldest first. */
  readonly #all = new Map<string, Upload>();

  /** Stores the body of a request under its file name, which pages see. */
  async receive(name: string, request: IncomingMessage, owner: object): Promise<object> {
    const bytes = Number(request.headers['content-length']);
    if (!(bytes <= MAX_UPLOAD_BYTES) || /^\.{0,2}$|[/\0]/.test(name)) {
      throw new HttpError(400, 'An upload needs a file name, and a Content-Length of at most 256 MiB.');
    }
    const evicted = this.#inTheWayOf(bytes);
    const path = `${UPLOAD_FOLDER}/${randomUUID()}/${name}`;
    const upload = { bytes, isComplete: false, owner };
    this.#all.set(path, upload);
    try {
      await this.#remove(evicted);
      await mkdir(dirname(path), { recursive: true });
      request.setTimeout(SILENCE_MS, () => request.destroy());
      await pipeline(request, createWriteStream(path));
      if (!this.#all.has(path)) throw new HttpError(404, 'The browser was closed.');
    } catch (error) {
      await this.#remove([path]);
      throw error;
    }
    upload.isComplete = true;
    return { path, name, bytes };
  }

  /** Whether this is the path of a complete upload. */
  has(path: string): boolean {
    return this.#all.get(path)?.isComplete === true;
  }

  /** Removes the uploads of one owner. */
  removeOf(owner: object): Promise<void> {
    return this.#remove([...this.#all].filter(([, upload]) => upload.owner === owner).map(([path]) => path));
  }

  /** The oldest uploads, as far as a new one needs their room. */
  #inTheWayOf(bytes: number): string[] {
    let total = [...this.#all.values()].reduce((sum, upload) => sum + upload.bytes, bytes);
    const paths: string[] = [];
    const fits = () => total <= MAX_UPLOAD_BYTES && this.#all.size - paths.length < MAX_UPLOADS;
    for (const [path, upload] of this.#all) {
      if (fits() || !upload.isComplete) continue;
      paths.push(path);
      total -= upload.bytes;
    }
    if (fits()) return paths;
    throw new HttpError(429, 'Running uploads take all the room of this browser. Retry when they have ended.');
  }

  async #remove(paths: string[]): Promise<void> {
    for (const path of paths) this.#all.delete(path);
    await Promise.all(paths.map((path) => rm(dirname(path), { recursive: true, force: true })));
  }
}

/** A sandbox serves one browser. */
export const uploads = new Uploads();
