// Decides between a test's login and its other options, by where each is set. Python's `_testing/settings.py` has the
// same rules.

import type { BrowserContextOptions } from 'playwright-core';
import type { OwnSettings } from '../sharing/playwright/test-adapter.js';
import type { Identity } from '../types.js';
import type { Layer } from './suites.js';

const IDENTITY: (keyof Identity)[] = ['userAgent', 'locale', 'timezoneId', 'viewport'];
/** What a site may adapt to, and remember in a login. Other options, such as a proxy, are needed to reach the site. */
const EMULATION = [
  ...IDENTITY,
  'screen',
  'deviceScaleFactor',
  'isMobile',
  'hasTouch',
  'javaScriptEnabled',
  'geolocation',
  'colorScheme',
  'contrast',
  'forcedColors',
  'reducedMotion',
];

/** The value of an option, and the index of its layer. */
interface Setting {
  depth: number;
  value: unknown;
}

/** As in Playwright, `undefined` resets an option to the configuration's value. */
function optionIn(layers: Layer[], name: string): Setting | undefined {
  const last = layers.findLastIndex((layer) => name in layer);
  const depth = layers[last]?.[name] === undefined ? 0 : last;
  const given = layers[depth]?.[name];
  // The long form is `[value, { scope }]`.
  const value: unknown = Array.isArray(given) ? given[0] : given;
  return value === undefined ? undefined : { depth, value };
}

/** An option of the context. `contextOptions` counts only if it is not set by its own name. */
function settingIn(layers: Layer[], name: string): Setting | undefined {
  const own = optionIn(layers, name);
  const all = optionIn(layers, 'contextOptions');
  if (own || !all) return own;
  const value = (all.value as Layer)[name];
  return value === undefined ? undefined : { depth: all.depth, value };
}

/** The index of the layer that has the option `login`. */
export function depthOfLogin(layers: Layer[]): number {
  return optionIn(layers, 'login')?.depth ?? 0;
}

/** Whether a test that has a login runs with its storage state instead, and what its author may not expect of that. */
export function chooseState(
  layers: Layer[],
  state: BrowserContextOptions['storageState'],
  name: string,
): { wins: boolean; warning?: string } {
  if (!state) return { wins: false };
  const loginDepth = depthOfLogin(layers);
  const depth = settingIn(layers, 'storageState')?.depth ?? loginDepth;
  if (typeof state === 'object' && !state.cookies?.length && !state.origins?.length) {
    const warning =
      `A test with the login "${name}" runs logged out, because an empty \`storageState\` applies to it, too. ` +
      'Set that state only for the tests that need it.';
    return { wins: true, warning: depth < loginDepth ? warning : undefined };
  }
  const warning =
    `The login "${name}" replaces the storage state that is set in the same place. ` +
    'Remove `storageState`, or set it with `test.use` for only the tests that need it.';
  return { wins: depth > loginDepth, warning: depth === loginDepth ? warning : undefined };
}

/**
 * What a test must not pass on to other tests.
 * @param depth The last layer that applies to the context in which the login is made.
 * @param projects The configurations of all projects.
 */
export function ownSettings(layers: Layer[], depth: number, projects: Layer[]): OwnSettings {
  const ofLogin = layers.slice(0, depth + 1);
  const forLogin: Layer = {};
  for (const name of EMULATION) {
    const value = settingIn(ofLogin, name)?.value;
    if (settingIn(layers, name)?.value === value) continue;
    // Only the runner can evaluate a fixture.
    forLogin[name] = typeof value === 'function' ? undefined : value;
  }
  const unstored = IDENTITY.filter((part) => {
    const setting = settingIn(ofLogin, part);
    return setting && (setting.depth > 0 || projects.some((project) => !settingIn([project], part)));
  });
  return { forLogin, unstored };
}
