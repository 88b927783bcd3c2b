// Reads `--context`: the options of Playwright's `newContext` that get a browser through a gate in front of a site.

import type { BrowserContextOptions } from 'playwright-core';
import { invalid } from '../errors.js';
import { readText } from '../text-files.js';

/** The login has its own identity, and its state. */
const OPTIONS = ['extraHTTPHeaders', 'httpCredentials', 'proxy', 'ignoreHTTPSErrors', 'clientCertificates'];
const EXAMPLE = '{"extraHTTPHeaders": {"X-Gate": "VALUE"}}';

/** No error quotes what was given: it may be a password. */
function textOf(given: string): string {
  if (given.trimStart().startsWith('{')) return given;
  try {
    return readText(given);
  } catch (error) {
    const { code } = error as { code?: string };
    throw invalid(`The file of --context cannot be read (${code}). Give a file, or JSON such as '${EXAMPLE}'.`);
  }
}

function parsed(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    throw invalid(`--context is not JSON. Write it as in '${EXAMPLE}'.`);
  }
}

function checkValues({ httpCredentials, extraHTTPHeaders = {} }: Record<string, unknown>): void {
  const isText = (value: unknown) => typeof value === 'string';
  const { username, password } = Object(httpCredentials) as Record<string, unknown>;
  if (httpCredentials !== undefined && ![username, password].every(isText)) {
    throw invalid('httpCredentials in --context is invalid. Write it as {"username": "NAME", "password": "VALUE"}.');
  }
  if (isText(extraHTTPHeaders) || !Object.values(Object(extraHTTPHeaders) as object).every(isText)) {
    throw invalid(`extraHTTPHeaders in --context is invalid. Write it as in '${EXAMPLE}'.`);
  }
}

/** The options in a JSON text, or in the file of that name. */
export function contextOptionsIn(given: string): BrowserContextOptions {
  const options = parsed(textOf(given));
  if (typeof options !== 'object' || options === null || Array.isArray(options)) {
    throw invalid(`--context is no JSON object. Write it as in '${EXAMPLE}'.`);
  }
  const unknown = Object.keys(options).find((name) => !OPTIONS.includes(name));
  if (unknown !== undefined) throw invalid(`--context has no option "${unknown}": use ${OPTIONS.join(', ')}.`);
  checkValues({ ...options });
  return options;
}

/** The option for the user and the password in a URL, if it has them. */
export function credentialsIn(url: string): BrowserContextOptions {
  const { username, password, origin } = new URL(url);
  if (!username) return {};
  return {
    httpCredentials: { username: decodeURIComponent(username), password: decodeURIComponent(password), origin },
  };
}
