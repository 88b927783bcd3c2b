// The engine's warnings. They name the tenant's sites, so they go to its agents and never to the operator's log.

import { members } from '../../errors.js';
import { LOGIN_NAME, MAX_WARNINGS } from '../messages.js';
import { withName } from '../placeholder.js';
import { leasedSession } from './outside.js';

const UNKNOWN_NAME = '<name>';
let naming: Promise<string> | undefined;

/** The name of the leased login, or else its id. */
async function loadName(): Promise<string> {
  const { connection, name } = leasedSession();
  const { text } = await connection.transport.send({ method: 'GET', name, path: '/entries' });
  const login = members(text) as { name?: string | null; id: string };
  return login.name ?? login.id;
}

/** A text of the engine, with the login's name in the place of the placeholder. */
export async function named(text: string): Promise<string> {
  if (withName(text, '') === text) return text;
  return withName(text, await (naming ??= loadName().catch(() => UNKNOWN_NAME)));
}

/** Throws an error of the engine with a `named` message. */
export async function throwNamed(error: Error): Promise<never> {
  error.message = await named(error.message);
  throw error;
}

/** The latest different warnings, each with the time at which it last occurred. */
export class Warnings {
  #entries: { text: string; at: number }[] = [];

  add(warning: string): void {
    const text = warning.replace(`Session "${LOGIN_NAME}": `, '');
    const others = this.#entries.filter((entry) => entry.text !== text);
    this.#entries = [...others, { text, at: performance.now() }].slice(-MAX_WARNINGS);
  }

  /** Those that have occurred since a time of `performance.now`. */
  since(time: number): Promise<string[]> {
    return Promise.all(this.#entries.filter(({ at }) => at >= time).map(({ text }) => named(text)));
  }
}
