// Three agents in the practice shop: once with PSP Edge, and once with Playwright's storageState file.

import { startShop } from './shop.mjs';

/** @import { Browser, BrowserContext, Page } from '../js/node_modules/playwright-core/index.js' */
/** @import { PSP } from '../js/dist/index.js' */
/** @typedef {Awaited<ReturnType<typeof startShop>>} Shop */
/** @typedef {(work: (context: BrowserContext) => Promise<void>) => Promise<void>} Agent Runs `work` logged in. */
/** @typedef {Shop['counts'] & { views: string[][] }} Outcome `views` has what each agent saw in each round. */

/** What an agent sees instead of its orders. */
export const LOGGED_OUT = 'logged out';
const AGENTS = 3;
const ROUNDS = ['At the start', 'After the token expires', 'After it expires again'];

/** @type {(page: Page) => Promise<void>} */
async function login(page) {
  await page.getByLabel('Password').fill('sesame');
  await page.getByText('Sign in').click();
  await page.getByText('Sign out').waitFor();
}

/** @type {(page: Page, shop: Shop) => Promise<string>} */
async function readOrders(page, shop) {
  const load = async () => {
    await page.goto(`${shop.url}/orders`);
    await page.getByRole('button').waitFor();
    return (await page.getByRole('heading').allTextContents())[0];
  };
  // The demo expires tokens early, so even a refresh can bring an expired one. A second load then refreshes again.
  return (await load()) ?? (await load()) ?? LOGGED_OUT;
}

/**
 * Each agent calls `use`. The first one logs in, and the others wait for that login.
 * @param {{ psp: PSP, name: string, browser: Browser }} parts
 * @returns {(shop: Shop) => Promise<Agent>}
 */
export const withPspEdge = ({ psp, name, browser }) => async ({ url }) => {
  const check = (/** @type {Page} */ page) => page.getByText('Sign out').isVisible();
  return (work) => psp.use(name, browser, { url, check, login }, work);
};

/**
 * One login is saved in a file, and each agent loads that file.
 * @param {{ path: string, browser: Browser }} parts
 * @returns {(shop: Shop) => Promise<Agent>}
 */
export const withFile = ({ path, browser }) => async ({ url }) => {
  const page = await browser.newPage();
  await page.goto(url);
  await login(page);
  await page.context().storageState({ path });
  await page.close();
  return async (work) => {
    const context = await browser.newContext({ storageState: path });
    await work(context).finally(() => context.close());
  };
};

/**
 * Runs the agents in a new shop, and prints what they see. The shop expires its access tokens after each round.
 * @param {(shop: Shop) => Promise<Agent>} prepare
 * @returns {Promise<Outcome>}
 */
export async function runAgents(prepare) {
  const shop = await startShop();
  /** @type {string[][]} */
  const views = [];
  /** @type {Page[]} */
  const pages = [];
  const play = async () => {
    for (const round of ROUNDS) {
      if (views.length > 0) shop.expire();
      const seen = await Promise.all(pages.map((page) => readOrders(page, shop)));
      views.push(seen);
      const cells = seen.map((view, index) => `agent ${index + 1}: ${view}`.padEnd(22));
      console.log(`  ${round.padEnd(26)}${cells.join('')}`.trimEnd());
    }
  };
  try {
    const agent = await prepare(shop);
    // The rounds begin when the last agent has its page, and all agents keep their contexts until the end.
    let begin = () => {};
    const played = new Promise((resolve) => (begin = () => resolve(play())));
    await Promise.all(Array.from({ length: AGENTS }, () => agent(async (context) => {
      if (pages.push(await context.newPage()) === AGENTS) begin();
      await played;
    })));
  } finally {
    shop.stop();
  }
  const { logins, refreshes, reuses } = shop.counts;
  console.log(`  The shop counted: logins ${logins}, refreshes ${refreshes}, reused refresh tokens ${reuses}.`);
  return { ...shop.counts, views };
}
