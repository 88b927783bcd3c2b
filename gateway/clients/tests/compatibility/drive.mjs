// `node drive.mjs TOOL save URL NAME` logs in and saves. `node drive.mjs TOOL load URL NAME...` opens the site with
// each login in a fresh browser context, in the way that the tool's page shows.

import { PSP } from 'psp-edge';

const [tool, action, url, ...names] = process.argv.slice(2);
const executablePath = process.env.CHROMIUM;
const psp = new PSP({ onWarning: (warning) => console.log(`warning: ${warning}`) });

if (tool === 'playwright') {
  const browser = await (await import('playwright-core')).chromium.launch({ executablePath });
  for (const name of names) {
    const page = await browser.newPage(action === 'load' ? { storageState: await psp.load(name) } : {});
    await page.goto(url);
    if (action === 'save') await psp.save(name, page.context());
    await page.close();
  }
  await browser.close();
} else {
  for (const name of names) {
    const browser = await (await import('puppeteer-core')).launch({ executablePath });
    if (action === 'load') await psp.restore(name, browser);
    await (await browser.newPage()).goto(url);
    if (action === 'save') await psp.save(name, browser);
    await browser.close();
  }
}
