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
  /** How long the account of the option `login` stays leased. Any other lease ends with its context. */
  mainLeaseTime(): Lifetime;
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

/** A leased login of a pool. */
interface Account {
  name: string;
  inside: <T>(task: () => T) => T;
  /** The context that has shown that the account works. */
  first: Kept<Opened>;
}

/** Those of the option `login`, by their pools. A worker runs one test at a time, so the running test may use each. */
const mainAccounts = new Map<string, Promise<Account>>();

export const isPool = ({ name }: { name: unknown }): boolean => typeof name === 'string' && name.endsWith('*');

export class TestLogins {
  constructor(readonly runner: Runner) {}

  async open(wanted: Wanted): Promise<Kept<Opened>> {
    const { name, ...login } = wanted.login;
    const { baseURL } = this.runner.options;
    const url = login.url !== undefined && baseURL ? new URL(login.url, baseURL).href : login.url;
    const options = { ...login, url, save: login.save ?? 'rotations', context: this.runner.options };
    if (!isPool({ name })) return this.#use(name, options, wanted);
    if (!wanted.isMain) return (await this.#lease(this.runner.lifetime, options, wanted)).first;
    const account = mainAccounts.get(name);
    return account ? this.#useAgain(await account, options, wanted) : this.#leaseMain(options, wanted);
  }

  async #lease(leaseTime: Lifetime, options: LeaseOptions<Page>, wanted: Wanted): Promise<Account> {
    const { sharing } = connected();
    const { value } = await leaseTime.keep<Account>((keep, signal) =>
      leasing(sharing, { pattern: wanted.login.name, options, signal }, async (name, its, begin) => {
        const first = await this.#use(name, its, wanted);
        begin();
        await keep({ name, first, inside: sharing.reentry(name) });
      }),
    );
    return value;
  }

  /** The lease may outlast its first context. */
  async #leaseMain(options: LeaseOptions<Page>, wanted: Wanted): Promise<Kept<Opened>> {
    const pattern = wanted.login.name;
    const leaseTime = this.runner.mainLeaseTime();
    const account = this.#lease(leaseTime, options, wanted);
    const forget = () => {
      if (mainAccounts.get(pattern) === account) mainAccounts.delete(pattern);
    };
    mainAccounts.set(pattern, account);
    leaseTime.defer(forget);
    try {
      return (await account).first;
    } catch (error) {
      forget();
      throw error;
    }
  }

  #useAgain({ name, inside }: Account, options: LeaseOptions<Page>, wanted: Wanted): Promise<Kept<Opened>> {
    const { login } = options;
    return inside(() => this.#use(name, { ...options, login: login && ((page: Page) => login(page, name)) }, wanted));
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
