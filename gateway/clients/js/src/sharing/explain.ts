// Says in a few sentences when a login last worked, what ended it, and what fixes it.
//
// `psp-edge why`, the MCP server, the engine's errors and the console all show this text, so the file imports nothing.

/** A page that a login opens, and a selector that it has only while it is logged in. */
export interface Check {
  url: string;
  until?: string;
  /** The names of the headers that a gate in front of the site may need. */
  headers?: string[];
}

/** A stored report. */
export interface Sighting {
  time: string;
  status: string;
  url?: string;
  cause?: string;
  agent?: string;
  key?: string;
  inferred: boolean;
}

/** What agents have seen at one host of a site. Without `host`, it is about the whole site. */
export interface SiteHost {
  host?: string;
  check?: Check;
  worked?: Sighting;
  failed?: Sighting;
  failing: boolean;
}

/** A site in the response of `GET /sites`. */
export interface SiteFacts {
  stored?: boolean;
  health?: string;
  reason?: string;
  ends?: string;
  reported?: string;
  hosts?: SiteHost[];
}

/** What is known of a login. */
export interface LoginFacts {
  name: string;
  sites: Record<string, SiteFacts>;
  /** Its origins and cookie domains. They give the address of a site that no agent has visited. */
  addresses?: string[];
  /** How the reader starts the commands. Default: `npx --no psp-edge`. */
  program?: string;
  /** Milliseconds since 1970. */
  now?: number;
}

/** The state of the login at one site, or at one of its hosts. */
export interface Explanation {
  site: string;
  /** The host, or else the site. */
  place: string;
  health: string;
  text: string;
  /** The command that fixes the login, or that finds out whether it works. */
  command?: string;
}

/** The words that the engine reports, and what each means. */
export const CAUSES = {
  check: "the login's check failed",
  cleared: 'the site cleared its credential',
  login_failed: 'an attempt to log in again failed',
  logout: 'an agent logged out',
  not_portable: 'it is not portable, because its tokens are bound to a key that cannot be exported (DPoP)',
  password_form: 'the site asked for a password',
  refresh_refused: 'the site refused to refresh its token',
  sign_in_offer: 'the page offered to sign in',
  sign_in_page: 'the site redirected to its sign-in page',
  unauthorized: 'the site responded with status 401',
};
export type Cause = keyof typeof CAUSES;

const ORDER = ['needs_login', 'ends_soon', 'unknown', 'ok'];
const UNITS = [['day', 86_400], ['hour', 3_600], ['minute', 60], ['second', 1]] as const;

/** Other clients choose these texts, so they must not move a terminal's cursor or begin a line. */
const plain = (text: string) => text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, ' ');

const argument = (name: string) => (name.startsWith('-') ? `-- ${name}` : name);

function when(time: string, now: number): string {
  const seconds = (Date.parse(time) - now) / 1000;
  const [unit, size] = UNITS.find(([, it]) => Math.abs(seconds) >= 2 * it) ?? UNITS[3];
  const relative = new Intl.RelativeTimeFormat('en').format(Math.trunc(seconds / size), unit);
  return `${relative} (${time.slice(0, 16).replace('T', ' ')} UTC)`;
}

function witness({ agent, key }: Sighting): string {
  return `${agent ? `Agent "${agent}"` : 'An agent'}${key ? ` with the API key "${key}"` : ''}`;
}

/** What a report has seen, as a clause. */
export function causeOf({ cause = '', url }: Pick<Sighting, 'cause' | 'url'>): string {
  const what = Object.entries(CAUSES).find(([word]) => word === cause)?.[1] ?? 'an agent reported it as logged out';
  return plain(url ? `${what} at ${url}` : what);
}

/** An address as one word that no shell interprets. */
function shellSafe(address: string): string {
  if (/^[\w.:/@+-]*[?#][\w.:/@+?&=#%-]*$/.test(address)) return `"${address}"`;
  const page = address.replace(/[?#].*/s, '');
  return /^[\w.:/@+-]*$/.test(page) ? page : (/^https?:\/\/[\w.:-]+/.exec(page)?.[0] ?? 'URL');
}

/** The command that logs in again. `login` knows a stored `until`. */
export function loginCommand({ name, program = 'npx --no psp-edge' }: Omit<LoginFacts, 'sites'>, address: string) {
  return `${program} login ${argument(name)} ${shellSafe(address)}`;
}

/** The page at which a person logs in. The site's own name is the last choice: it may be production's. */
function addressOf({ addresses = [], sites }: LoginFacts, site: string, host?: SiteHost): string {
  const known = [...(host ? [host] : []), ...(sites[site]?.hosts ?? [])]
    .flatMap((it) => it.check?.url ?? it.worked?.url ?? it.failed?.url ?? []);
  const own = addresses.filter((it) => `.${it.replace(/^\w+:\/\/|:\d+$/g, '')}`.endsWith(`.${site}`));
  return known[0] ?? own.find((it) => it.includes('://')) ?? own.find((it) => !it.startsWith('.')) ??
    own.sort((a, b) => b.length - a.length)[0]?.slice(1) ?? site;
}

function latest(hosts: SiteHost[], kind: 'worked' | 'failed'): Sighting | undefined {
  return hosts.flatMap((host) => host[kind] ?? []).sort((a, b) => b.time.localeCompare(a.time))[0];
}

/** The sentences for a health that no stored failure explains. */
function fromStatus({ health, reason, ends, reported, stored }: SiteFacts, now: number): string {
  const end = ends ? when(ends, now) : '';
  if (reason === 'interrupted') return 'needs a login: a refresh was interrupted, so its token may be spent.';
  if (health === 'needs_login' && reason === 'end') return `needs a login: its credentials expired ${end}.`;
  if (health === 'needs_login') {
    return `needs a login: a logout was saved or reported${reported ? ` ${when(reported, now)}` : ''}.`;
  }
  if (!stored && !reported) return 'is not stored: a save has removed it.';
  if (health === 'ends_soon') return `expires ${end}.`;
  if (reason === 'reported') return 'worked when it was last used.';
  const unseen = 'no agent has confirmed that its present credentials work.';
  return health === 'ok' ? `has not expired yet, but ${unseen} They expire ${end}.` : `is stored, but ${unseen}`;
}

function explainSite(facts: LoginFacts, site: string, status: SiteFacts): Explanation[] {
  const { name, now = Date.now(), program = 'npx --no psp-edge' } = facts;
  const { hosts = [], health = 'unknown', reason } = status;
  const lastWorked = (among: SiteHost[], time = latest(among, 'worked')?.time) =>
    (time ? ` It was last seen working ${when(time, now)}.` : '');
  const about = (place: string, text: string) => ({ site, place, text: plain(`"${name}" at ${place} ${text}`) });
  const check = `${program} check ${argument(name)}`;

  const failures = hosts.flatMap((host): Explanation[] => {
    const { failed, failing } = host;
    if (!failing || !failed || (failed.status === 'unknown' && health === 'needs_login')) return [];
    const isClear = failed.status === 'needs_login';
    const worked = lastWorked(hosts.filter((it) => it === host || !it.host || !host.host));
    const text = `${isClear ? 'needs a login' : 'may be logged out'}: ${causeOf(failed)}. ` +
      `${witness(failed)} saw that ${when(failed.time, now)}.${worked || ' No agent has seen it working.'}`;
    const address = addressOf(facts, site, host);
    // Without `--url`, the command visits only stored pages.
    const visit = host.check || !host.host ? check : `${program} check --url ${shellSafe(address)} ${argument(name)}`;
    const command = isClear ? loginCommand(facts, address) : visit;
    return [{ ...about(host.host ?? site, text), health: failed.status, command }];
  });
  if (failures.length > 0) {
    const others = hosts.some((it) => it.failing && !it.host) ? [] : hosts.filter((it) => !it.failing && it.worked);
    return [...failures, ...others.flatMap((it) =>
      (it.host ? { ...about(it.host, `has not failed.${lastWorked([it])}`), health: 'ok' } : []))];
  }

  // The server sees no site of a login that its client encrypts.
  const isGone = !status.stored && !status.reported;
  const isSeen = health === 'ok' && reason === 'reported';
  const earlier = latest(hosts, 'failed');
  const isOverwritten = (health === 'needs_login' && reason === 'reported') || (isGone && hosts.length > 0);
  const undo = ' The history names the key of each save, and ' +
    `\`${program} rollback --to last-good ${argument(name)}\` undoes a mistaken one.`;
  const text = fromStatus(status, now) + lastWorked(hosts, isSeen ? status.reported : undefined) +
    (isOverwritten ? undo : '') +
    (earlier?.status === 'needs_login' ? ` Its last failure was ${when(earlier.time, now)}: ${causeOf(earlier)}.` : '');
  const address = addressOf(facts, site);
  const needsPerson = isGone || (['needs_login', 'ends_soon'].includes(health) && reason !== 'interrupted');
  const place = hosts.length > 1 ? site : address.replace(/^\w+:\/\/|(:\d+)?(\/.*)?$/g, '');
  return [{ ...about(place, text), health, command: needsPerson ? loginCommand(facts, address) : check }];
}

/** Explains the sites that matter, the worst first. Those without a report or an expiry rarely do. */
export function explain(facts: LoginFacts): Explanation[] {
  const all = Object.entries(facts.sites);
  const telling = all.filter(([, it]) => it.reason !== 'none' || it.hosts?.length);
  const chosen = [telling, all.filter(([, it]) => it.stored)].find((list) => list.length > 0) ?? all;
  return chosen.flatMap(([site, status]) => explainSite(facts, site, status))
    .sort((a, b) => ORDER.indexOf(a.health) - ORDER.indexOf(b.health));
}
