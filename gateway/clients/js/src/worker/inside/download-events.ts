// Tells one CDP client about the downloads of its tabs.

import type { WebSocket } from 'ws';
import { DOWNLOAD_NOTICE } from '../../cli/cdp-files.js';
import type { TabFilter } from '../../cli/tab-filter.js';
import type { Message } from '../../cli/tab-groups.js';
import { ignore } from '../../tabs.js';
import type { Download } from './downloads.js';

const THE_WAY = 'To get downloads, connect through `psp-edge browser --hosted NAME`, or use `hosted.download`.';

/** A client that asked for download events gets them. Others get a message in the tab's console. */
export class DownloadEvents {
  /** The CDP session in which the client has asked, if it has. */
  #wish?: { sessionId?: string };

  constructor(
    private readonly client: WebSocket,
    private readonly filter: TabFilter,
    private readonly options: { canFetch: boolean },
  ) {}

  /** Notes a command of the client. */
  note({ method, sessionId }: Message): void {
    if (method === 'Browser.setDownloadBehavior') this.#wish = { sessionId };
  }

  /** Passes on an event of the browser. */
  tell({ method, params }: Message, download: Download): void {
    // After a completion, Playwright would read the missing file as an empty one.
    const isLost = download.isComplete && !this.options.canFetch;
    const told = isLost ? { ...params, state: 'canceled', filePath: undefined } : params;
    if (isLost || (download.isComplete && !this.#wish)) this.#announce(download, params?.guid);
    if (this.#wish) this.#send({ method, params: told, ...this.#wish });
  }

  /** Pages cannot read such a message. */
  #announce({ name, frameId }: Download, id = ''): void {
    const text = `The download ${JSON.stringify(name)} is on the hosted browser's machine, not on yours. ${THE_WAY}`;
    const entry = { source: 'other', level: 'warning', text, timestamp: Date.now(), url: DOWNLOAD_NOTICE + id };
    for (const sessionId of this.filter.sessionsOf(frameId)) {
      this.#send({ method: 'Log.entryAdded', params: { entry }, sessionId });
    }
  }

  #send(event: Message): void {
    this.client.send(JSON.stringify(event), ignore);
  }
}
