// Finds the console's pages by following its links, so that no list can leave a new page out.

import { navigate, visit } from './browser.mjs';

/** A name for an address, the same for all logins, tenants, webhooks and months. */
function pageName({ pathname, searchParams }) {
  const path = pathname.replace(/\/(logins|tenants|webhooks|invoices)\/[^/]+/, '/$1/one');
  return [...path.split('/').slice(2), searchParams.get('tab')].filter(Boolean).join('-') || 'first';
}

/** Opens each page that links lead to from `starts`, and yields its name while it is shown. */
export async function* eachPage(page, starts = ['/console']) {
  const found = new Map();
  const add = (address) => {
    const url = new URL(address, page.url());
    if (!found.has(pageName(url))) found.set(pageName(url), url.href);
  };
  starts.forEach(add);
  for (const [name, address] of found) {
    await navigate(page, address);
    // Loading each address as a bookmark takes much longer.
    if (process.env.RARE) await visit(page, address);
    (await page.locator('a[href^="/console"]').evaluateAll((links) => links.map((link) => link.href))).forEach(add);
    yield name;
  }
}
