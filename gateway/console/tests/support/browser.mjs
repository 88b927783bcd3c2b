// Chromium as a person uses it. Each page notes what must never happen: an uncaught error, a violation of the policy,
// a script's dialog, and a request to another host.

import { chromium } from 'playwright-core';
// It points CHROMIUM at a browser that sends nothing off this machine.
import '../../../clients/tests/support/programs.mjs';

const WIDE = { width: 1280, height: 800 };
const NARROW = { width: 390, height: 800 };

/** The four looks of a page. */
export const LOOKS = {
  'light-wide': { colorScheme: 'light', viewport: WIDE },
  'dark-wide': { colorScheme: 'dark', viewport: WIDE },
  'light-narrow': { colorScheme: 'light', viewport: NARROW },
  'dark-narrow': { colorScheme: 'dark', viewport: NARROW },
};

/** Starts the browser. */
export const launch = () => chromium.launch({ executablePath: process.env.CHROMIUM });

/** A page in a new profile, with its `faults`. It may ask `baseURL` and the origins in `others`. */
export async function openPage(browser, baseURL, others = []) {
  const context = await browser.newContext({
    baseURL,
    locale: 'en-US',
    reducedMotion: 'reduce',
    ...LOOKS['light-wide'],
  });
  context.setDefaultTimeout(30_000);
  const page = await context.newPage();
  const faults = [];
  page.on('pageerror', (error) => faults.push(`uncaught: ${error.message}`));
  page.on('dialog', (dialog) => {
    faults.push(`dialog: ${dialog.message()}`);
    return dialog.dismiss();
  });
  page.on('request', (request) => {
    if (![baseURL, ...others].includes(new URL(request.url()).origin)) faults.push(`request: ${request.url()}`);
  });
  await page.exposeFunction('noteViolation', (text) => faults.push(`policy: ${text}`));
  await page.addInitScript(() =>
    globalThis.addEventListener('securitypolicyviolation', (event) =>
      globalThis.noteViolation(`${event.violatedDirective} ${event.blockedURI}`),
    ),
  );
  return Object.assign(page, { faults });
}

/** Signs in through the form. */
export async function signIn(page, key) {
  await page.goto('/console/sign-in');
  const field = page.locator('input[type=password]');
  await field.fill(key);
  await field.press('Enter');
  await page.locator('#content').waitFor();
}

/** Waits until the page has a heading, and nothing on it is loading. */
export async function settled(page) {
  await page.waitForFunction(() => {
    const { document } = globalThis;
    return document.querySelector('h1') && !document.querySelector('[aria-busy=true]');
  });
}

/** Loads an address, as a bookmark does. */
export async function visit(page, path) {
  await page.goto(path);
  await settled(page);
}

/** Gives the page one of `LOOKS`. */
export async function setLook(page, name) {
  const { colorScheme, viewport } = LOOKS[name];
  await page.emulateMedia({ colorScheme });
  await page.setViewportSize(viewport);
  // Charts follow a new size in the next frame.
  await page.evaluate(async () => {
    await new Promise(globalThis.requestAnimationFrame);
    await new Promise(globalThis.requestAnimationFrame);
  });
}
