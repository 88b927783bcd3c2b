// The files that a browser's pages have downloaded.
//
// Chromium has one download setting for all clients, and resets it when any client that has set it disconnects. So
// clients' settings are not applied, and each client gets its own group's events from here.

import { createReadStream } from 'node:fs';
import { rm, stat } from 'node:fs/promises';
import type { ServerResponse } from 'node:http';
import { pipeline } from 'node:stream/promises';
import type { CDPSession } from 'playwright-core';
import type { Message } from '../../cli/tab-groups.js';
import { ignore } from '../../tabs.js';
import { HttpError } from '../http.js';

export const DOWNLOAD_FOLDER = '/tmp/downloads';
/** The oldest downloads give way to new ones. A single larger one is cancelled. */
const MAX_BYTES = 256 * 2 ** 20;
const MAX_DOWNLOADS = 256;
/** In a warning. */
const MAX_NAMES = 3;

/** A group of tabs, as the owner of downloads. */
export interface Owner {
  tell(event: Message, download: Download): void;
}

/** A file that a page downloads. */
export interface Download {
  name: string;
  frameId: string;
  bytes: number;
  isComplete: boolean;
  wasFetched?: boolean;
  owners: Owner[];
}

/** The downloads of one browser. */
export class Downloads {
  readonly #all = new Map<string, Download>();

  constructor(
    private readonly session: CDPSession,
    ownersOf: (frameId: string) => Owner[],
    private readonly folder = DOWNLOAD_FOLDER,
  ) {
    // Puppeteer sets nothing for a context of its own. The id of the login's context is refused, which does no harm.
    session.on('Target.targetCreated', ({ targetInfo }) => void this.enable(targetInfo.browserContextId).catch(ignore));
    session.on('Browser.downloadWillBegin', (params) => {
      const { guid, frameId, suggestedFilename: name } = params;
      const download = { name, frameId, bytes: 0, isComplete: false, owners: ownersOf(frameId) };
      this.#all.set(guid, download);
      for (const owner of download.owners) owner.tell({ method: 'Browser.downloadWillBegin', params }, download);
    });
    session.on('Browser.downloadProgress', (params) => {
      const download = this.#all.get(params.guid);
      if (!download) return;
      [download.bytes, download.isComplete] = [params.receivedBytes, params.state === 'completed'];
      for (const owner of download.owners) owner.tell({ method: 'Browser.downloadProgress', params }, download);
      if (params.state === 'canceled') this.#all.delete(params.guid);
      else if (Math.max(params.totalBytes, download.bytes) > MAX_BYTES) this.#drop(params.guid);
      else this.#trim();
    });
  }

  /** Keeps the downloads of a context, by default the login's. */
  async enable(browserContextId?: string): Promise<void> {
    const setting = { behavior: 'allowAndName', downloadPath: this.folder, eventsEnabled: true } as const;
    await this.session.send('Browser.setDownloadBehavior', { ...setting, browserContextId });
  }

  /** The complete downloads of one owner, or of all. */
  list(owner?: Owner): { id: string; name: string; bytes: number }[] {
    return [...this.#all]
      .filter(([, { isComplete, owners }]) => isComplete && (!owner || owners.includes(owner)))
      .map(([id, { name, bytes }]) => ({ id, name, bytes }));
  }

  /** Whether this is the path of a complete download. */
  has(path: string): boolean {
    return this.list().some(({ id }) => path === `${this.folder}/${id}`);
  }

  /** Responds with one of them. */
  async send(id: string, owner: Owner | undefined, response: ServerResponse): Promise<void> {
    const path = `${this.folder}/${id}`;
    const file = this.list(owner).some((it) => it.id === id) && (await stat(path).catch(ignore));
    if (!file) throw new HttpError(404, `The browser has no complete download ${id}. List its downloads.`);
    const download = this.#all.get(id);
    // The receiver disconnects after the last byte, which can be before the pipeline has seen the file's end.
    // A client whose transfer fails gets an error of its own.
    if (download) download.wasFetched = true;
    const content = createReadStream(path).on('error', ignore);
    // If the response is closed already, `pipeline` fails and leaves its source open.
    await pipeline(content, response.writeHead(200, { 'Content-Length': file.size })).finally(() => content.destroy());
  }

  /** The warning, if any, for owners that close. Playwright may have read their files as empty ones. */
  warningsFor(closing: Owner[]): string[] {
    const names = [...this.#all.values()]
      .filter(({ isComplete, wasFetched }) => isComplete && !wasFetched)
      .filter(({ owners }) => owners.every((owner) => closing.includes(owner)))
      .map(({ name }) => JSON.stringify(name));
    if (names.length === 0) return [];
    const advice = 'Save them after `hosted.attach`, with `hosted.download`, or through `psp-edge browser --hosted`.';
    return [`Downloads were never fetched from the worker, such as ${names.slice(-MAX_NAMES).join(', ')}. ${advice}`];
  }

  #trim(): void {
    let total = 0;
    for (const [newer, [id, { bytes }]] of [...this.#all].reverse().entries()) {
      total += bytes;
      if (total > MAX_BYTES || newer >= MAX_DOWNLOADS) this.#drop(id);
    }
  }

  #drop(guid: string): void {
    if (!this.#all.get(guid)?.isComplete) {
      return void this.session.send('Browser.cancelDownload', { guid }).catch(ignore);
    }
    this.#all.delete(guid);
    rm(`${this.folder}/${guid}`).catch(ignore);
  }
}
