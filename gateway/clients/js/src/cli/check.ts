// `psp-edge check`: visits logins as an agent does. That lets them refresh, and keeps idle sessions alive.

import { setTimeout as sleep } from 'node:timers/promises';
import type { Browser, BrowserContextOptions } from 'playwright-core';
import { hasCode, invalid } from '../errors.js';
import { checkCanShare, newest } from '../playwright.js';
import { PROGRAM } from '../program.js';
import { type Connection, SessionApi, type Sites, processName } from '../sharing/api.js';
import type { Check } from '../sharing/explain.js';
import type { Finding } from '../sharing/health.js';
import { Sharing } from '../sharing/index.js';
import { settingsOf } from '../sharing/options.js';
import { isSamePage, secretNamesIn, withoutSecrets } from '../sharing/pages.js';
import { PlaywrightAdapter } from '../sharing/playwright/adapter.js';
import { hostOf } from '../sharing/states.js';
import { ignore } from '../tabs.js';
import { Transport } from '../transport.js';
import { type Result, resultOf } from './check-results.js';
import { type Started, launchOptions, startPrivate } from './chromium.js';
import { contextOptionsIn, credentialsIn } from './context-options.js';
import { exitCodeOf } from './exit-codes.js';
import { oneLine } from './files/output.js';
import { throwWithSimilar } from './files/similar.js';
import { interruption } from './signals.js';
import { parseUrl } from './sites.js';
import { connect, say } from './terminal.js';

const CONCURRENT_LOGINS = 4;
const STEP_TIMEOUT_MS = 60_000;
/** Longer than other agents' turns. A lock that lasts longer belongs to an agent that uses the login alone. */
const LOCK_WAIT_SECONDS = 5;
const EXIT = { fine: 0, loggedOut: 1, noPage: 2, siteDown: 4, cancelled: 130 };
const EXIT_BY_OUTCOME: Record<Result[0], number> = {
  ok: EXIT.fine,
  visited: EXIT.fine,
  skipped: EXIT.fine,
  needs_login: EXIT.loggedOut,
  no_page: EXIT.noPage,
  site_down: EXIT.siteDown,
};

/** The options of the command. */
export interface CheckOptions {
  /** Seconds from the start of one round to that of the next. */
  every?: number;
  url?: string;
  until?: string;
  /** JSON, or the path of a file. */
  context?: string;
  browser?: string;
}

/** Those options as they are used. */
type Wishes = Omit<CheckOptions, 'context'> & { context?: BrowserContextOptions };

/** Visits logins. It starts its browser only when a login needs a visit. */
export class Checker {
  readonly #connection: Connection = {
    transport: new Transport({}),
    playwrightVersion: () => newest().version,
    warn: (name, warnings) => warnings.forEach((warning) => say(`warning: ${name}: ${warning}`)),
  };
  readonly #sharing = new Sharing(this.#connection);
  readonly #psp = connect();
  #browser?: Promise<Browser>;

  constructor(
    readonly options: Wishes,
    private readonly start: () => Promise<Started>,
  ) {}

  /** Visits each login once, and returns the exit codes. */
  async round(names: string[], signal: AbortSignal): Promise<number[]> {
    const patterns = names.length > 0 ? names : ['*'];
    const listed = patterns.some((it) => it.endsWith('*')) ? await this.#psp.list() : [];
    const stored = listed.flatMap(({ name, expired }) => (name && !expired ? name : [])).sort();
    const waiting = [
      ...new Set(
        patterns.flatMap((pattern) => {
          const found = pattern.endsWith('*') ? stored.filter((it) => it.startsWith(pattern.slice(0, -1))) : [pattern];
          if (found.length === 0 && pattern !== '*') throw invalid(`No login matches "${pattern}".`);
          return found;
        }),
      ),
    ];
    if (waiting.length === 0) say('No login is stored.');
    const codes: number[] = [];
    await Promise.all(
      Array.from({ length: CONCURRENT_LOGINS }, async () => {
        for (let name; !signal.aborted && (name = waiting.shift()) !== undefined;) {
          const results = await this.check(name).then(
            (found) => found.map(([outcome, text]) => [EXIT_BY_OUTCOME[outcome], text] as const),
            (error: Error) => [[exitCodeOf(error), `was not checked. ${error.message}`] as const],
          );
          const time = this.options.every ? `${new Date().toISOString().slice(0, 19)}Z ` : '';
          for (const [, text] of results) process.stdout.write(`${oneLine(`${time}${name} ${text}`)}\n`);
          codes.push(...results.map(([code]) => code));
        }
      }),
    );
    return codes;
  }

  /** Visits the pages of one login. */
  check(name: string): Promise<Result[]> {
    return this.#check(name).catch((error: unknown): Result[] => {
      if (!hasCode(error, 'locked')) throw error;
      return [['skipped', 'was skipped: another agent is using it alone.']];
    });
  }

  async close(): Promise<void> {
    await this.#browser?.then((browser) => browser.close()).catch(ignore);
    this.#browser = undefined;
  }

  /** The pages of a login. A site that a save has removed on purpose has none. */
  #checksOf(sites: Sites): Check[] {
    const { url, until } = this.options;
    const stored = sites.names
      .filter((site) => sites.anyInGroup(site, (it) => it.stored || it.reason !== 'none'))
      .flatMap((site) => sites.status(site).hosts.flatMap(({ check }) => check ?? []));
    if (url !== undefined) {
      const atHost = stored.find((it) => hostOf(it.url) === hostOf(url));
      return [{ url, until: until ?? atHost?.until, headers: atHost?.headers }];
    }
    if (until !== undefined && stored.length > 1) throw invalid('It has several pages: choose one with --url.');
    return stored.map((check) => ({ ...check, until: until ?? check.until }));
  }

  /** Stores the given page, selector or headers, with which a visit has succeeded. */
  async #store(api: SessionApi, check: Check, { visit }: Finding): Promise<void> {
    const { url, until, context } = this.options;
    if ((url ?? until ?? context?.extraHTTPHeaders) === undefined) return;
    const { sight, headers } = visit.last;
    if (until !== undefined && !sight?.hasUntil) {
      const advice = 'If the login has not ended, correct the selector: use CSS, or put "text=" before words.';
      throw invalid(`Nothing on the page matches "${until}". ${advice}`);
    }
    const isDropped = check.until !== undefined && !sight?.hasUntil;
    if (isDropped) api.warn(`This page lacks the stored selector "${check.until}", so that is removed. Add --until.`);
    const sites = await api.storeCheck(visit.site, {
      url: check.url,
      until: isDropped ? undefined : check.until,
      headers,
    });
    const isStored = sites?.status(visit.site).hosts.some((host) => isSamePage(check.url, host.check?.url));
    if (!isStored) api.warn('The server is too old to store this page with its query. Upgrade it, or choose another.');
  }

  async #check(name: string): Promise<Result[]> {
    const api = new SessionApi(this.#connection, name);
    const sites = await api.inspect();
    if (!sites.body.id) await this.#psp.status(name).catch((error: unknown) => throwWithSimilar(name, error));
    const checks = this.#checksOf(sites);
    if (checks.length === 0) {
      return [['no_page', `has no page to visit. Name one once: \`${PROGRAM} check ${name} --url URL\`.`]];
    }
    // This also refuses a reader's key, which would spend a token and could not save its successor.
    const holder = `check on ${processName()}`;
    await this.#psp.lock(name, { holder, waitSeconds: LOCK_WAIT_SECONDS }, ignore);
    this.#browser ??= this.start().then(({ browser }) => browser);
    const browser = await this.#browser;
    const visited = await this.#sharing.use(name, {
      settings: { ...settingsOf({}, { hasCheck: false, hasLogin: false, isLent: false }), isVisit: true },
      lock: { holder, waitSeconds: STEP_TIMEOUT_MS / 1000 },
      adapter: new PlaywrightAdapter(browser, { context: this.options.context }, STEP_TIMEOUT_MS),
      work: async ({ health }) => {
        const results: Result[] = [];
        for (const check of checks) {
          const finding = await health.probe(check);
          const result = resultOf(name, check, finding);
          if (finding && EXIT_BY_OUTCOME[result[0]] === EXIT.fine) await this.#store(api, check, finding);
          results.push(result);
        }
        return results;
      },
    });
    // The save can find a logout that the page has not shown, and a visit that proves nothing ends no alarm.
    const after = await api.inspect();
    const isBroken = after.names
      .map((site) => after.status(site))
      .some(({ health, reason }) => health === 'needs_login' && reason === 'reported');
    if (!isBroken || visited.some(([outcome]) => outcome === 'needs_login')) return visited;
    return [['needs_login', `needs a login. \`${PROGRAM} why ${name}\` has the cause.`]];
  }
}

/** The command visits the page as it will be stored, so that it verifies what later visits will see. */
function wishesOf(options: CheckOptions): Wishes {
  const context = options.context === undefined ? {} : contextOptionsIn(options.context);
  if (options.url === undefined) return { ...options, context };
  const url = parseUrl(options.url);
  const secrets = secretNamesIn(url).map((name) => JSON.stringify(name));
  if (secrets.length > 0) {
    say(`warning: The page is visited and stored without ${secrets.join(', ')} in its query, which may be secret.`);
  }
  return { ...options, url: withoutSecrets(url), context: { ...credentialsIn(url), ...context } };
}

/** Runs the command. With `every`, only a mistake in the first round ends it. */
export async function check(names: string[], options: CheckOptions): Promise<void> {
  if (names.some((name) => name.includes('/'))) throw invalid('A name looks like a URL: write `check NAME --url URL`.');
  if ((options.url ?? options.until) !== undefined && names.length === 0) {
    throw invalid('--url and --until need the name of a login.');
  }
  if (options.context !== undefined && names.length === 0) {
    throw invalid('--context needs the name of a login: every site that is visited gets its headers.');
  }
  checkCanShare();
  const launch = launchOptions({ browser: options.browser, headless: true });
  const signal = interruption();
  const checker = new Checker(wishesOf(options), () => startPrivate(launch));
  for (let isFirst = true; !signal.aborted; isFirst = false) {
    const next = performance.now() + (options.every ?? 0) * 1000;
    const codes = await checker
      .round(names, signal)
      .catch((error: Error) => {
        say(`error: ${error.message}`);
        return [exitCodeOf(error)];
      })
      .finally(() => checker.close());
    const mayPass = codes.length === 0 || codes.some((it) => [EXIT.fine, EXIT.loggedOut, EXIT.siteDown].includes(it));
    if (!options.every || (isFirst && !mayPass)) {
      process.exitCode = signal.aborted ? EXIT.cancelled : codes.filter(Boolean).sort()[0];
      return;
    }
    await sleep(Math.max(0, next - performance.now()), undefined, { signal }).catch(ignore);
  }
}
