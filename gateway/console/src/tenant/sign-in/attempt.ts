// An acceptance whose answer is lost has spent the invitation. Only the same request gets its API key, so the tab
// keeps that request across reloads until it is answered.

const ITEM = 'psp-invitation';

/** A request to accept an invitation. */
export interface Attempt {
  invitation: string;
  keyName: string;
  idempotencyKey: string;
}

let current: Attempt | null = null;

/** Returns this tab's unanswered attempt at an invitation. */
export function openAttempt(invitation: string): Attempt | null {
  try {
    current ??= JSON.parse(sessionStorage.getItem(ITEM) ?? 'null') as Attempt | null;
  } catch {
    // Without storage, an attempt lasts as long as the page.
  }
  return current?.invitation === invitation ? current : null;
}

/** Keeps an attempt, or forgets it. */
export function keepAttempt(attempt: Attempt | null) {
  current = attempt;
  try {
    sessionStorage.setItem(ITEM, JSON.stringify(attempt));
  } catch {
    // The variable still has it.
  }
}
