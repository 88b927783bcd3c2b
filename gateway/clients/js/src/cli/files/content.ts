// Tells whether a file can hold a login. The server detects and checks its form, but takes any JSON object as a
// document: a stray `package.json` would become a session, and a logged-out state would replace a login.

/** Members whose entries are a login, in any of the forms. */
const HOLDS_ENTRIES = /^(cookies|local_?storage|session_?storage|indexed_?db|opfs|encryptedFields)$/i;
/** The deepest cookies are those of a jar in a pool of Crawlee. */
const MAX_DEPTH = 8;

/** The text of a file in UTF-8 or UTF-16, with or without a byte order mark. */
export function textOf(bytes: Buffer): string {
  const [first, second] = bytes;
  if (first === 0xfe || first === 0) return new TextDecoder('utf-16be').decode(bytes);
  return new TextDecoder(first === 0xff || second === 0 ? 'utf-16le' : 'utf-8').decode(bytes);
}

function isFilled(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && Object.keys(value).length > 0;
}

function isCookie(value: object): boolean {
  const fields = Object.keys(value).map((field) => field.toLowerCase());
  return fields.includes('value') && ['domain', 'host', 'host_key', 'url'].some((field) => fields.includes(field));
}

/** Steel lists the sites of a logged-out browser, each with empty storage. */
function hasContent(value: unknown): boolean {
  return isFilled(value) && Object.values(value).some((entry) => typeof entry !== 'object' || isFilled(entry));
}

function hasEntries(value: unknown, depth: number): boolean {
  if (!isFilled(value) || depth > MAX_DEPTH) return false;
  const isHeaderOfHar = typeof value.name === 'string' && /^(set-)?cookie$/i.test(value.name) && 'value' in value;
  const hasPasskeys = Array.isArray(value.credentials) && value.credentials.length > 0 && 'cookies' in value;
  return isHeaderOfHar || hasPasskeys || isCookie(value) || Object.entries(value).some(([member, inner]) =>
    (HOLDS_ENTRIES.test(member) && hasContent(inner)) || hasEntries(inner, depth + 1));
}

/** Whether a text has no cookies and no storage, and is no exported document. In case of doubt, the server decides. */
export function lacksLogin(text: string): boolean {
  let value: unknown;
  try {
    value = JSON.parse(text);
  } catch {
    return text.split(/[\r\n]/).every((line) => /^(#(?!HttpOnly_)|$)/i.test(line.trim()));
  }
  if (typeof value === 'string' || Array.isArray(value)) return value.length === 0;
  const isExported = isFilled(value) && typeof value.id === 'string' && typeof value.checksum === 'string';
  return !isExported && !hasEntries(value, 0);
}

/** Whether `load` may have written a text, so that another `load` may replace it. */
export function isLoginFile(text: string, format: string): boolean {
  if (/^# (Netscape )?HTTP Cookie File/.test(text)) return true;
  try {
    const value: unknown = JSON.parse(text);
    if (Array.isArray(value)) return value.every((it) => isFilled(it) && 'name' in it && 'value' in it);
    return hasEntries(value, 0) || (isFilled(value) && (Array.isArray(value.cookies) || 'sessionData' in value));
  } catch {
    return format === 'cookie-header' && /^[^\s=]+=.*\n?$/.test(text);
  }
}
