// Makes Playwright's downloads work in a hosted browser.

import { basename } from 'node:path';
import type { BrowserContext, Download, Page } from 'playwright-core';
import { invalid } from './errors.js';
import type { HostedBrowser } from './hosted-types.js';

/** An older Playwright takes any path for an id, so another name could be a file of the user. */
const UUID = /^[0-9a-f-]{36}$/;

/** Playwright expects a download in a local file that has the download's id as its name. Its first use fetches it. */
function fetchOnUse(download: Download, hosted: HostedBrowser): void {
  const path = download.path.bind(download);
  const saveAs = download.saveAs.bind(download);
  const createReadStream = download.createReadStream.bind(download);
  let fetched: Promise<string> | undefined;
  const fetchFile = async () => {
    try {
      const expected = await path();
      if (!UUID.test(basename(expected))) throw invalid('The browser has named a download that it cannot have.');
      await hosted.download(basename(expected), expected);
      return expected;
    } catch (error) {
      fetched = undefined;
      throw error;
    }
  };
  download.path = () => (fetched ??= fetchFile());
  download.saveAs = (target) => download.path().then(() => saveAs(target));
  download.createReadStream = () => download.path().then(createReadStream);
}

/** Call it before others listen to the context. */
export function carryDownloads(context: BrowserContext, hosted: HostedBrowser): void {
  const watch = (page: Page) => page.on('download', (download) => fetchOnUse(download, hosted));
  context.on('page', watch).pages().forEach(watch);
}
