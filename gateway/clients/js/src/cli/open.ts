// `psp-edge open`: a person's window with a stored login.

import { mkdtemp } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import type { Download } from 'playwright-core';
import { invalid } from '../errors.js';
import { ignore } from '../tabs.js';
import { redacted } from '../sharing/reasons.js';
import { focusPage, lastTabClosed, launchOptions, startPrivate } from './chromium.js';
import { type KeepOptions, KeptLogin } from './kept-login.js';
import { interruption } from './signals.js';
import { parseUrl, siteAt } from './sites.js';
import { ask, hasTerminal, say } from './terminal.js';

const GIVE_URL = 'Give the address: `open NAME URL`.';

function frontPage({ sites: [site = ''], snapshot }: KeptLogin): string {
  const origins = snapshot.state.origins.map(({ origin }) => origin).filter((origin) => siteAt(origin) === site);
  // An IP address or a local name has no usual port.
  if (origins.length === 0 && /(localhost|\.\d+|\])$/.test(site)) {
    throw invalid(`The login has only cookies of ${site}, which name no port. ${GIVE_URL}`);
  }
  return origins.sort((one, other) => one.length - other.length)[0] ?? parseUrl(site);
}

/** Playwright removes downloads with the browser. */
async function keepDownload(download: Download): Promise<void> {
  const file = join(await mkdtemp(join(tmpdir(), 'psp-edge-download-')), basename(download.suggestedFilename()));
  await download.saveAs(file);
  say(`Downloaded ${file}`);
}

/** Runs the command. */
export async function open(name: string, url: string | undefined, options: KeepOptions): Promise<void> {
  const start = url === undefined ? undefined : parseUrl(url);
  const login = await KeptLogin.load(name, options);
  if (login.problem) throw login.problem;
  const address = start ?? frontPage(login);
  const launch = launchOptions({ browser: options.browser, headless: false });
  const [signal, ended] = [interruption(), new AbortController()];
  const started = await startPrivate(launch, login.identity);
  try {
    await login.run(started, signal, async () => {
      const { context } = started;
      context.on('page', (page) => page.on('download', (download) => void keepDownload(download).catch(ignore)));
      const page = await context.newPage();
      await focusPage(page);
      page.goto(address).catch((failure: unknown) => {
        const why = /net::(?!ERR_ABORTED)\w+/.exec(String(failure))?.[0];
        if (why) say(`warning: Cannot open ${redacted(address)} (${why}). ${start ? 'Check the address.' : GIVE_URL}`);
      });
      const enter = hasTerminal() ? [ask('', ended.signal)] : [];
      say(`Changes to ${login.sites.join(', ')} are saved. Close the window when you are done.`);
      await Promise.race([lastTabClosed(context), ...enter]);
    });
  } finally {
    ended.abort();
    await started.close();
  }
}
