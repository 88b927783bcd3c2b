// `fetch`: translates between the Fetch standard's types and the JSON of the route.

import { isUtf8 } from 'node:buffer';
import { invalid, members, unexpected } from './errors.js';
import type { FetchOptions, FetchResponse } from './hosted-types.js';
import type { Transport } from './transport.js';

const NULL_BODY_STATUSES = [204, 205, 304];
/** A redacted name is no longer valid, and `Headers` would throw. */
const HEADER_NAME = /^[\w!#$%&'*+.^`|~-]+$/;
const ADVICE = {
  body_too_large: 'Send a smaller body, or upload the file in a page with `connect`.',
  credential_shown: 'Ask the site for a response without it.',
  host_not_allowed: 'If a redirect has led there, the site has received the request.',
  hosts_required: 'Then send the request again.',
  site_failed: 'Check the URL, and that the site works.',
};

/** The body of a request or a response, as the route carries it. */
interface Content {
  headers: Record<string, string>;
  body: string;
  encoding: 'utf8' | 'base64';
}

interface Fetched extends Content {
  url: string;
  status: number;
  needsLogin?: string;
}

/** `Response` encodes a body and adds its `Content-Type`, exactly as `fetch` does. */
async function contentOf({ headers, body }: FetchOptions): Promise<Content> {
  let message: Response;
  try {
    message = new Response(body, { headers });
  } catch {
    // The cause would quote a header, which may be a secret.
    throw invalid('The option `headers` is invalid: pass names and values without line breaks, as for `fetch`.');
  }
  const bytes = Buffer.from(await message.arrayBuffer());
  const encoding = isUtf8(bytes) ? 'utf8' : 'base64';
  return { headers: Object.fromEntries(message.headers), body: bytes.toString(encoding), encoding };
}

/** The constructor of `Response` takes no URL, and no status such as 999, which some sites send. */
function withFields(response: Response, fields: Partial<FetchResponse>): FetchResponse {
  const clone = () => withFields(Response.prototype.clone.call(response), fields);
  for (const [name, value] of Object.entries({ ...fields, clone })) Object.defineProperty(response, name, { value });
  return response;
}

function responseOf({ url, status, headers, body, encoding, needsLogin }: Fetched, requested: string): FetchResponse {
  const response = new Response(NULL_BODY_STATUSES.includes(status) ? null : Buffer.from(body, encoding), {
    status: status >= 200 && status <= 599 ? status : 500,
    headers: Object.entries(headers).filter(([name]) => HEADER_NAME.test(name)),
  });
  return withFields(response, { url, status, redirected: url !== requested, needsLogin });
}

/** Sends one request through a login's hosted browser. */
export async function fetchWithLogin(
  transport: Transport,
  name: string,
  address: string | URL,
  options: FetchOptions,
): Promise<FetchResponse> {
  if (!URL.canParse(String(address))) {
    throw invalid('The second argument of `fetch` must be a whole URL, such as https://shop.example/orders.');
  }
  const url = new URL(address).href;
  const { redirect, signal } = options;
  const method = options.method?.toUpperCase() ?? 'GET';
  if (['GET', 'HEAD'].includes(method) && (options.body ?? null) !== null) {
    throw invalid(`A ${method} request cannot have a body: pass a \`method\` such as POST.`);
  }
  const answer = await transport.send({
    method: 'POST',
    name,
    route: '/fetch',
    headers: { 'Content-Type': 'application/json' },
    body: JSON.stringify({ url, method, redirect, ...(await contentOf(options)) }),
    reachesSite: true,
    advice: ADVICE,
    signal,
  });
  const fetched = members(answer.text);
  if (typeof fetched.status !== 'number' || typeof fetched.body !== 'string') {
    throw unexpected(answer.node, answer.status);
  }
  return responseOf(fetched as unknown as Fetched, url);
}
