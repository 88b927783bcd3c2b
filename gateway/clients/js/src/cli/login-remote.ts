// A login by a person who is not at this machine, and so has neither a window nor a terminal.

import type { BrowserContext } from 'playwright-core';
import { identityOf } from '../identity.js';
import { isEmpty } from '../sharing/states.js';
import type { Identity, StorageState } from '../types.js';
import { type Found, type WindowOptions, observe } from './login-window.js';
import { cancelled, unlessCancelled } from './signals.js';

/** The person's side of such a login. */
export interface RemotePerson {
  /** Starts an empty browser for a login to these sites. */
  start(identity: Identity | undefined, sites: string[]): Promise<BrowserContext>;
  /** Lets the person use the browser. Resolves if the person says that the login is done. */
  handOver(): Promise<unknown>;
  /** Ends the person's input, because the login is about to be read. */
  takeBack(): void;
  /** Asks a question, and returns whether the person said yes. */
  confirm(question: string): Promise<boolean>;
}

/**
 * Waits for the person in a browser with the stored identity. That stays: agents must not adopt a worker's. Only a
 * first login gets this browser's, which is all that the site knows, but not the size of the person's screen.
 */
export async function fromRemote(
  url: string,
  { state, sites }: { state: StorageState; sites: string[] },
  options: WindowOptions & { remote: RemotePerson },
): Promise<Found> {
  const context = await options.remote.start(identityOf(state), sites);
  const found = await unlessCancelled(observe(context, url, options), options.signal);
  const isFirst = isEmpty(state) && !identityOf(state);
  const browserContext = isFirst ? { ...found.state.browserContext, viewport: undefined } : state.browserContext;
  return { ...found, state: { ...found.state, browserContext } };
}

/** Asks before a login in doubt is saved, or an unconfirmed one replaces the `working` sites. Throws on a no. */
export async function confirmGuess(remote: RemotePerson, doubt: string | undefined, working: string[]): Promise<void> {
  const reasons = [
    doubt && `You may not be logged in: ${doubt}.`,
    working.length > 0 && `The stored login of ${working.join(', ')} may still work, and the new one is unconfirmed.`,
  ].filter(Boolean);
  if (reasons.length > 0 && !(await remote.confirm(reasons.join(' ')))) throw cancelled();
}
