// Matches the option `refresh`. A pattern is a glob as in Playwright: `**`, `*`, `{a,b}`, and `\` to escape.

/** The expression for a glob; none if its braces do not match. */
export function compile(pattern: string): RegExp | undefined {
  const glob = pattern.replace(/^https?:\/\/[^/*]+(?=\/)/, (origin) =>
    origin.toLowerCase().replace(origin.startsWith('https') ? /:443$/ : /:80$/, ''));
  // The path of a pattern must not be found in a query, as in /log?failed=/api/refresh.
  const pathEnd = /[?=]/.test(glob) ? 0 : glob.lastIndexOf('/');
  let depth = 0;
  const source = glob.replace(/\\.|(?<=\/)\*{2,}\/|\*+|\W/g, (part, offset: number) => {
    const [any, segment] = offset < pathEnd ? ['[^?]*', '[^/?]*'] : ['.*', '[^/]*'];
    if (part.startsWith('**')) return part.endsWith('/') ? `(?:${any}/)?` : any;
    if (part === '*') return segment;
    if (part === '{' || part === '}') {
      depth += part === '{' ? 1 : -1;
      return part === '{' ? '(?:' : ')';
    }
    return part === ',' && depth > 0 ? '|' : part.slice(-1).replace(/\W/, '\\$&');
  });
  try {
    return new RegExp(`^${source}$`);
  } catch {
    return undefined;
  }
}

/** A URL without its query, which may hold a token or change with each request. */
export function endpointOf(url: string): string {
  return url.replace(/[?#].*/s, '');
}

/** Whether a pattern matches a URL, with its query or without. */
export function matches(pattern: string, url: string): boolean {
  const expression = compile(pattern);
  return expression !== undefined && (expression.test(url) || expression.test(endpointOf(url)));
}
