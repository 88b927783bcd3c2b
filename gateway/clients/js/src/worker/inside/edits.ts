// What a CDP client does to cookies and storage itself. The browser does not tell that apart from what a site does.

import { members } from '../../errors.js';
import { type Entry, hostOf, relatedTo } from '../../sharing/states.js';
import { mayWrite } from './scripts.js';

/** Longer commands carry files. */
const MAX_COMMAND_BYTES = 2 ** 22;
const MAY_EDIT = /cookie|storage/i;
const SCRIPT_METHODS = /^Runtime\.(evaluate|callFunctionOn)$|^Page\.addScriptToEvaluateOnNewDocument$/;
const WRITES_COOKIE = /document\.cookie\s*=(?!=)/;

interface GivenCookie {
  name?: string;
  url?: string;
  domain?: string;
  expires?: number;
}

interface Parameters extends GivenCookie {
  browserContextId?: string;
  cookies?: GivenCookie[];
  origin?: string;
  storageKey?: string;
  storageTypes?: string;
  storageId?: { securityOrigin?: string; storageKey?: string };
  key?: string;
}

/** The effect of one command. */
export interface Edit {
  /** The hosts or URLs to which it gives cookies or storage. */
  given?: string[];
  /** It installs a script that writes to each later page. */
  givesToAll?: boolean;
  removes?: (entry: Entry) => boolean;
  /** The text of a script that it runs, with its arguments. */
  script?: string;
}

/** What a command's effect depends on. */
export interface Place {
  sharedContext?: string;
  /** The origins that the client's tabs show. */
  shown: string[];
}

const addressOf = ({ domain, url }: GivenCookie) => domain ?? url ?? '';
const isExpired = ({ expires = -1 }: GivenCookie) => expires >= 0 && expires * 1000 < Date.now();
const isCookie = ({ kind }: Entry) => kind === 'cookies';
const isCookieAt = (address: string, entry: Entry) => isCookie(entry) && relatedTo([hostOf(address)])(entry.host);

function removing(cookies: GivenCookie[]): Edit['removes'] {
  return (entry) => cookies.some((cookie) => cookie.name === entry.name && isCookieAt(addressOf(cookie), entry));
}

/** Playwright and Puppeteer remove a cookie by setting an expired one. */
function settingCookies(cookies: GivenCookie[]): Edit {
  const given = cookies.filter((cookie) => !isExpired(cookie)).map(addressOf);
  return { given, removes: removing(cookies.filter(isExpired)) };
}

function clearingOrigin(address: string, types = ''): Edit {
  const hasType = (type: string) => types.includes(type) || types.includes('all');
  const isCleared = (entry: Entry) =>
    entry.host === hostOf(address) && hasType(entry.kind === 'indexedDB' ? 'indexeddb' : 'local_storage');
  return {
    removes: (entry) => (isCookie(entry) ? hasType('cookies') && isCookieAt(address, entry) : isCleared(entry)),
  };
}

function runningScript(method: string, text: string, shown: string[]): Edit {
  const writesCookie = WRITES_COOKIE.test(text);
  if (method.startsWith('Page.')) return { givesToAll: writesCookie || mayWrite(text) };
  return { given: writesCookie ? shown : [], script: text };
}

/** What a command does to the shared context. */
export function editOf(text: string, { sharedContext, shown }: Place): Edit {
  const { method = '', params = {} } = members(text) as { method?: string; params?: Parameters };
  if ((params.browserContextId ?? sharedContext) !== sharedContext) return {};
  if (SCRIPT_METHODS.test(method)) return runningScript(method, text, shown);
  const origin = params.storageId?.securityOrigin ?? params.storageId?.storageKey ?? '';
  switch (method) {
    case 'Storage.setCookies':
    case 'Network.setCookies':
      return settingCookies(params.cookies ?? []);
    case 'Network.setCookie':
      return settingCookies([params]);
    case 'Network.deleteCookies':
      return { removes: removing([params]) };
    case 'Storage.clearCookies':
    case 'Network.clearBrowserCookies':
      return { removes: isCookie };
    case 'Storage.clearDataForOrigin':
    case 'Storage.clearDataForStorageKey':
      return clearingOrigin(params.origin ?? params.storageKey ?? '', params.storageTypes);
    case 'DOMStorage.setDOMStorageItem':
      return { given: [origin] };
    case 'DOMStorage.clear':
      return clearingOrigin(origin, 'local_storage');
    default:
      return {};
  }
}

/** The text of a client's message, if that may be an edit. */
export function suspectText(message: Buffer): string | undefined {
  const text = message.length > MAX_COMMAND_BYTES ? '' : String(message);
  return MAY_EDIT.test(text) ? text : undefined;
}
