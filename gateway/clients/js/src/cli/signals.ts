// Turns Ctrl-C and its like into an orderly end.

import { PSPError } from '../errors.js';

/** npx passes on the Ctrl-C that the terminal has sent to both processes, so one key press may come twice. */
const ECHO_MS = 1_000;

/** Aborts at SIGINT, SIGTERM or SIGHUP. A second Ctrl-C ends the process at once. */
export function interruption(): AbortSignal {
  const controller = new AbortController();
  let first: number | undefined;
  for (const name of ['SIGINT', 'SIGTERM', 'SIGHUP']) {
    process.on(name, () => {
      first ??= performance.now();
      if (name === 'SIGINT' && performance.now() - first > ECHO_MS) process.exit(130);
      controller.abort();
    });
  }
  // A closed terminal or pipe must not prevent the last save.
  for (const stream of [process.stdout, process.stderr]) stream.on('error', () => undefined);
  return controller.signal;
}

/** Resolves when a signal aborts. */
export function aborted(signal?: AbortSignal): Promise<void> {
  return new Promise((done) => (signal?.aborted ? done() : signal?.addEventListener('abort', () => done())));
}

/** The error of a command that was interrupted before it saved. */
export function cancelled(): PSPError {
  return new PSPError('Cancelled. Nothing was saved.', { code: 'cancelled' });
}

/** Stops waiting for work when a signal aborts. */
export function unlessCancelled<T>(work: Promise<T>, signal?: AbortSignal): Promise<T> {
  return Promise.race([work, aborted(signal).then(() => Promise.reject(cancelled()))]);
}
