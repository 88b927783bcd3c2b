// What agents do at the rotating site, with a browser and without one.

/** Opens the site in a new tab, and waits until it is logged in. */
export async function open(context, { url }) {
  const page = await context.newPage();
  await page.goto(url, { waitUntil: 'commit' });
  await page.getByText('Sign out').waitFor();
  return page;
}

/** Whether a call of the site's API works. A restore loads the page again, and then the call is repeated. */
export async function call(page) {
  for (let attempt = 1; ; attempt++) {
    try {
      await page.getByText('Sign out').waitFor();
      return await page.evaluate('api()');
    } catch (error) {
      if (attempt === 10 || !/context was destroyed|Failed to fetch|api is not defined/.test(error)) throw error;
    }
  }
}

/** The callbacks of `refresh` for a site, and a test of a state. */
export function withoutBrowser({ url, mode }, agent = 'plain') {
  const tokensOf = (state) => JSON.parse(state.origins[0]?.localStorage[0].value ?? '{}');
  const headersOf = (state) => ({
    'User-Agent': agent,
    Authorization: `Bearer ${tokensOf(state).access}`,
    Cookie: state.cookies.map(({ name, value }) => `${name}=${value}`).join('; '),
  });
  async function post(path, state) {
    const body = JSON.stringify({ token: tokensOf(state).refresh });
    const response = await fetch(url + path, { method: 'POST', headers: headersOf(state), body });
    if (!response.ok) throw new Error(`${path} answered with ${response.status}`);
    const localStorage = [{ name: 'tokens', value: await response.text() }];
    const cookies = response.headers.getSetCookie().map((line) => {
      const [name, value] = line.split(/[=;]/);
      const flags = { httpOnly: line.includes('HttpOnly'), secure: false, sameSite: 'Lax' };
      return { name, value, domain: new URL(url).hostname, path: '/', expires: -1, ...flags };
    });
    return { cookies, origins: mode === 'cookies' ? [] : [{ origin: url, localStorage }] };
  }
  return {
    renew: (state) => post('/api/refresh', state),
    login: () => post('/api/login', { cookies: [], origins: [] }),
    works: async (state) => 'user' in (await (await fetch(`${url}/api/me`, { headers: headersOf(state) })).json()),
  };
}
