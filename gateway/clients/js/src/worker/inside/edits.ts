// What a CDP client does to cookies and storage itself. The browser does not tell that apart from what a site does.

import type { Duplex, Writable } from 'node:stream';
import * as ws from 'ws';
import { SOCKET_OPTIONS } from '../../cli/cdp-relay.js';
import { members } from '../../errors.js';
import { type Entry, hostOf, relatedTo } from '../../sharing/states.js';
import { ignore } from '../../tabs.js';

/** Longer commands carry files. */
const MAX_COMMAND_BYTES = 2 ** 22;
const MAY_EDIT = /cookie|storage/i;
const SCRIPT_METHODS = /^Runtime\.(evaluate|callFunctionOn)$|^Page\.addScriptToEvaluateOnNewDocument$/;
const WRITES = /Storage\.setItem|assign\(\s*[\w.]*Storage|(Storage(\.\w+|\[[^\]]*\])|document\.cookie)\s*=(?!=)/;
const CLEARS = /(local|session)Storage\.clear\(/;
const REMOVES = /(local|session)Storage\.removeItem\(/;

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

/** A script is judged by its text, which includes its arguments. */
function runningScript(method: string, text: string, shown: string[]): Edit {
  const writes = WRITES.test(text);
  if (method.startsWith('Page.')) return { givesToAll: writes };
  const clears = CLEARS.test(text);
  const removesSome = REMOVES.test(text);
  return {
    given: writes ? shown : [],
    removes: ({ origin = '', name }) => shown.includes(origin) && (clears || (removesSome && text.includes(name))),
  };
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

/** Shows `take` the commands on a client's connection that may be edits, before the browser gets them. */
export function watchEdits(socket: Duplex, take: (text: string) => void): void {
  // The types of `ws` lack its parser of frames.
  const { Receiver } = ws as unknown as { Receiver: new (options: object) => Writable };
  const receiver = new Receiver({ isServer: true, maxPayload: SOCKET_OPTIONS.maxPayload, skipUTF8Validation: true });
  receiver.on('error', ignore).on('message', (data: Buffer) => {
    const text = data.length > MAX_COMMAND_BYTES ? '' : String(data);
    try {
      if (MAY_EDIT.test(text)) take(text);
    } catch {
      // The browser refuses a malformed command, too.
    }
  });
  // The parser unmasks its input in place.
  socket.prependListener('data', (chunk: Buffer) => receiver.write(Buffer.from(chunk)));
}
