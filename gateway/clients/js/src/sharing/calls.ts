// Makes a request that Playwright sends itself look like one that waits in the browser.

import type { Cookie } from '../types.js';
import type { ApiCall, SiteRequest } from './adapter.js';
import type { Exchange } from './exchange.js';
import { isSentTo } from './protocol/families.js';

/** Returns whether the call was sent. `handle` may return before its response, as for a long poll. */
export async function carryOut(call: ApiCall, jar: Cookie[], handle: (exchange: Exchange) => Promise<void>) {
  const own = jar.filter((cookie) => isSentTo(cookie, new URL(call.request.url)));
  const cookie = own.map(({ name, value }) => `${name}=${value}`).join('; ');
  const request = { ...call.request, headers: { cookie, ...call.request.headers } };
  const nothing = () => Promise.resolve();
  let sending: ReturnType<ApiCall['send']> | undefined;
  const send = (changed: SiteRequest = request) => {
    // Playwright adds the cookies of the moment in which it sends.
    const headers = Object.fromEntries(Object.entries(changed.headers).filter(([it]) => it in call.request.headers));
    return (sending = call.send(changed === request ? undefined : { ...changed, headers }));
  };
  await handle({
    request,
    kind: 'script',
    pass: async (changed) => void (await send(changed)),
    send: async (changed) => {
      const response = await send(changed);
      return response && { ...response, body: () => call.body(), pass: nothing, abort: nothing };
    },
    abort: nothing,
  });
  await sending;
  return sending !== undefined;
}
