// The credential cookies of one context: each has one state, and evidence from its format, the options and the store.

import type { Cookie } from '../../types.js';
import { ownerOf } from '../states.js';
import { type Reason, storedReasons } from '../treatments.js';
import { type Evidence, type RequestKind, type State, isShared, mayTravel } from './cookie-rules.js';
import type { WorkingCopy } from './copy.js';
import {
  type Families,
  type Family,
  familiesOf,
  familyKey,
  familyName,
  isCredentialFamily,
  isSentTo,
} from './families.js';
import { shapeOf } from './shapes.js';
import type { Named } from './suspicions.js';

/** The agent's options that say how cookies are treated. */
export interface CookieOptions {
  separate: string[];
  rotating: string[];
  isExclusive: boolean;
}

/** One family of the login. */
export interface Credential extends Named {
  key: string;
  state: State;
  /** What this agent has found out. */
  learned: Set<Reason>;
  /** The kinds of requests that need no further try. */
  tried: Set<RequestKind>;
}

/** A credential, and its cookies as the store or else the base has them. */
export interface Followed {
  credential: Credential;
  family: Family;
}

/** A credential enters the table when the base or the store has it, and never leaves. */
export class CredentialTable {
  readonly #copy: WorkingCopy;
  readonly #options: CookieOptions;
  readonly #credentials = new Map<string, Credential>();

  constructor(copy: WorkingCopy, options: CookieOptions) {
    this.#copy = copy;
    this.#options = options;
  }

  /** The families that the context has got from the store or given to it. */
  get base(): Families {
    return familiesOf(this.#copy.base.cookies);
  }

  /** The families that are stored now. */
  get stored(): Families {
    return familiesOf(this.#copy.given.cookies);
  }

  /** All credentials that the agent has followed. */
  get all(): Credential[] {
    return [...this.#credentials.values()];
  }

  /** The credential with a family's key. */
  get(key: string): Credential | undefined {
    return this.#credentials.get(key);
  }

  /** The credentials of the login, except at sites where the work has its own. */
  followed(): Followed[] {
    const copy = this.#copy;
    const stored = [...this.stored].filter(([, family]) => !copy.isIn(copy.superseded, this.siteOf(family)));
    const families = new Map([...this.base, ...stored].filter(([, family]) => isCredentialFamily(family)));
    return [...families]
      .map(([key, family]) => ({ credential: this.#enter(key, family), family }))
      .filter(({ credential }) => credential.state !== 'dropped' && !copy.isIn(copy.own, credential.site));
  }

  /** Those of them that a browser sends to a URL. */
  at(url: string): Followed[] {
    const address = new URL(url);
    return this.followed().filter(({ family }) => family.some((cookie) => isSentTo(cookie, address)));
  }

  /** The family by which a cookie is judged. Its stored value counts, because a guest's may have another format. */
  familyOf(cookie: Cookie): Family {
    return this.stored.get(familyKey(cookie)) ?? this.base.get(familyKey(cookie)) ?? [cookie];
  }

  /** The site that a family belongs to. */
  siteOf(family: Family): string {
    return this.#copy.siteOf(ownerOf(family[0] as Cookie));
  }

  /** All that is known of a family. */
  evidenceOf(family: Family): Evidence {
    const first = family[0] as Cookie;
    const names = [...new Set([familyName(first), ...family.map(({ name }) => name)])];
    const lists = this.#copy.sites.status(this.siteOf(family));
    const learned = this.get(familyKey(first))?.learned ?? [];
    return {
      shape: shapeOf(family),
      option: (['separate', 'rotating'] as const).find((it) => names.some((name) => this.#options[it].includes(name))),
      known: [...names.flatMap((name) => storedReasons(lists, name)), ...learned],
      isExclusiveTest: this.#options.isExclusive && this.#copy.isIsolated,
    };
  }

  /** Whether a family's changes go to the other agents. */
  isShared(family: Family): boolean {
    return isShared(this.evidenceOf(family));
  }

  /** Whether a family goes along when a response renews it together with a shared one. */
  mayTravel(family: Family): boolean {
    return mayTravel(this.evidenceOf(family), isCredentialFamily(family));
  }

  /** Notes that a response has renewed a family together with a shared one. It need not be a credential. */
  noteCompanion(family: Family): void {
    this.#enter(familyKey(family[0] as Cookie), family).learned.add('companion');
  }

  /** Whether any agent has seen that. Otherwise, a new stored value is what another agent has left at its end. */
  isCompanion(family: Family): boolean {
    return this.evidenceOf(family).known.includes('companion');
  }

  #enter(key: string, family: Family): Credential {
    const site = this.siteOf(family);
    const credential = this.get(key) ?? {
      key,
      site,
      name: familyName(family[0] as Cookie),
      state: 'following',
      learned: new Set(),
      tried: new Set(),
    };
    // The server may have named the host's site since.
    credential.site = site;
    this.#credentials.set(key, credential);
    return credential;
  }
}
