// A login's cookies for `fetch`. A save is merged by site, like that of an agent in `use`.

import { isDeepStrictEqual } from 'node:util';
import { checkEnd } from '../arguments.js';
import { invalid } from '../errors.js';
import type { SessionApi } from '../sharing/api.js';
import { hostOf, siteOf } from '../sharing/states.js';
import type { Cookie, CookieJar, JarSaved, StorageState } from '../types.js';
import { type Cookies, cookiesFor, isFirstParty, keyOf } from './cookies.js';
import { fetchWith } from './fetch.js';
import { checkRefresh, isBehind, rotationWarning } from './refreshes.js';

type Locked = (work: (token: string) => Promise<JarSaved>) => Promise<JarSaved>;

function cookiesIn(state: StorageState): Cookies {
  return new Map(state.cookies.filter(isFirstParty).map((cookie) => [keyOf(cookie), cookie]));
}

/** The cookies that were added, changed or removed. */
function differences(before: Cookies, after: Cookies): [string, Cookie][] {
  return [...new Map([...before, ...after])].filter(([key]) => !isDeepStrictEqual(before.get(key), after.get(key)));
}

export async function openJar(api: SessionApi, locked: Locked, heldToken: () => unknown): Promise<CookieJar> {
  const openedUnder = heldToken();
  const isAlone = () => openedUnder !== undefined && openedUnder === heldToken();
  let base = await api.load();
  const cookies = cookiesIn(base.state);

  async function write(token: string): Promise<JarSaved> {
    // The versions of a later session of the name begin anew, so the base must not meet them.
    api.id = base.sites.body.id;
    const known = await api.inspect();
    const [before, sent] = [cookiesIn(base.state), new Map(cookies)];
    const hosts = differences(before, sent).map(([, { domain }]) => hostOf(domain));
    if (hosts.length === 0) return { saved: [], kept: [] };
    const sites = known.withGroups(hosts.map((host) => siteOf(host, known.names)));
    const unused = base.state.cookies.filter((cookie) => before.get(keyOf(cookie)) !== cookie);
    const state = { cookies: [...unused, ...sent.values()], origins: base.state.origins };
    // Any change under the lock may be a rotation. Only a save without a base tells running browsers of that.
    const replaces = token === openedUnder && !sites.some((site) => isBehind(known, site)) &&
      (known.body.version === base.version || isDeepStrictEqual((await api.load()).state, base.state));
    const merge = replaces ? {} : { base: base.version, keepsOnConflict: true };
    const { kept } = await api.save(token, state, { sites, ...merge });
    base = await api.load();

    // The jar goes on with the stored login. Answers that came during the save count where that is the jar's own.
    const stored = cookiesIn(base.state);
    const siteFor = (domain: string) => siteOf(hostOf(domain), [...base.sites.names, ...kept]);
    const replaced = differences(sent, stored).filter(([key]) => sent.get(key)?.value !== stored.get(key)?.value);
    const newer = new Set([...kept, ...replaced.map(([, { domain }]) => siteFor(domain))]);
    for (const [key, { domain }] of differences(cookies, stored)) {
      if (cookies.get(key) !== sent.get(key) && !newer.has(siteFor(domain))) continue;
      const cookie = stored.get(key);
      if (cookie) cookies.set(key, cookie);
      else cookies.delete(key);
    }
    for (const site of kept) api.warn(`the jar's cookies of ${site} were not saved: it now has the newer stored ones`);
    return { saved: [...new Set(hosts.map(siteFor))].filter((site) => !kept.includes(site)), kept };
  }

  return {
    fetch(input, init) {
      const { browserContext } = base.state as { browserContext?: { userAgent?: unknown } };
      const check = (url: URL) => {
        checkRefresh(api.name, base.sites, url, isAlone());
        const warning = isAlone() ? undefined : rotationWarning(base.sites, url);
        if (warning) api.warn(warning);
      };
      return fetchWith({ cookies, userAgent: browserContext?.userAgent, check }, input, init);
    },
    cookies(url) {
      if (!URL.canParse(String(url))) throw invalid('`cookies` needs an address, such as https://shop.example/.');
      return structuredClone(cookiesFor(cookies, new URL(url)));
    },
    async save(...more: never[]) {
      checkEnd('save', more);
      if (differences(cookiesIn(base.state), cookies).length === 0) return { saved: [], kept: [] };
      return locked(write);
    },
  };
}
