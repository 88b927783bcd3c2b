// How agents treat a credential and why, and how a site's lists `rotating` and `steady` store that.
//
// Both lists hold names of cookies. Beside those, they hold notes of the form `NAME=REASON`. No cookie has `=` in its
// name, so older agents neither match nor replace a note. The console shows these texts, so the file imports nothing.

/** A `shared` credential goes to all agents. Each agent keeps its own `separate` one. A `steady` one never changed. */
export type Kind = 'shared' | 'separate' | 'steady';

/** The reasons for a treatment. If several are stored for a name, the first one counts. */
export const TREATMENTS = {
  separate: { kind: 'separate', why: 'the option `separate` names it' },
  rotating: { kind: 'shared', why: 'the option `rotating` names it' },
  refused: { kind: 'shared', why: 'the site refused a value that it had replaced for another agent' },
  token: { kind: 'shared', why: 'it is a refresh token, or holds one' },
  framework: { kind: 'separate', why: "it has the format of a web framework's session" },
  sealed: { kind: 'shared', why: 'its format or name suggests that it seals tokens' },
  code: { kind: 'shared', why: "the site's server set it for an authorization code" },
  refresh: { kind: 'shared', why: 'a refresh replaced it' },
  companion: { kind: 'shared', why: 'the site renews it together with a shared cookie' },
  readable: { kind: 'separate', why: 'it changes, but is readable and holds no refresh token' },
  state: { kind: 'separate', why: "it holds a page's state" },
  opaque: { kind: 'separate', why: 'it changes, but nothing shows that old values stop working' },
  replaced: { kind: 'shared', why: 'the site replaces it on ordinary requests' },
  short: { kind: 'shared', why: "it is replaced, and too short to hold a page's state" },
  storage: { kind: 'shared', why: "it is a refresh token in the page's storage" },
  unchanged: { kind: 'steady', why: 'it has not been seen to change' },
} as const satisfies Record<string, { kind: Kind; why: string }>;

/** A key of `TREATMENTS`. */
export type Reason = keyof typeof TREATMENTS;

/** A site's two lists. The server drops the oldest entries of a full one. */
export interface Lists {
  rotating?: string[];
  steady?: string[];
}

/** One credential of a site, for people. */
export interface Treatment {
  name: string;
  kind: Kind;
  why: string;
}

const ORDER = Object.keys(TREATMENTS) as Reason[];
/** What no agent can tell from a cookie's value. It is kept in `rotating`, which does not fill up with traces. */
const LASTING: Reason[] = [
  'separate',
  'rotating',
  'refused',
  'code',
  'refresh',
  'companion',
  'readable',
  'state',
  'opaque',
];

/** The name of the credential that an entry of a list is about. */
export function nameIn(entry: string): string {
  return entry.replace(/=.*/s, '');
}

/** The list and the entry that store a reason. */
export function entryOf(name: string, reason: Reason): { list: keyof Lists; entry: string } {
  if (reason === 'replaced') return { list: 'rotating', entry: name };
  if (reason === 'unchanged') return { list: 'steady', entry: name };
  return { list: LASTING.includes(reason) ? 'rotating' : 'steady', entry: `${name}=${reason}` };
}

/** The reasons that are stored for a name, the decisive one first. */
export function storedReasons(lists: Lists, name: string): Reason[] {
  return ORDER.filter((reason) => {
    const { list, entry } = entryOf(name, reason);
    return lists[list]?.includes(entry);
  });
}

/** What agents have found out about a site's credentials, by name. */
export function treatmentsOf(lists: Lists): Treatment[] {
  const entries = [...(lists.rotating ?? []), ...(lists.steady ?? [])];
  const names = [...new Set(entries.map(nameIn))].sort();
  return names.flatMap((name) => {
    const [reason] = storedReasons(lists, name);
    return reason ? [{ name, ...TREATMENTS[reason] }] : [];
  });
}

/** Whether agents pass on a cookie that the site replaces on ordinary requests. */
export function hasRotatingCookie(lists: Lists): boolean {
  return treatmentsOf(lists).some(({ name, kind }) => kind === 'shared' && lists.rotating?.includes(name));
}
