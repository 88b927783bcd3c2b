// Opens the logins of one test or hook of Playwright Test. Each is a `use` whose work lasts as long as the test.

import type { Browser, BrowserContext, BrowserContextOptions, Page } from 'playwright-core';
import { checkName } from '../names.js';
import { Lent } from '../sharing/playwright/adapter.js';
import type { OwnSettings } from '../sharing/playwright/test-adapter.js';
import { leasing, use } from '../sharing/playwright/use.js';
import type { LeaseOptions } from '../sharing/types.js';
import type { Identity } from '../types.js';
import { connected, storedIdentity } from './client.js';
import type { Kept, Lifetime } from './lifetime.js';

const TEST_FAILED = new Error('The test has failed.');

/** What the test runner provides. */
interface Runner {
  browser: Browser;
  /** Those of the test's own context. */
  options: BrowserContextOptions;
  /** The options that a stored identity may set. */
  unset: (keyof Identity)[];
  isOffline: boolean;
  /** How long a context stays open. */
  lifetime: Lifetime;
  /** How long an account of a pool stays leased. */
  leaseTime(): Lifetime;
  newContext(options: BrowserContextOptions): Promise<BrowserContext>;
  hasPassed(): boolean;
}

/** A request for a logged-in context. */
export interface Wanted {
  login: LeaseOptions<Page> & { name: string };
  /** Whether it is the option `login`. All contexts of that one get the same account of a pool. */
  isMain: boolean;
  settings: OwnSettings;
  /** The context to log in, instead of a new one. */
  context?: BrowserContext;
}

/** A logged-in context, and the name of its login. */
export interface Opened {
  context: BrowserContext;
  name: string;
}

/** A login of a pool that the running test, or a group around it, has leased. */
interface Account {
  pattern: string;
  isMain: boolean;
  isInUse: boolean;
  lease: Promise<{ name: string; inside: <T>(task: () => T) => T }>;
}

/** A worker runs one test at a time, so each of these is available to the running test. */
const accounts = new Set<Account>();

export const isPool = ({ name }: { name: unknown }): boolean => typeof name === 'string' && name.endsWith('*');

export class TestLogins {
  constructor(readonly runner: Runner) {}

  async open(wanted: Wanted): Promise<Kept<Opened>> {
    const { name, ...login } = wanted.login;
    const { baseURL } = this.runner.options;
    const url = login.url !== undefined && baseURL ? new URL(login.url, baseURL).href : login.url;
    const options = { ...login, url, save: login.save ?? 'rotations', context: this.runner.options };
    if (!isPool({ name })) return this.#use(name, options, wanted);
    const account = [...accounts].find(
      ({ pattern, isMain, isInUse }) => pattern === name && isMain === wanted.isMain && (isMain || !isInUse),
    );
    return account ? this.#useAgain(account, options, wanted) : this.#lease(options, wanted);
  }

  /** The first context shows whether an account works. The lease may outlast that context. */
  async #lease(options: LeaseOptions<Page>, wanted: Wanted): Promise<Kept<Opened>> {
    const { sharing } = connected();
    const pattern = wanted.login.name;
    const leaseTime = this.runner.leaseTime();
    const leased = leaseTime.keep<Awaited<Account['lease']> & { first: Kept<Opened> }>((keep, signal) =>
      leasing(sharing, { pattern, options, signal }, async (name, its, begin) => {
        const first = await this.#use(name, its, wanted);
        begin();
        await keep({ name, first, inside: sharing.reentry(name) });
      }),
    );
    const lease = leased.then(({ value }) => value);
    const account = { pattern, isMain: wanted.isMain, isInUse: false, lease };
    accounts.add(account);
    leaseTime.defer(() => accounts.delete(account));
    this.#occupy(account);
    try {
      return (await lease).first;
    } catch (error) {
      accounts.delete(account);
      throw error;
    }
  }

  async #useAgain(account: Account, options: LeaseOptions<Page>, wanted: Wanted): Promise<Kept<Opened>> {
    this.#occupy(account);
    const { name, inside } = await account.lease;
    const { login } = options;
    return inside(() => this.#use(name, { ...options, login: login && ((page: Page) => login(page, name)) }, wanted));
  }

  #occupy(account: Account): void {
    account.isInUse = true;
    this.runner.lifetime.defer(() => (account.isInUse = false));
  }

  #use(name: string, options: object, { context: given, settings }: Wanted): Promise<Kept<Opened>> {
    const { runner } = this;
    const { sharing, transport } = connected();
    return runner.lifetime.keep(async (keep) => {
      checkName(name);
      const contextOptions = given ? runner.options : await this.#optionsFor(name);
      const context = given ?? (await runner.newContext(contextOptions));
      const work = async () => {
        if (runner.isOffline) await context.setOffline(true);
        await keep({ context, name });
        if (!runner.hasPassed()) throw TEST_FAILED;
      };
      const browser = new Lent(runner.browser, context);
      const rest = [{ ...options, context: contextOptions }, work];
      try {
        await use(sharing, { name, browser, rest, timeoutMs: transport.timeoutMs, test: settings });
      } catch (error) {
        if (error !== TEST_FAILED) throw error;
      } finally {
        // A page must not outlive its lease.
        if (!given) await context.close();
      }
    });
  }

  async #optionsFor(name: string): Promise<BrowserContextOptions> {
    const { options, unset } = this.runner;
    const identity = await storedIdentity(name);
    return { ...options, ...Object.fromEntries(unset.map((part) => [part, identity?.[part] ?? options[part]])) };
  }
}
