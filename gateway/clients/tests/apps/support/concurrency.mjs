// The steps on a `cookieSite` that check that no request waits for another one.
/* global document */

import { WORKSPACE_STEPS } from './workspaces.mjs';

/** Runs in the page. A chat's message must reach the site while its long poll is open. */
async function sendBesidePoll(chat) {
  const path = `/meeting?name=${chat}&size=2`;
  const poll = fetch(path);
  // Requests that start within a second could share one turn.
  await new Promise((resolve) => setTimeout(resolve, 1_500));
  const responses = await Promise.all([poll, fetch(path, { method: 'POST' })]);
  const texts = await Promise.all(responses.map((response) => response.text()));
  return texts.every((text) => text === 'Met') || 'a message waited for the long poll of its own page';
}

/** Runs in the page. */
function loadedBesideOthers() {
  return document.body.textContent === 'Met' || "the agents' slow pages did not load concurrently";
}

export const CONCURRENT_STEPS = {
  ...WORKSPACE_STEPS,
  choose: [
    ...WORKSPACE_STEPS.choose,
    { goto: '/meeting?name=agents&size=$TEAM' },
    { check: `(${loadedBesideOthers})()` },
    { check: `(${sendBesidePoll})("$CHOICE")` },
  ],
};
