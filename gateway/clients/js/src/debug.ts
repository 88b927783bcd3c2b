// The log of PSP_DEBUG. No line has a header, a body, a query or a stored value.

/** A longer segment of a path could be a token, unless it is made of words. */
const PLAIN_SEGMENT = /^([\w.~-]{0,15}|([._-]?[A-Z]?[a-z]{2,15}(?![a-z])){1,6})$/;

/** A site's URL without anything that may be secret. */
export function masked(url: string): string {
  if (!URL.canParse(url)) return '';
  const { origin, pathname } = new URL(url);
  return origin + pathname.split('/').map((segment) => (PLAIN_SEGMENT.test(segment) ? segment : '*')).join('/');
}

/** Writes a line to standard error, if the variable is set. */
export const debug = /^(|0|n|no|f|false|off)$/i.test(process.env.PSP_DEBUG ?? '') ? undefined : (text: string) => {
  process.stderr.write(`psp-edge ${new Date().toISOString().slice(11, -1)} ${text.replace(/\p{Cc}/gu, ' ')}\n`);
};
