// The address of a login's own page: what is kept of a URL, and when two URLs are one page. It has no I/O.

const SECRET_WORD = /token|secret|pass|pwd|auth(?!or$)|sess|nonce|ticket|otp|jwt|credential|hash|[cx]srf/i;
const SECRET_ENDING = /(key|sid|sig|signature|code|tok|^pw|^pin)$/i;
/** A parameter that tells a page to do something. */
const ACTION = /^_?(action|act|do|cmd|command|op|method)$/i;
/** A shorter value is no token, unless its name says so. */
const TOKEN = /^[\w+=~-]{16,}$/;
const WORDS = /^([_-]*[A-Z]?[a-z]{2,24}(?![a-z])|[_-]\d{1,4}(?!\d)){1,8}$/;
/** A fragment that is the route of a single-page application. */
const ROUTE = /^#!?\//;
/** A visit to such a page could end the login. */
const SIGN_OUT = /(log|sign)[_-]?(out|off)/i;

type Parameter = [name: string, value: string];

function decoded(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

function hasSecret(text: string): boolean {
  const pieces = decoded(text).split(/[\s/:.,|?&]/);
  return pieces.some((piece) => TOKEN.test(piece) && !WORDS.test(piece));
}

function isSecret([name, value]: Parameter): boolean {
  if (SECRET_WORD.test(name) || SECRET_ENDING.test(name) || hasSecret(name)) return true;
  // Base64 has these two characters. A query spells the second one as a space.
  const asOnePiece = value.replace(/[/ ]/g, '_');
  const inner = new URLSearchParams(/\?(.*)/s.exec(value)?.[1]?.replaceAll('?', '&'));
  const hasSecretName = [...inner.keys()].some((key) => SECRET_WORD.test(key) || SECRET_ENDING.test(key));
  return value.includes('@') || hasSecret(value) || hasSecret(asOnePiece) || hasSecretName;
}

/** The query with some of its parameters, spelled as they were. */
function queryWith(search: string, isKept: (parameter: Parameter) => boolean): string {
  const pairs = search.slice(1).split('&');
  const kept = pairs.filter((pair) => [...new URLSearchParams(pair)].some(isKept));
  return kept.length > 0 ? `?${kept.join('&')}` : '';
}

function addressWith(url: string, isKept: (parameter: Parameter) => boolean): string {
  if (!URL.canParse(url)) return '';
  const { origin, pathname, search, hash } = new URL(url);
  const [route = '', ...routeQuery] = hash.split('?');
  const isRoute = ROUTE.test(route) && !route.includes('=') && !hasSecret(route.slice(1));
  const fragment = isRoute ? route + queryWith(`?${routeQuery.join('?')}`, isKept) : '';
  return origin + pathname.replace(/;.*/s, '') + queryWith(search, isKept) + fragment;
}

/** A URL without its user, and without the parts of its query and fragment that look like secrets. */
export function withoutSecrets(url: string): string {
  return addressWith(url, (parameter) => !isSecret(parameter));
}

/** The names of the parameters that `withoutSecrets` drops, as far as those may be shown. */
export function secretNamesIn(url: string): string[] {
  const secrets = [...new URL(url).searchParams].filter(isSecret);
  return secrets.map(([name]) => (hasSecret(name) ? '*' : name));
}

/** Whether a page can be opened again and again. A path that looks like a secret may be a link for logging in. */
export function isRepeatable(url: string): boolean {
  const { pathname, search, hash } = new URL(withoutSecrets(url));
  return !hasSecret(pathname) && !SIGN_OUT.test(pathname + search + hash);
}

/**
 * The page to store for one that an agent has opened. No person has chosen it, so it keeps only parameters that name a
 * route. One with a number may name an action, as in `add-to-cart=12`.
 */
export function pageToLearn(url: string): string {
  if (!isRepeatable(url)) return frontPageOf(url);
  const isRoute = ([name, value]: Parameter) => !ACTION.test(name) && /^[^\d\s]+$/.test(value);
  return addressWith(url, (parameter) => isRoute(parameter) && !isSecret(parameter));
}

/** The page at the top of a URL's origin. */
export function frontPageOf(url: string): string {
  return `${new URL(url).origin}/`;
}

/** The page of the first folder in a URL's path. An application may live there, as at `/admin/`. */
export function topFolderOf(url: string): string | undefined {
  const { origin, pathname } = new URL(url);
  const folder = /^\/[^/]+\//.exec(pathname)?.[0];
  return folder && origin + folder;
}

function identityOf(url: string): string {
  const { origin, pathname, searchParams } = new URL(withoutSecrets(url));
  searchParams.sort();
  return `${origin}${pathname.replace(/\/$/, '')}?${searchParams.toString()}`;
}

/** Whether two URLs ask the site for the same page. A request has no fragment, so that does not count. */
export function isSamePage(one: string, other = ''): boolean {
  const isPage = (url: string) => /^https?:/.test(url) && URL.canParse(url);
  return isPage(one) && isPage(other) && identityOf(one) === identityOf(other);
}

/** Whether a page has another one's address in its query, to return there later. */
export function returnsTo(url: string, other: string): boolean {
  if (!URL.canParse(url)) return false;
  const addresses = [...new URL(url).searchParams.values()].filter((value) => /^(\/|https?:)/.test(value));
  return addresses.some((address) => URL.canParse(address, url) && isSamePage(new URL(address, url).href, other));
}
