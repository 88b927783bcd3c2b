// Turns audit records into sentences. A record is three signed texts, so each kind is recognized by a pattern.

import type { Schema } from '../../api/client';
import { exactDuration, money, plural } from '../../ui/format';

/** The texts of an audit record. */
export type Act = Pick<Schema<'AuditRecord'>, 'by' | 'what' | 'on'>;

/** The names of keys, the hosts of webhooks and the titles of plans, by their ids. */
export type Names = ReadonlyMap<string, string>;

/** A sentence. If it is about a login, that login's name stands between `text` and `end`. */
export interface Sentence {
  text: string;
  login?: string;
  end: string;
}

type Predicate = string | { text: string; login: string };
type Rule = [pattern: RegExp, say: (...groups: string[]) => Predicate];

const CONFIGURED_KEY = '0'.repeat(16);
const SESSION_KEY = /^session [0-9a-f-]{36}$/;
const PERSON = /^(single sign-on|e-mail sign-in) of /;
const LOGIN_VERBS = new Map([
  ['session.delete', 'deleted'],
  ['session.undelete', 'undeleted'],
  ['session.erase', 'erased'],
  ['session.rollback', 'rolled back'],
  ['session.restore', 'restored a backup of'],
  ['lock.break', 'broke the lock of'],
  ['browser.view', 'opened the live view of a browser with'],
  ['browser.login', 'opened a browser to renew'],
  ['hosts.set', 'set the allowed hosts of'],
  ['hosts.remove', 'dropped the list of allowed hosts of'],
]);
const DENIALS = new Map([
  ['forbidden', 'without permission'],
  ['out_of_scope', 'outside the key’s logins'],
  ['residency', 'outside the tenant’s regions'],
]);

/** Enough of an id to tell things apart whose names are gone. */
export const shortId = (id: string) => id.slice(0, 8);

/** The id under which `Names` has a plan's title. */
export const planId = (plan: string) => `plan ${plan}`;

const dollars = (micro: string) => money(Number(micro), { exact: true });
const aboutLogin = (words: string, login: string) => ({ text: `${words} the login `, login });

/** JSON as words. The server may have cut it, so it is not parsed. */
const settings = (json: string) =>
  json
    .replace(/[{}"]/g, '')
    .replace(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`)
    .replaceAll(':null', ' off')
    .replaceAll(':', ' ')
    .replaceAll(',', ', ') || 'none';

const withoutNulls = (json: string) => json.replace(/"\w+":null,/g, '').replace(/,"\w+":null/, '');

/** The names that these records, the oldest first, give to keys and webhooks. They outlast both. */
export function namesIn(records: Act[], known: Names = new Map()): Names {
  const names = new Map(known);
  for (const { what, on } of records) {
    const [id = '', second = '', ...rest] = on.split(', ');
    if (what === 'key.make') names.set(id, rest.join(', '));
    if (what === 'webhook.add') names.set(id, second);
    if (what !== 'key.rotate') continue;
    const successor = second.replace('its place takes ', '');
    const name = names.get(id) ?? names.get(successor);
    if (name !== undefined) names.set(id, name).set(successor, name);
  }
  return names;
}

/** The ids of the keys and webhooks that a record mentions. */
export function idsIn({ by, what, on }: Act): string[] {
  const target = /^(key|webhook)\.\w+$/.test(what) ? on.split(', ', 1) : [];
  return [...(by.match(/(?<=key )[0-9a-f]{16}/g) ?? []), ...target].filter((id) => id !== CONFIGURED_KEY);
}

function keyName(id: string, names: Names): string {
  const name = names.get(id);
  if (id === CONFIGURED_KEY) return 'key in the cluster’s configuration';
  if (name && SESSION_KEY.test(name)) return 'key named after a login';
  return `key ${name ? `“${name}”` : shortId(id)}`;
}

function subject(by: string, names: Names): string {
  const [, id, member] = /^key ([0-9a-f]{16}) of (.*)$/s.exec(by) ?? [];
  if (id) return `${member} (${keyName(id, names)})`;
  if (PERSON.test(by)) return by.replace(PERSON, '');
  return by
    .replace(/key ([0-9a-f]{16})/g, (_, id: string) => `the ${keyName(id, names)}`)
    .replace(/^./, (first) => first.toUpperCase());
}

const TENANT_RULES: Rule[] = [
  [/^title (.*)/s, (title) => `changed the tenant’s title to “${title}”`],
  [/^teams (\d+)$/, (teams) => `set the number of teams to ${teams}`],
  [/^(limits|retention) null$/, (what) => `reset the ${what} to the plan’s`],
  [/^(limits|retention|copies) (\{.*)/, (what, json) => `changed the ${what} to: ${settings(json)}`],
  [/^suspended true$/, () => 'suspended the tenant'],
  [/^suspended false$/, () => 'ended the tenant’s suspension'],
  [/^member (.*), "(\w+)"$/s, (name, role) => `gave ${name} the role ${role}`],
  [/^no member (.*)/s, (name) => `removed the member ${name}`],
  [/^spending cap null$/, () => 'removed the spending cap'],
  [/^spending cap (\d+)$/, (cap) => `set the spending cap to ${dollars(cap)}`],
  [/^spending cap refuses use true$/, () => 'made the spending cap apply to existing logins, too'],
  [/^spending cap refuses use false$/, () => 'made the spending cap apply only to new logins'],
  [/^alerts \[]$/, () => 'removed the spending alerts'],
  [/^alerts \[(.*)]$/, (list) => `set the spending alerts to ${list.split(',').map(dollars).join(', ')}`],
  [/^copies follow plan true$/, () => 'made the copies follow the plan'],
  [/^copies follow plan false$/, () => 'made the copies independent of the plan'],
  [/^e-mail sign-in true$/, () => 'turned on sign-in by e-mail'],
  [/^e-mail sign-in false$/, () => 'turned off sign-in by e-mail'],
  [/^access log true$/, () => 'turned on the access log'],
  [/^access log false$/, () => 'turned off the access log'],
  [/^idle limit of browsers 0$/, () => 'removed the idle limit of browsers'],
  [
    /^idle limit of browsers (\d+)$/,
    (seconds) => `set the idle limit of browsers to ${exactDuration(+seconds * 1000)}`,
  ],
  [/^chosen retention (null|\{[^\d]*})$/, () => 'chose the longest retention that the plan allows'],
  [/^chosen retention (\{.*)/, (json) => `chose the retention: ${settings(withoutNulls(json))}`],
  [/^ceiling null$/, () => 'removed the ceiling'],
  [/^ceiling (\d+)$/, (amount) => `set the ceiling to ${dollars(amount)}, plus what the account has paid`],
  [/^approved true$/, () => 'allowed all members to open live views'],
  [/^approved false$/, () => 'allowed only the founder to open live views'],
  [/^closing$/, () => 'closed the account'],
  [/^reopened$/, () => 'reopened the account'],
  [/^joined$/, () => 'joined the team'],
  [/^erased$/, () => 'erased the tenant'],
  [/^regions \[]$/, () => 'allowed all regions'],
  [/^regions \[(.*)]$/, (list) => `limited the tenant to ${plural(list.split(',').length, 'region')}`],
];

function apply(rules: Rule[], text: string): Predicate | undefined {
  const [pattern, say] = rules.find(([pattern]) => pattern.test(text)) ?? [];
  return pattern && say?.(...pattern.exec(text)!.slice(1));
}

function counted(item: string): string {
  const [times, what = ''] = item.split(' ');
  return `${LOGIN_VERBS.get(what) ?? `did ${what} to`} ${plural(Number(times), 'more login')}`;
}

function predicate({ by, what, on }: Act, names: Names): Predicate | undefined {
  const planTitle = (plan: string) => names.get(planId(plan)) ?? plan;
  const planRules: Rule[] = [
    [/^plan (.*)/, (plan) => `changed the plan to ${planTitle(plan)}`],
    [/^chosen plan (.*)/, (plan) => `chose the plan ${planTitle(plan)}`],
  ];
  if (what === 'tenant.change') return apply([...planRules, ...TENANT_RULES], on) ?? `changed the tenant: ${on}`;
  if (what === 'key.make' && by.startsWith('single sign-on of ')) return 'signed in with single sign-on';
  if (what === 'key.make' && by.startsWith('e-mail sign-in of ')) return 'signed in by e-mail';
  const verb = LOGIN_VERBS.get(what);
  if (verb) return apply([[/^([0-9a-f-]{36})/, (id) => aboutLogin(verb, id)]], on);
  const webhook = (id: string) => `the webhook ${names.has(id) ? `to ${names.get(id)}` : shortId(id)}`;
  // An owner can give a key any name, so no sentence concludes a key's purpose or scope from it.
  const rules: Rule[] = [
    [
      /^key\.make \w+, "(\w+)"[^,]*, session ([0-9a-f-]{36})$/,
      (role, id) => aboutLogin(`created a key with the role ${role}, named after`, id),
    ],
    [
      /^key\.make \w+, "(\w+)"( for [^ ,]+|)( noDelete|)(?: from (\d+) address ranges?)?, (.*)/s,
      (role, prefix, noDelete, ranges, name) => {
        const origin = ranges ? `, limited to ${plural(Number(ranges), 'address range')}` : '';
        return `created the key “${name}” with the role ${role}${prefix}${noDelete && ', which cannot delete'}${origin}`;
      },
    ],
    [/^key\.rotate (\w+)/, (id) => `rotated the ${keyName(id, names)}`],
    [/^key\.revoke (\w+)/, (id) => `revoked the ${keyName(id, names)}`],
    [/^session\.reveal ([0-9a-f-]{36}), .*, (\w+)$/, (id, kind) => aboutLogin(`viewed a ${kind} value of`, id)],
    [/^session\.counted (.*)/, (list) => list.split(', ').map(counted).join(' and ')],
    [/^webhook\.add \S+, (.*)/, (host) => `added a webhook to ${host}`],
    [/^webhook\.remove (\S+)/, (id) => `removed ${webhook(id)}`],
    [/^webhook\.test (\S+)/, (id) => `tested ${webhook(id)}`],
    [/^webhook\.resume (\S+)/, (id) => `resumed ${webhook(id)}`],
    [/^ledger\.correct (-?\d+) \S+ (.*)/s, (amount, why) => `booked a correction of ${dollars(amount)}: ${why}`],
    [/^tenant\.sign-up -$/, () => 'created the account'],
    [/^tenant\.sign-up (.*)/, (terms) => `created the account, and accepted the terms at ${terms}`],
    [/^billing\.open checkout$/, () => 'opened the form for a new card'],
    [/^billing\.open portal$/, () => 'opened the billing details'],
    [/^billing\.open (\d{4}-\d\d)$/, (month) => `opened the tax invoice for ${month}`],
    [/^billing\.pay (\d{4}-\d\d)$/, (month) => `asked to pay early for ${month}`],
    [/^billing\.link /, () => 'linked the account to another customer at Stripe'],
    [/^sealing-key\.rotate /, () => 'replaced the tenant’s encryption keys'],
    [
      /^denied (\w+), (\d+) times$/,
      (code, times) => `made ${plural(Number(times), 'refused call')} ${DENIALS.get(code) ?? `(${code})`}`,
    ],
    // Versions 0.1.0 and 0.2.0 wrote these into the log of the tenant `default`.
    [/^plan\.put (.*)/, (plan) => `saved the plan ${plan}`],
    [/^tenant\.make (.*)/, (tenant) => `created the tenant ${tenant}`],
  ];
  return apply(rules, `${what} ${on}`);
}

/** Says who did what. A record of an unknown kind keeps its own words. */
export function sentenceOf(act: Act, names: Names): Sentence {
  const [, what, code, on = ''] = /^(\S+) failed (\w+): (.*)/s.exec(`${act.what} ${act.on}`) ?? [];
  if (what && code && act.what.endsWith(' failed')) {
    const tried = sentenceOf({ by: act.by, what, on }, names);
    const outcome = code === 'outcome_unknown' ? 'May have failed' : `Failed (${code.replaceAll('_', ' ')})`;
    return { ...tried, text: `${outcome}: ${tried.text}` };
  }
  const said = predicate(act, names) ?? `did “${act.what}” on ${act.on}`;
  const { text, login } = typeof said === 'string' ? { text: said, login: undefined } : said;
  const [, day, time] = (login && / at (\S+)T(\d\d:\d\d)/.exec(act.on)) || [];
  return { text: `${subject(act.by, names)} ${text}`, login, end: day ? ` on ${day} at ${time} UTC.` : '.' };
}
