// Names the frames of other sites whose storage a save leaves out. `_frames.py` has the same rules.
//
// A browser that Playwright has not launched keeps such storage apart for each site that embeds the frame.

import type { BrowserContext } from 'playwright-core';
import { LIST_STORAGE, callOf } from './page-scripts.js';
import { framesOf } from './session-storage.js';
import { ask, originOf } from './tabs.js';
import type { StorageState } from './types.js';

const FRAME_MS = 1_000;

/** The names of what a frame has stored. */
interface Listing {
  origin: string;
  localStorage: string[];
  sessionStorage: string[];
  indexedDB: string[];
}

function isSaved(listing: Listing, state: StorageState): boolean {
  const saved = state.origins.find(({ origin }) => origin === listing.origin);
  return (['localStorage', 'sessionStorage', 'indexedDB'] as const).every((kind) => {
    const names = new Set(((saved?.[kind] ?? []) as { name: string }[]).map(({ name }) => name));
    return listing[kind].every((name) => names.has(name));
  });
}

/** The warnings about the frames of a context that have storage which a state lacks. */
export async function lostInFrames(context: BrowserContext, state: StorageState): Promise<string[]> {
  const own = new Set(framesOf(context));
  const frames = context.pages().flatMap((page) => page.frames());
  const foreign = frames.filter((frame) => !own.has(frame) && originOf(frame.url()).length > 0);
  const listings = await Promise.all(foreign.map((frame) => ask<Listing>(frame, callOf(LIST_STORAGE), FRAME_MS)));
  const origins = new Set(listings.flatMap((it) => (it && !isSaved(it, state) ? it.origin : [])));
  return [...origins].map(
    (origin) =>
      `The storage of a frame of ${origin} was not saved. If the login is there, log in with a browser that ` +
      'Playwright has launched.',
  );
}
