// One tab group of a hosted browser, which is open only while local clients need it.

import type { HostedBrowser } from '../../hosted-types.js';
import { Queue } from '../../sharing/queue.js';
import { say } from '../terminal.js';
import { Control, dial } from './connection.js';
import { LocalDownloads } from './downloads.js';

/** Some tools reconnect for each command, and expect to find their tabs. The browser is billed meanwhile. */
const LINGER_MS = 30_000;

/** How to get a group, and what to do with its files. */
export interface Settings {
  connect: () => Promise<HostedBrowser>;
  /** For clients that set none. */
  downloadFolder: string;
}

/** An open group. */
export interface Link {
  hosted: HostedBrowser;
  control: Control;
  downloads: LocalDownloads;
}

/** It connects for its first user, and again after the cluster has ended it. */
export class RemoteTabs {
  readonly #queue = new Queue();
  #hosted?: HostedBrowser;
  #link?: Link;
  #users = 0;
  #linger?: NodeJS.Timeout;

  constructor(private readonly settings: Settings) {}

  get isOpen(): boolean {
    return this.#link?.control.isOpen === true;
  }

  /** Keeps the group open while a task runs. */
  async use<T>(task: (link: Link) => Promise<T>): Promise<T> {
    this.#users++;
    clearTimeout(this.#linger);
    try {
      return await task(await this.#queue.run(() => this.#open()));
    } finally {
      if (--this.#users === 0) this.#linger = setTimeout(() => this.#expire(), LINGER_MS).unref();
    }
  }

  /** Waits for the files that are on their way here. Then it saves, and closes the tabs. */
  close(): Promise<void> {
    return this.#queue.run(async () => {
      const hosted = this.#hosted;
      await this.#link?.downloads.finish();
      this.#link?.control.close();
      this.#hosted = undefined;
      this.#link = undefined;
      await hosted?.close();
    });
  }

  #expire(): void {
    this.close().catch(({ message }: Error) => say(`warning: ${message}`));
  }

  async #open(): Promise<Link> {
    if (this.#link?.control.isOpen) return this.#link;
    // If only the connection was lost, this finds the same tabs.
    await this.#hosted?.reconnect();
    const hosted = (this.#hosted ??= await this.settings.connect());
    const control = new Control(await dial(hosted.cdpUrl));
    const downloads = new LocalDownloads(hosted, control, this.settings.downloadFolder);
    void control.lost.then((reason) => say(`The hosted browser has disconnected. ${reason}`));
    try {
      await downloads.enable();
    } catch (error) {
      control.close();
      throw error;
    }
    this.#link = { hosted, control, downloads };
    return this.#link;
  }
}
