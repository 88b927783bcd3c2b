// Brings the downloads of a tab group into the folder that its clients have set.

import { rm } from 'node:fs/promises';
import { partialFileIn } from '../../hosted-files.js';
import type { HostedBrowser } from '../../hosted-types.js';
import { ignore } from '../../tabs.js';
import { DOWNLOAD_NOTICE } from '../cdp-files.js';
import type { Message, Params, TargetInfo } from '../tab-groups.js';
import { say } from '../terminal.js';
import type { Control } from './connection.js';
import { linkAsNew } from './new-file.js';

/** As many as the browser keeps. */
const MAX_REMEMBERED = 256;
const DEFAULT_CONTEXT = '';

/** What a client has asked for with `setDownloadBehavior`. */
interface Setting extends Pick<Params, 'behavior' | 'downloadPath'> {
  context: string;
  client: object;
}

/** What became of a download. It has a path if it is on this machine. */
interface Outcome {
  path?: string;
  text: string;
}

interface Download {
  name: string;
  setting?: Promise<Setting | undefined>;
  state: 'running' | 'fetching' | 'ended';
  outcome: Promise<Outcome>;
  end: (outcome: Outcome) => void;
}

/** As in Chromium, the latest setting for a context counts, while its client is connected. */
export class LocalDownloads {
  /** The latest last. */
  #settings: Setting[] = [];
  readonly #all = new Map<string, Download>();

  constructor(
    private readonly hosted: HostedBrowser,
    private readonly control: Control,
    private readonly defaultFolder: string,
  ) {
    control.onEvent = (event) => this.#take(event);
    void control.lost.then(() => this.#abandon());
  }

  /** Asks for the events of all the group's downloads. */
  async enable(): Promise<void> {
    await this.control.send('Browser.setDownloadBehavior', { behavior: 'default', eventsEnabled: true });
  }

  /** Notes a command of a client. */
  note({ method, params = {} }: Message, client: object): void {
    if (method !== 'Browser.setDownloadBehavior' && method !== 'Page.setDownloadBehavior') return;
    const { behavior, downloadPath, browserContextId: context = DEFAULT_CONTEXT } = params;
    const others = this.#settings.filter((it) => it.client !== client || it.context !== context);
    this.#settings = [...others, { behavior, downloadPath, context, client }];
  }

  /** Drops the settings of a client that has disconnected. */
  forget(client: object): void {
    this.#settings = this.#settings.filter((it) => it.client !== client);
  }

  /** A progress event or a console notice as a local client gets it. One of completion waits for the file. */
  async localVersionOf(event: Message): Promise<Message> {
    const { entry, guid = '', state } = event.params ?? {};
    if (entry) {
      const { text } = await this.#get(entry.url?.slice(DOWNLOAD_NOTICE.length)).outcome;
      return { ...event, params: { entry: { ...entry, text } } };
    }
    if (state !== 'completed') return { ...event, params: { ...event.params, filePath: undefined } };
    const { path } = await this.#get(guid).outcome;
    return { ...event, params: { ...event.params, state: path ? 'completed' : 'canceled', filePath: path } };
  }

  /** Waits for the downloads that are being fetched, and gives up the others. */
  async finish(): Promise<void> {
    this.#abandon();
    await Promise.all([...this.#all.values()].map(({ outcome }) => outcome));
  }

  /** A client's event may overtake that of the control connection. */
  #get(id = ''): Download {
    let download = this.#all.get(id);
    if (download) return download;
    let end: Download['end'] = ignore;
    const outcome = new Promise<Outcome>((resolve) => (end = resolve));
    download = { name: id, state: 'running', outcome, end };
    for (const [oldest] of this.#all) {
      if (this.#all.size < MAX_REMEMBERED) break;
      this.#all.delete(oldest);
    }
    this.#all.set(id, download);
    return download;
  }

  #take({ method, params = {} }: Message): void {
    const { guid = '', frameId, suggestedFilename = '', state } = params;
    if (method === 'Browser.downloadWillBegin') {
      Object.assign(this.#get(guid), { name: suggestedFilename, setting: this.#settingFor(frameId) });
    } else if (method === 'Browser.downloadProgress') {
      const download = this.#get(guid);
      if (download.state !== 'running') return;
      if (state === 'canceled') this.#fail(download, 'It was canceled, has failed, or has more than 256 MiB.');
      if (state === 'completed')
        this.#fetch(guid, download).catch(({ message }: Error) => this.#fail(download, message));
    }
  }

  async #settingFor(frameId?: string): Promise<Setting | undefined> {
    const settings = this.#settings;
    const latest = (context?: string) => settings.findLast((it) => it.context === context);
    // An inner frame is no target.
    const target = await this.control
      .send<{ targetInfo?: TargetInfo }>('Target.getTargetInfo', { targetId: frameId })
      .catch(ignore);
    return latest(target?.targetInfo?.browserContextId) ?? latest(DEFAULT_CONTEXT);
  }

  async #fetch(id: string, download: Download): Promise<void> {
    download.state = 'fetching';
    const { behavior, downloadPath } = (await download.setting) ?? {};
    if (behavior === 'deny') throw new Error('The client has denied downloads.');
    const folder = (behavior !== 'default' && downloadPath) || this.defaultFolder;
    const partial = partialFileIn(folder);
    await this.hosted.download(id, partial);
    const name = behavior === 'allowAndName' ? id : download.name;
    const path = await linkAsNew(partial, name).finally(() => rm(partial));
    const text = `Downloaded ${JSON.stringify(download.name)} to ${path}`;
    if (folder === this.defaultFolder) say(text);
    download.state = 'ended';
    download.end({ path, text });
  }

  #fail(download: Download, why: string): void {
    const text = `The download ${JSON.stringify(download.name)} was not saved. ${why}`;
    say(`warning: ${text}`);
    download.state = 'ended';
    download.end({ text });
  }

  #abandon(): void {
    for (const download of this.#all.values()) {
      if (download.state === 'running') this.#fail(download, 'The browser was closed first.');
    }
  }
}
