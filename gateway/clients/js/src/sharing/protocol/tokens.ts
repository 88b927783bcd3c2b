// Follows the tokens that a page's script holds. The page keeps its old ones, and each request leaves with the newest.
//
// A successor is found in two ways. A token that can be read in the storage is succeeded by the value in the same place
// of the stored login. Any other one, such as an encrypted one, is found by its hash in the stored responses.

import type { StorageState } from '../../types.js';
import {
  type Field, entryCredentials, entryFields, isCredential, isOpaque, isRefreshToken, isTokenName, stateFields,
} from '../credentials.js';
import type { SiteRequest } from '../adapter.js';
import { type Entries, type Entry, differingPlaces, entriesOf, hostOf } from '../states.js';
import {
  type Notes, type SiteAnswer, type StoredAnswer, answerFields, callOf, hashOf, notesOf, replayOf, successorIn,
} from './answers.js';
import type { WorkingCopy } from './copy.js';
import { type Purpose, type Sent, withValue } from './requests.js';

/** How many values of earlier versions and responses are remembered. */
const MAX_VALUES = 4_096;
const MAX_LINES = 64;
/** After so many rotations without a restore, the context gets one. */
const MAX_SPENT = 10_000;
/** Names of what a page notes beside its tokens. */
const TOKEN_FACT = /token|expir|issued|auth/i;

/** One refresh token and all that it has replaced. */
interface Line {
  site: string;
  /** Where, and in which field, its tokens are spent. */
  origin: string;
  field?: string;
  spent: Set<string>;
  /** Unknown if no name in the response says which value it is. */
  newest?: string;
  generation: number;
}

type Stored = Field & { host: string };

/** A request that may spend a credential. */
export interface Refresh {
  request: SiteRequest;
  purpose: Purpose;
  /** The field with the token, unless that is in a cookie. */
  token?: Sent;
  /** The site of its URL, and the one that has the credential. */
  site: string;
  holder: string;
  /** Whether it has a cookie that ordinary requests rotate, too. Then a new one does not prove a refresh. */
  isRolling: boolean;
}

/** What becomes of a refresh in its turn. `private` means that its token is not of the stored login. */
export type Plan =
  | { kind: 'private' | 'restore' }
  | { kind: 'replay'; answer: SiteAnswer; generation: number }
  | { kind: 'send'; request: SiteRequest; token?: string };

const indexes = new WeakMap<StorageState, Record<'byValue' | 'byPath', Map<string, Stored>>>();

/** The fields of a state that could be tokens. Of two with one value, a refresh token counts. */
function indexOf(state: StorageState) {
  let index = indexes.get(state);
  if (!index) {
    const fields = [...entriesOf(state).values()]
      .flatMap((entry) => entryFields(entry).map((field) => ({ ...field, host: entry.host })))
      .filter((field) => isCredential(field) || isOpaque(field.value));
    const byValue = new Map([...fields, ...fields.filter(isRefreshToken)].map((it) => [it.value, it]));
    indexes.set(state, (index = { byValue, byPath: new Map(fields.map((it) => [it.path, it])) }));
  }
  return index;
}

function trim(values: Set<string> | Map<string, unknown>): void {
  for (const value of values.keys()) if (values.size > MAX_VALUES) values.delete(value); else break;
}

export class Tokens {
  readonly #copy: WorkingCopy;
  #lines: Line[] = [];
  /** The places of tokens in versions since the context's own. Its pages may have got them in a response. */
  readonly #earlier = new Map<string, Stored>();
  /** The values of the stored responses. */
  readonly #issued = new Set<string>();
  /** The token that a page has just got. It may send that again before its response is stored. */
  #fresh?: string;
  readonly #latest = new Map<string, StoredAnswer>();

  constructor(copy: WorkingCopy) {
    this.#copy = copy;
  }

  get hasAnswers(): boolean {
    return this.#latest.size > 0;
  }

  /** Takes a site's stored responses, oldest first. */
  learn(site: string, answers: StoredAnswer[]): void {
    for (const answer of answers.filter((it) => it.generation > this.generationOf(site))) {
      this.#latest.set(site, answer);
      for (const { value } of answerFields(answer)) this.#issued.add(value);
      const { spent, field } = notesOf(answer);
      if (spent === undefined) continue;
      const { origin } = new URL(answer.url);
      const here = this.#lines.filter((it) => it.site === site && it.origin === origin);
      const line = here.find((it) => it.spent.has(spent) || hashOf(it.newest ?? '') === spent) ??
        here.find(({ newest }) => newest === undefined) ?? { site, origin, spent: new Set(), generation: 0 };
      Object.assign(line, { field: field ?? line.field, newest: successorIn(answer), generation: answer.generation });
      if (line.spent.add(spent).size > MAX_SPENT) this.#copy.superseded.add(site);
      this.#lines = [...this.#lines.filter((it) => it !== line), line].slice(-MAX_LINES);
    }
    trim(this.#issued);
  }

  /** Notes a response before its page gets it. */
  expect(answer: SiteAnswer): void {
    this.#fresh = successorIn(answer) ?? this.#fresh;
  }

  /** Remembers where the stored login has its tokens. */
  notePlaces(): void {
    const copy = this.#copy;
    for (const field of indexOf(copy.stored.state).byValue.values()) {
      const isToken = isCredential(field) || this.#issued.has(field.value);
      if (isToken && !copy.isIn(copy.superseded, copy.siteOf(field.host))) this.#earlier.set(field.value, field);
    }
    trim(this.#earlier);
  }

  /** Forgets the tokens of a login that the context no longer has: of these sites, or of all. */
  forget(sites?: string[]): void {
    const isGone = (site: string) => sites?.includes(site) ?? true;
    this.#lines = this.#lines.filter(({ site }) => !isGone(site));
    for (const [value, { host }] of this.#earlier) if (isGone(this.#copy.siteOf(host))) this.#earlier.delete(value);
    for (const site of this.#latest.keys()) if (isGone(site)) this.#latest.delete(site);
  }

  /** The generation of a site's newest known response, or 0. */
  generationOf(site: string): number {
    return this.#latest.get(site)?.generation ?? 0;
  }

  /** Recognizes a refresh before it leaves. `cookie` says what the request has of the login's cookies. */
  identify(request: SiteRequest, purpose: Purpose, cookie: 'rolling' | 'some' | 'none'): Refresh | undefined {
    const copy = this.#copy;
    const sent = purpose.fields.filter((it) => isOpaque(it.value) || isCredential(it));
    const isKnown = ({ value }: Sent) => {
      const stored = this.#placeOf(value);
      return (stored && (isRefreshToken(stored) || stored.name === 'rt')) || this.#lineOf(value) ||
        value === this.#fresh;
    };
    const vague = purpose.mayRefresh ? sent : [];
    const token = sent.find(isRefreshToken) ?? sent.find(isKnown) ??
      vague.find((it) => it.part !== 'headers' && (isCredential(it) || it.name === 'rt')) ??
      vague.find(({ value }) => this.#placeOf(value));
    if (!token && !(purpose.mayRefresh && cookie !== 'none')) return undefined;
    const site = copy.siteOf(hostOf(request.url));
    const pageHost = hostOf(request.headers.origin ?? request.headers.referer ?? '');
    const hosts = [token && this.#placeOf(token.value)?.host, token && pageHost];
    const holder = [...hosts.flatMap((host) => (host ? copy.siteOf(host) : [])), site].find((it) => copy.has(it));
    if (holder === undefined) return undefined;
    return { request, purpose, token, site, holder, isRolling: cookie === 'rolling' };
  }

  /** Decides with the newest state of the store, in the request's turn. */
  plan(refresh: Refresh, { canReplay, nowMs }: { canReplay: boolean; nowMs: number }): Plan {
    const copy = this.#copy;
    const { request, purpose, token, site, holder } = refresh;
    if (this.#isPrivate(refresh)) return { kind: 'private' };
    if (copy.isIn(copy.superseded, holder)) return { kind: 'restore' };
    const [line, latest] = [token && this.#lineOf(token.value), this.#latest.get(site)];
    const isUnseen = latest && latest.generation > (copy.shown.get(site) ?? 0);
    const isOfLine = latest && (notesOf(latest).spent === undefined || line?.generation === latest.generation);
    // Agents whose access tokens expire together would otherwise revoke each other's new ones.
    const answer = canReplay && purpose.onlyRefreshes && isUnseen && isOfLine && line?.newest !== (token?.value ?? '')
      ? replayOf(latest, callOf(request, purpose.fields), nowMs)
      : undefined;
    if (answer && latest) return { kind: 'replay', answer, generation: latest.generation };

    let changed: SiteRequest | undefined = this.withNewest(request, purpose.fields.filter((it) => it !== token), true);
    const newest = token && this.#newestOf(token.value);
    if (!token || newest === token.value || !this.#isSpentAt(refresh)) {
      return { kind: 'send', request: changed, token: token?.value };
    }
    changed = newest === undefined ? undefined : withValue(changed, token, newest);
    if (changed) return { kind: 'send', request: changed, token: newest };
    // Only the page can turn the stored state into a token. If it has that state already, its token gets a try.
    const isSavedSince = copy.sites.status(site).savedGeneration > (copy.shown.get(site) ?? 0);
    return isSavedSince ? { kind: 'restore' } : { kind: 'send', request, token: token.value };
  }

  /** A request with the successors of its access tokens. A site may revoke the old ones. */
  withNewest(request: SiteRequest, fields: Sent[], isRefresh = false): SiteRequest {
    return fields.filter(({ part }) => isRefresh || part === 'headers').reduce((changed, field) => {
      const newest = this.#atSamePlace(field.value);
      const isSuccessor = newest && newest.value !== field.value && this.#issued.has(newest.value);
      return (isSuccessor && !isRefreshToken(newest) && withValue(changed, field, newest.value)) || changed;
    }, request);
  }

  /** The notes for a response that other agents must know of; none if it has issued nothing. */
  notesFor(refresh: Refresh, sent: string | undefined, answer: SiteAnswer, hasNewCookie: boolean): Notes | undefined {
    const { request, purpose, token } = refresh;
    const [successor, fields] = [successorIn(answer), answerFields(answer)];
    const issues = purpose.mayRefresh && fields.some((it) => isCredential(it) && !this.#placeOf(it.value));
    const isInCookies = hasNewCookie && purpose.onlyRefreshes && !refresh.isRolling;
    const call = purpose.onlyRefreshes && (issues || isInCookies) ? callOf(request, purpose.fields) : undefined;
    const rotatesCookie = isInCookies || (hasNewCookie && (issues || purpose.pattern === 'own'));
    if (!token || sent === undefined) return rotatesCookie ? { call } : undefined;
    const stored = this.#placeOf(token.value);
    const isNamed = isRefreshToken(token) || (stored && isRefreshToken(stored));
    const isReplaced = successor === undefined
      ? issues && !isNamed && !stored && !fields.some(({ value }) => value === sent)
      : successor !== sent && (isNamed || token.part !== 'headers');
    if (isReplaced) return { call, spent: hashOf(sent), field: encodeURIComponent(token.name) };
    return issues || rotatesCookie ? { call } : undefined;
  }

  /** Whether a page can be expected to store a response's tokens. */
  expectsEntries({ token, holder }: Refresh, answer: SiteAnswer): boolean {
    const entries = [...entriesOf(this.#copy.part(this.#copy.base, holder)).values()];
    const keepsTokens = entries.some((it) => it.kind !== 'cookies' && entryCredentials(it).length > 0);
    return answerFields(answer).some(isCredential) && (token !== undefined || keepsTokens);
  }

  /** The places in which a page has stored a response, and none of its other changes. Empty if it has not yet. */
  placesOf({ token, holder }: Refresh, answer: SiteAnswer, entries: Entries): string[] {
    const base = entriesOf(this.#copy.part(this.#copy.base, holder));
    const changed = differingPlaces(entries, base).flatMap((place) => entries.get(place) ?? [])
      .filter((entry) => !this.isOutdated(entry));
    const issued = answerFields(answer).filter((it) => isCredential(it) || it.name === 'access').map((it) => it.value);
    const has = (entry: Entry, values: string[]) => values.some((value) =>
      entry.text.includes(value) || entryFields(entry).some((it) => it.value === value));
    const [successor, isHidden] = [successorIn(answer), token && !this.#placeOf(token.value)];
    const showing = changed.filter((entry) => has(entry, issued));
    const isShown = changed.some((entry) => has(entry, successor === undefined || !token ? issued : [successor]));
    const hiding = changed.filter((entry) =>
      isHidden && !isShown && (base.has(entry.place) || isTokenName(entry.name)) &&
      entryFields(entry).some(({ value }) => isOpaque(value) && !issued.includes(value) &&
        value.length >= (successor ?? token?.value ?? '').length));
    if (!isShown && hiding.length === 0) return [];
    const facts = changed.filter((entry) => TOKEN_FACT.test(entry.name) && entryCredentials(entry).length === 0);
    return [...new Set([...showing, ...hiding, ...facts].map(({ place }) => place))];
  }

  /** The stored entries with the newest token, for a page that is gone before it has stored the response. */
  substituted({ holder }: Refresh, sent: string | undefined, answer: SiteAnswer): Entries {
    const successor = successorIn(answer);
    if (sent === undefined || successor === undefined) return new Map();
    const entries = [...entriesOf(this.#copy.part(this.#copy.stored.state, holder)).values()];
    return new Map(entries.filter(({ text }) => text.includes(sent)).map((entry) => {
      const replace = (text: string) => text.split(sent).join(successor);
      const item = JSON.parse(replace(JSON.stringify(entry.item))) as object;
      return [entry.place, { ...entry, item, text: replace(entry.text) }];
    }));
  }

  /** Whether an entry has a token that a refresh has replaced. */
  isOutdated(entry: Entry): boolean {
    return entryFields(entry).some(({ value }) => isOpaque(value) && this.#isReplaced(value));
  }

  /** Whether a refresh of any agent has given this value to a page. */
  isIssued(value: string): boolean {
    return this.#issued.has(value) || this.#earlier.has(value) || this.#lineOf(value) !== undefined;
  }

  /** Whether a token is known to belong to the stored login. */
  isOfLogin(value: string): boolean {
    return this.#placeOf(value) !== undefined || this.isIssued(value) || value === this.#fresh;
  }

  #isReplaced(value: string): boolean {
    const line = this.#lineOf(value);
    return line !== undefined && line.newest !== value;
  }

  #placeOf(value: string): Stored | undefined {
    return indexOf(this.#copy.base).byValue.get(value) ?? this.#earlier.get(value);
  }

  #lineOf(value: string): Line | undefined {
    const hash = this.#lines.length > 0 ? hashOf(value) : '';
    return this.#lines.findLast((it) => it.newest === value || it.spent.has(hash));
  }

  #atSamePlace(value: string): Stored | undefined {
    const [copy, field] = [this.#copy, this.#placeOf(value)];
    if (!field || copy.isIn(copy.superseded, copy.siteOf(field.host))) return undefined;
    return indexOf(copy.stored.state).byPath.get(field.path);
  }

  /** The token that works in the place of this one; none if it is spent and its successor unknown. */
  #newestOf(value: string): string | undefined {
    const saved = this.#atSamePlace(value)?.value ?? value;
    const line = this.#lineOf(saved);
    return line ? line.newest : saved;
  }

  /** A successor goes only where its predecessor was spent. A sign-out gets it too, so that it ends the login. */
  #isSpentAt({ request, purpose, token }: Refresh): boolean {
    const line = token && this.#lineOf(token.value);
    if (!line) return purpose.mayRefresh;
    const isField = line.field ? line.field === encodeURIComponent(token.name) : purpose.mayRefresh;
    return isField && line.origin === new URL(request.url).origin;
  }

  #isPrivate({ token, site, holder }: Refresh): boolean {
    const copy = this.#copy;
    if (!token) return copy.isIn(copy.own, holder);
    if (this.#placeOf(token.value) || this.#lineOf(token.value)) return false;
    if (copy.isIsolated && token.value !== this.#fresh) {
      const fields = stateFields({ ...copy.part(copy.base, holder), cookies: [] });
      const mayHide = fields.some((it) => !isCredential(it) && it.value.length >= token.value.length);
      if (!mayHide || fields.some(isRefreshToken)) return true;
    }
    // Otherwise it is taken for a token that the stored login hides.
    return [holder, site].some((it) => copy.isIn(copy.signedIn, it) || copy.isIn(copy.granted, it));
  }
}
