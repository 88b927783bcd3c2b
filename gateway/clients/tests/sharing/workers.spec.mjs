// For Playwright Test, in a project that has psp-edge: four workers are logged in at once, and the token rotates.

import { readdirSync, writeFileSync } from 'node:fs';
import { expect, test } from 'psp-edge/test';

const baseURL = process.env.SITE;
test.use({ baseURL, launchOptions: { executablePath: process.env.CHROMIUM } });

async function meet(place, worker) {
  writeFileSync(`${place}-${worker}`, '');
  const arrived = () => readdirSync('.').filter((name) => name.startsWith(place)).length;
  await expect.poll(arrived, { timeout: 120_000, intervals: [50] }).toBe(4);
}

test.describe(() => {
  test.use({
    login: {
      name: 'workers',
      refresh: '**/api/refresh',
      check: (page) => page.getByText('Sign out').isVisible(),
      login: (page) => page.getByText('Sign in').click(),
    },
  });
  for (const worker of [0, 1, 2, 3]) {
    test(`worker ${worker} stays logged in`, async ({ page }) => {
      await page.goto('/');
      await page.getByText('Sign out').waitFor();
      await meet('opened', worker);
      await fetch(`${baseURL}/control/expire`);
      await meet('expired', worker);
      expect(await page.evaluate('api()')).toBe(true);
    });
  }
});

test.describe(() => {
  test.use({ login: 'workers' });
  test('the name alone is enough', async ({ page }) => {
    await page.goto('/');
    await page.getByText('Sign out').waitFor();
  });
});
