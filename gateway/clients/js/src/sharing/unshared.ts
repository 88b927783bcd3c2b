// Limits the harm of a refresh request that the browser has sent by itself, as after a redirect.
//
// The new state is saved at once, and other agents restore it. If none appears, the site stays interrupted.

import { setTimeout as sleep } from 'node:timers/promises';
import type { StorageState } from '../types.js';
import type { SiteAnswer } from './answers.js';
import type { WorkingCopy } from './copy.js';
import type { Generations, UnsharedRequest } from './driver.js';
import type { Parts } from './logins.js';
import { matches } from './patterns.js';
import { redacted } from './reasons.js';
import { hostOf, isSame } from './states.js';
import { Step, losesLogin, rotates, spendsNothing } from './tokens.js';

/** How long the page may take to store its answer. */
const STORE_TIMEOUT_MS = 5_000;
const POLL_MS = 100;

interface Spending {
  request: UnsharedRequest;
  site: string;
  /** The context's generation when the request was noticed. */
  noticedAt: number;
}

/** `generations` are those of the context when the request was noticed. */
export async function containUnshared(parts: Parts, request: UnsharedRequest, generations: Generations): Promise<void> {
  const { api, lock, copy, settings } = parts;
  const { content } = request;
  if (spendsNothing(content) || !copy.sites.body.id) return;
  const sites = [await copy.resolve(hostOf(content.url)), await copy.resolve(request.pageHost)];
  const given = settings.refresh === undefined || settings.sites ? [] : [settings.refresh];
  const site = sites.find((it) => copy.has(it) &&
    copy.sites.anyInGroup(it, ({ refresh }) => [...refresh, ...given].some((glob) => matches(glob, content.url))));
  if (site === undefined) return;
  copy.matched.add(site);
  const noticedAt = generations.get(site) ?? 0;
  const isSafe = await lock.hold(({ token }) => settle(parts, token, { request, site, noticedAt }));
  const result = isSafe ? 'The stored login is up to date.' : 'The site may need a new login.';
  const advice = request.redirectedFrom === undefined
    ? 'Pass `refresh` to every agent, and add your routes inside the work.'
    : `${redacted(request.redirectedFrom)} redirects there: use \`exclusive\` in every agent. ` +
      'If that URL only refreshes, by a 307 or 308 within its origin, name it in `refresh` instead.';
  api.warn(`A request to ${redacted(content.url)} was not shared. ${result} ${advice}`);
}

/** Whether the request had another token than the stored one. */
async function isOutdated(copy: WorkingCopy, spending: Spending, stored: StorageState): Promise<boolean> {
  const { request, site, noticedAt } = spending;
  const [history, { generation }] = [copy.history(site), copy.sites.status(site)];
  if (history.generationOf(request.content, noticedAt) === generation) return false;
  // It may have the cookie of a refresh that was saved after it was noticed.
  const sent = await request.outcome();
  const replacesStored = typeof sent !== 'string' && new Step(request.content, sent, stored).replacesStored;
  return history.generationOf(request.content, replacesStored ? copy.generation(site) : noticedAt) !== generation;
}

/** After the package has answered a redirect, Playwright gives the next answer the headers of an earlier one. */
function withNewCookies(answer: SiteAnswer, state: StorageState, earlier: StorageState): SiteAnswer {
  const added = state.cookies.filter(({ value }) => !earlier.cookies.some((it) => it.value === value));
  const lines = added.map(({ name, value }) => ({ name: 'set-cookie', value: `${name}=${value}` }));
  return { ...answer, headers: [...answer.headers, ...lines] };
}

/** Returns whether the stored token is known to be unspent. */
async function settle({ api, copy, driver }: Parts, token: string, spending: Spending): Promise<boolean> {
  const { request, site } = spending;
  const stored = copy.part((await copy.load()).state, site);
  const status = copy.sites.status(site);
  const { generation } = status;
  if (copy.isBlocked(site) || (await isOutdated(copy, spending, stored))) return false;
  copy.sites = await api.beginRefresh(token, site, generation);
  const sent = await request.outcome();
  const answer = typeof sent === 'string' ? undefined : sent;
  if (sent === 'not_sent' || answer?.status === 429) {
    copy.sites = await api.cancelRefresh(token, site);
    copy.doubtful.add(site);
    return sent !== 'not_sent';
  }
  if (answer && answer.status >= 400) return false;
  const step = answer && new Step(request.content, answer, stored);
  // A redirect can have the new token in its target, where `Step` does not look.
  const isVague = answer && answer.status >= 300 && step?.replaced.length === 0;
  const start = performance.now();
  for (let elapsed = 0; elapsed < STORE_TIMEOUT_MS;) {
    await sleep(POLL_MS);
    elapsed = performance.now() - start;
    const state = copy.part(await driver.read(), site);
    const isShown = step?.isShownBy(state, elapsed, false) && (!isVague || elapsed >= STORE_TIMEOUT_MS);
    const isRotated = status.savedGeneration === generation && rotates(stored, state);
    if (!(isShown || isRotated) || losesLogin(stored, state) || copy.history(site).hasSpent(state)) continue;
    if (isSame(state, stored)) {
      copy.sites = await api.cancelRefresh(token, site);
      return true;
    }
    const group = copy.groupOf(site);
    const { version, kept } = await api.save(token, state, { sites: group, isNewLogin: true });
    if (kept.length > 0) return false;
    copy.restored({ state, version, sites: await copy.inspect(), warnings: [] }, group);
    if (answer) {
      const taken = new Step(request.content, withNewCookies(answer, state, stored), stored);
      copy.history(site).record(taken, { from: generation, to: copy.generation(site) });
    }
    return !copy.isBlocked(site);
  }
  return false;
}
