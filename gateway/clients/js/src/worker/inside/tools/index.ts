// The routes `/mcp` and `/fetch` of a group, through which an agent uses a login without reading it.

import { members } from '../../../errors.js';
import type { Snapshot } from '../../../sharing/api.js';
import { ACTIVITY_HEADER, type Activity, STATUS_HEADER } from '../../activity.js';
import { type Call, HttpError, headersLike, readJson } from '../../http.js';
import type { Browser, Group } from '../group.js';
import type { Result } from './calls.js';
import { respondTo } from './catalog.js';
import { Fetcher } from './fetch.js';
import { PageTools } from './page-tools.js';
import { SecretWatch } from './secret-watch.js';
import { Tabs } from './tabs.js';

/** Of all groups. Each can hold a body of some MiB. */
const MAX_RUNNING_CALLS = 64;
const UNCHECKED = 'The result is withheld, because the browser did not respond. The action may have had its effect.';

/** Says which sites need a person. Expired tokens and an interrupted refresh do not count: a page may renew them. */
function noticeOf({ sites }: Snapshot, loginUrl: unknown): string | undefined {
  const ended = sites.names.filter((site) => {
    const { health, reason } = sites.status(site);
    return health === 'needs_login' && reason === 'reported';
  });
  if (ended.length === 0) return undefined;
  const place = typeof loginUrl === 'string' ? `at ${loginUrl}` : 'in the console';
  return `The login needs a person for ${ended.join(', ')}. Ask your user to log in again ${place}`;
}

/** The page tools and `fetch` of one browser. */
export class Tools {
  readonly #secrets: SecretWatch;
  readonly #fetcher: Fetcher;
  readonly #pageTools = new WeakMap<Group, PageTools>();
  #running = 0;

  constructor(private readonly browser: Browser) {
    this.#secrets = new SecretWatch(browser.launched.context, () => browser.keeper.stored().state);
    this.#fetcher = new Fetcher(browser, this.#secrets);
  }

  /** Serves one call. A call that fails or is refused has a result, too, so that the gateway can log it. */
  async serve(route: string, { request, response }: Call, group: Group): Promise<void> {
    if (this.#running >= MAX_RUNNING_CALLS) {
      throw new HttpError(429, `The login's browser already runs ${MAX_RUNNING_CALLS} calls. Send fewer at a time.`);
    }
    const { loginUrl } = members(String(request.headers['psp-options']));
    const notice = () => noticeOf(this.browser.keeper.stored(), loginUrl);
    this.#running++;
    try {
      const input = await readJson(request);
      const { status, json, activity } = await (route === '/fetch'
        ? this.#fetcher.run(input, notice)
        : this.#callTool(input, headersLike(request, /^mcp-/), group, notice));
      response.writeHead(200, { [STATUS_HEADER]: status, [ACTIVITY_HEADER]: JSON.stringify(activity) }).end(json);
    } finally {
      this.#running--;
    }
  }

  async #callTool(
    message: Record<string, unknown>,
    headers: Record<string, string>,
    group: Group,
    notice: () => string | undefined,
  ): Promise<Result> {
    if (message.method !== 'tools/call' || message.id === undefined) {
      throw new HttpError(400, 'A browser takes only a single MCP request with the method tools/call.');
    }
    const tools = this.#pageTools.get(group) ?? new PageTools(new Tabs(group), this.#secrets);
    this.#pageTools.set(group, tools);
    const { name } = Object(message.params) as { name?: unknown };
    // It stays so if the library refuses the call.
    const tool = /^[a-z]{1,16}$/.exec(String(name))?.[0] ?? '';
    let activity: Activity = { tool, host: '', path: '', status: null, outcome: 'refused' };
    const response = await respondTo(message, headers, async (call) => {
      activity.outcome = 'failed';
      const done = await tools.run(call, notice).catch(() => undefined);
      activity = done?.activity ?? activity;
      return done?.result ?? { isError: true, content: [{ type: 'text', text: UNCHECKED }] };
    });
    return { status: response.status, json: await response.text(), activity };
  }
}
