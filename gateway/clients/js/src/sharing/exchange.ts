// A request that waits in the browser, and its response.

import type { SiteRequest, SiteResponse } from './adapter.js';
import type { SiteAnswer } from './protocol/answers.js';
import type { RequestKind } from './protocol/cookie-rules.js';
import type { Seen } from './protocol/witness.js';

/** A response that waits in the browser. */
export interface Reply extends SiteResponse {
  /** In Base64. */
  body(): Promise<string>;
  pass(): Promise<void>;
  abort(): Promise<void>;
}

/** A request that waits in the browser, until one of the methods ends it. None of them throws. */
export interface Exchange extends Seen {
  kind: RequestKind;
  /** The frame or worker that has made it. */
  frame?: string;
  /** Set by the follower. A redirect inherits it. */
  changesUser?: boolean;
  /** Sends it, and gives the page the response. */
  pass(changed?: SiteRequest): Promise<void>;
  /** Sends it, and waits for the response's headers. The result is undefined if it has failed. */
  send(changed?: SiteRequest): Promise<Reply | undefined>;
  replay?: (answer: SiteAnswer) => Promise<void>;
  abort(): Promise<void>;
}
