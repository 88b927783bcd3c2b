// Sends a call of a context without the credentials that it adds to each one. Playwright has no option for that.

import type { APIRequestContext, APIResponse, BrowserContext, BrowserContextOptions, Cookie } from 'playwright-core';

export type Options = NonNullable<Parameters<APIRequestContext['fetch']>[1]>;
/** Opens a context with the user's options, such as a proxy, and with some of them changed. */
export type Opener = (changes: BrowserContextOptions) => Promise<BrowserContext>;

const keyOf = ({ name, domain, path }: Cookie) => JSON.stringify([name, domain, path]);

/** Each running call has a bare context. That lasts as long as the shared one, because it keeps the answers' bodies. */
export class BareRequests {
  readonly #context: BrowserContext;
  readonly #opener: Opener;
  readonly #closed: Promise<unknown>;
  #passwords: BrowserContextOptions['httpCredentials'];
  #idle: BrowserContext[] = [];

  constructor(context: BrowserContext, opener: Opener) {
    this.#context = context;
    this.#opener = opener;
    this.#closed = new Promise((resolve) => context.once('close', resolve));
  }

  /** Sets the passwords, which only a server that asks for one gets. */
  setPasswords(passwords: object[]): void {
    const asked = passwords.map((password) => ({ ...password, send: 'unauthorized' }));
    this.#passwords = (asked.length > 1 ? asked : asked[0]) as BrowserContextOptions['httpCredentials'];
    this.#idle = [];
  }

  /** It sends and changes the cookies of the shared context. */
  async fetch<T>(url: string, options: Options): Promise<APIResponse<T>> {
    const idle = this.#idle;
    const bare = idle.pop() ?? (await this.#open());
    // This fails if both contexts are closing. Chromium may then never answer `clearCookies`.
    const cookies = await this.#context.cookies();
    await bare.clearCookies();
    await bare.addCookies(cookies);
    const before = await bare.cookies();
    try {
      return await bare.request.fetch<T>(url, options);
    } finally {
      await this.#copyChanges(before, await bare.cookies());
      idle.push(bare);
    }
  }

  async #open(): Promise<BrowserContext> {
    const bare = await this.#opener({ extraHTTPHeaders: {}, httpCredentials: this.#passwords, recordHar: undefined });
    this.#closed.then(() => bare.close()).catch(() => 'the browser has ended');
    return bare;
  }

  async #copyChanges(before: Cookie[], after: Cookie[]): Promise<void> {
    const [unchanged, kept] = [new Set(before.map((cookie) => JSON.stringify(cookie))), new Set(after.map(keyOf))];
    const removed = before.filter((cookie) => !kept.has(keyOf(cookie))).map((cookie) => ({ ...cookie, expires: 1 }));
    await this.#context.addCookies([...removed, ...after.filter((cookie) => !unchanged.has(JSON.stringify(cookie)))]);
  }
}
