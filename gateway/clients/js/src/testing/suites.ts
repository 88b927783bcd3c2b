// Finds the file and the groups around the running test. Playwright Test tells a fixture neither where an option was
// set nor when a group ends, so this file uses private parts of it.

import type { TestInfo } from '@playwright/test';
import { warnOnce } from './client.js';
import { Lifetime } from './lifetime.js';

/** The options that are set in one place. */
export type Layer = Record<string, unknown>;

/** Where a test or a hook runs. */
export interface Place {
  /** The configuration, `test.extend`, the file, and each group around the test. */
  layers: Layer[];
  /** The hook that is running. Playwright's `context` does not exist in these two. */
  hook?: 'beforeAll' | 'afterAll';
  /** In `beforeAll`: the lifetime of its file or group. */
  ofHook(): Lifetime | undefined;
  /** The lifetime of the outermost serial group, or of the group of `beforeAll` if that is longer. */
  ofGroup(): Lifetime | undefined;
}

interface Hook {
  type: string;
  title: string;
  fn: () => unknown;
  location?: object;
}

interface Suite {
  parent?: Suite;
  location?: object;
  _use: { fixtures: Layer }[];
  _hooks: Hook[];
  _parallelMode: string;
  _deepClone: (this: Suite) => Suite;
  allTests(): { id: string; parent: Suite; _testType?: { fixtures: { fixtures: Layer }[] } }[];
}

interface TestType {
  _currentSuite?: (this: TestType, ...rest: unknown[]) => Suite | undefined;
}

interface Running {
  _timeoutManager?: { _running?: { runnable?: { type: string; location?: object } } };
}

const watched = new WeakSet<Suite>();
const lifetimes = new WeakMap<Suite, Lifetime>();
/** The worker copies a file's suite before it runs tests of that file. This is the latest copy. */
let runningFile: Suite | undefined;

function watchFile(file: Suite): void {
  if (watched.has(file)) return;
  watched.add(file);
  const clone = file._deepClone;
  file._deepClone = () => (runningFile = clone.call(file));
}

/** Watches each file that declares tests from now on, also with a `test` of `extend` or `mergeTests`. */
export function watchFiles(test: object): void {
  const symbol = Object.getOwnPropertySymbols(test).find(({ description }) => description === 'testType');
  if (!symbol) return;
  const prototype = Object.getPrototypeOf(Reflect.get(test, symbol)) as TestType;
  const currentSuite = prototype._currentSuite;
  if (!currentSuite) return;
  prototype._currentSuite = function (...rest) {
    const suite = currentSuite.apply(this, rest);
    if (suite && !suite.parent) watchFile(suite);
    return suite;
  };
}

/** It ends after the suite's own `afterAll` hooks, which may still need the login. */
function lifetimeOf(suite: Suite): Lifetime {
  const known = lifetimes.get(suite);
  if (known) return known;
  const lifetime = new Lifetime();
  lifetimes.set(suite, lifetime);
  suite._hooks.push({ type: 'afterAll', title: 'End logins', fn: () => lifetime.end(), location: suite.location });
  return lifetime;
}

function joined(lists: { fixtures: Layer }[]): Layer {
  return Object.fromEntries(lists.flatMap(({ fixtures }) => Object.entries(fixtures)));
}

/** The default of an option is no setting: the configuration overrides it. */
function withoutDefaults(layer: Layer): Layer {
  const isDefault = (value: unknown) => Array.isArray(value) && (value[1] as { option?: boolean })?.option;
  return Object.fromEntries(Object.entries(layer).filter(([, value]) => !isDefault(value)));
}

/** Without the private parts, a test has only its configuration and no groups. */
export function placeOf(testInfo: TestInfo): Place {
  const test = runningFile?.allTests().find(({ id }) => id === testInfo.testId);
  if (!test) {
    warnOnce(
      'This Playwright hides the groups of a test. So `login` replaces any `storageState`, each test of a serial ' +
        'group leases its own account, and a login of `beforeAll` ends with the hook. Update psp-edge.',
    );
  }
  const suites: Suite[] = [];
  for (let suite = test?.parent; suite; suite = suite.parent) suites.unshift(suite);
  const { type, location } = (testInfo as Running)._timeoutManager?._running?.runnable ?? {};
  const hook = type === 'beforeAll' || type === 'afterAll' ? type : undefined;
  const hasHook = ({ _hooks }: Suite) => hook === 'beforeAll' && _hooks.some((it) => it.location === location);
  // It is too late to add a hook once `afterAll` has begun.
  const isSerial = ({ _parallelMode }: Suite) => hook !== 'afterAll' && _parallelMode === 'serial';
  const outermost = (meets: (suite: Suite) => boolean) => {
    const suite = suites.find(meets);
    return suite && lifetimeOf(suite);
  };
  const extended = withoutDefaults(joined(test?._testType?.fixtures ?? []));
  return {
    layers: [testInfo.project.use, extended, ...suites.map(({ _use }) => joined(_use))],
    hook,
    ofHook: () => outermost(hasHook),
    ofGroup: () => outermost((suite) => isSerial(suite) || hasHook(suite)),
  };
}
