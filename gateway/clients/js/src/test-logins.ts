// The logins of one test of Playwright Test. Each is a `use` or a `lease` whose work lasts until the test ends.

import type { Browser, BrowserContext, BrowserContextOptions, Page } from 'playwright-core';
import { members } from './errors.js';
import { playwrightVersion } from './forms.js';
import { identityOf } from './identity.js';
import { checkName } from './names.js';
import { Sharing } from './sharing/index.js';
import { Lent } from './sharing/playwright/adapter.js';
import { leasing, use } from './sharing/playwright/use.js';
import type { LeaseOptions } from './sharing/types.js';
import { Transport } from './transport.js';
import type { Identity } from './types.js';
import { WHOLE } from './whole.js';

const TEST_FAILED = new Error('The test has failed.');

/** What the test runner provides. */
interface Runner {
  browser: Browser;
  /** Those of the test's own context. */
  options: BrowserContextOptions;
  /** The options that a stored identity may set. */
  unset: (keyof Identity)[];
  isOffline: boolean;
  newContext(options: BrowserContextOptions): Promise<BrowserContext>;
  hasPassed(): boolean;
}

type Login = LeaseOptions<Page> & { name: string };
type Work = (context: BrowserContext, name: string) => Promise<void>;

let client: { transport: Transport; sharing: Sharing } | undefined;

/** The worker's client. A test without a login needs no cluster. */
function connected() {
  if (client) return client;
  const [transport, emit] = [new Transport({}), (warning: string) => process.emitWarning(warning, 'PSPWarning')];
  const warn = (name: string, warnings: string[]) => warnings.forEach((it) => emit(`Session "${name}": ${it}`));
  transport.proxyWarnings().forEach(emit);
  return (client = { transport, sharing: new Sharing({ transport, playwrightVersion, warn }) });
}

export const isPool = ({ name }: { name: unknown }) => typeof name === 'string' && name.endsWith('*');

/** `use` reports a login that cannot be loaded. */
export function storedIdentity(name: string): Promise<Identity | undefined> {
  const loading = connected().transport.send({ method: 'GET', name, query: { format: 'playwright', ...WHOLE } });
  return loading.then(({ text }) => identityOf(members(text)), () => undefined);
}

export class TestLogins {
  readonly #ends = new Set<() => Promise<unknown>>();

  constructor(readonly runner: Runner) {}

  /** Logs in the given context, or a new one. */
  open(login: Login, given?: BrowserContext) {
    return new Promise<{ context: BrowserContext; name: string; end(): Promise<unknown> }>((resolve, reject) => {
      const ending = new AbortController();
      const ended = new Promise((wake) => ending.signal.addEventListener('abort', wake));
      const end = () => {
        this.#ends.delete(end);
        ending.abort();
        return running;
      };
      let hasBegun = false;
      const running: Promise<unknown> = this.#run(login, given, ending.signal, async (context, name) => {
        if (this.runner.isOffline) await context.setOffline(true);
        hasBegun = true;
        resolve({ context, name, end });
        await ended;
        if (!this.runner.hasPassed()) throw TEST_FAILED;
      }).catch((error: Error) => {
        if (hasBegun) throw error;
        reject(error);
      });
      this.#ends.add(end);
    });
  }

  /** Ends the logins that are still open. */
  async end(): Promise<void> {
    const outcomes = await Promise.allSettled([...this.#ends].map((end) => end()));
    for (const outcome of outcomes) if (outcome.status === 'rejected') throw outcome.reason;
  }

  async #run({ name, ...login }: Login, given: BrowserContext | undefined, signal: AbortSignal, work: Work) {
    const [{ runner }, { sharing, transport: { timeoutMs } }] = [this, connected()];
    const { baseURL } = runner.options;
    const url = login.url !== undefined && baseURL ? new URL(login.url, baseURL).href : login.url;
    const options = { ...login, url, save: login.save ?? 'rotations', context: runner.options };
    const useOne = async (one: string, its: object, begin?: () => void) => {
      checkName(one);
      const own = given ? runner.options : await this.#optionsFor(one);
      const context = given ?? (await runner.newContext(own));
      const rest = [{ ...its, context: own }, () => {
        begin?.();
        return work(context, one);
      }];
      try {
        await use(sharing, { name: one, browser: new Lent(runner.browser, context), rest, timeoutMs, isTest: true });
      } catch (error) {
        if (error !== TEST_FAILED) throw error;
      } finally {
        // A page must not outlive its lease.
        if (!given) await context.close();
      }
    };
    await (isPool({ name }) ? leasing(sharing, { pattern: name, options, signal }, useOne) : useOne(name, options));
  }

  async #optionsFor(name: string): Promise<BrowserContextOptions> {
    const [{ options, unset }, identity] = [this.runner, await storedIdentity(name)];
    return { ...options, ...Object.fromEntries(unset.map((part) => [part, identity?.[part] ?? options[part]])) };
  }
}
