// Decides which sites a hosted browser adds to its login. A site that agents merely read stays out of it.

import { siteAt } from '../../cli/sites.js';
import type { Exchange } from '../../sharing/exchange.js';
import type { NewSites } from '../../sharing/options.js';
import { isRepeatable } from '../../sharing/pages.js';
import { type Purpose, isSignInPage } from '../../sharing/protocol/requests.js';

const TICKET_NAME = /^(\w+_)?(token|ticket|otp|jwt)$|^(login|auth|magic)Token$/i;
const TICKET_PATH = /magic|auth|verify|callback/i;

/** Whether a tab's navigation is a step of a sign-in, although it has no password. */
function isStepOfSignIn({ request: { url } }: Exchange, { fields }: Purpose): boolean {
  const hasTicket = fields.some(({ name, part }) => part === 'url' && TICKET_NAME.test(name));
  const hasTicketInPath = TICKET_PATH.test(new URL(url).pathname) && !isRepeatable(url);
  return isSignInPage(url) || hasTicket || hasTicketInPath;
}

/** The sites that belong to the login, beside the stored ones. None ever leaves. */
export class LoginSites implements NewSites {
  readonly #sites = new Set<string>();
  #hasAll = false;

  has(host: string): boolean {
    return this.#hasAll || this.#sites.has(siteAt(host));
  }

  /** Adds the site of a host or URL. */
  add(address: string): void {
    this.#sites.add(siteAt(address));
  }

  addAll(): void {
    this.#hasAll = true;
  }

  note(exchange: Exchange, purpose: Purpose): void {
    const { url, headers } = exchange.request;
    if (exchange.changesUser || (exchange.tab && isStepOfSignIn(exchange, purpose))) this.add(url);
    // A page keeps the tokens that it gets from another site.
    if (exchange.changesUser && exchange.kind === 'script') this.add(headers.origin ?? headers.referer ?? url);
  }
}
