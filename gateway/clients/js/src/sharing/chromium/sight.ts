// Looks at a tab for signs of a login. It reads no value, and needs neither Playwright nor the page's timers.

import { bounded, ignore } from '../../tabs.js';
import type { Cdp } from '../adapter.js';
import type { Sight } from '../protocol/witness.js';
import { Tunnel } from './tunnel.js';

/** A tab does not respond while it navigates or shows a dialog. */
const LOOK_TIMEOUT_MS = 1_000;

/** A form that changes, sets or confirms a password has several such fields, or none for the user. */
const LOOK = String.raw`(() => {
  const all = (selector, root = document) => [...root.querySelectorAll(selector)];
  const isShown = (it) => it.checkVisibility({ visibilityProperty: true });
  const signsIn = (field) => {
    const fields = all('input', field.form ?? document).filter((it) => it !== field && isShown(it));
    const users = fields.filter((it) => /^(text|email|tel)$/.test(it.type) && !it.readOnly);
    return !/new|old|confirm/i.test([field.autocomplete, field.name, field.id].join()) &&
      users.length >= 1 && users.length <= 3 && !fields.some((it) => it.type === 'password');
  };
  const controls = all('a, button, [role=button], [role=menuitem], input[type=submit]');
  const says = (words) => controls.some((it) => words.test((it.textContent || it.value || '').trim()) && isShown(it));
  const hasForm = all('input[type=password]').filter(isShown).some(signsIn);
  const hasSignIn = hasForm || says(/^(log|sign)[ -]?(in|on)( with .{1,20})?$/i);
  const leadsOut = (it) =>
    /(^|[/=])(log|sign)[_-]?(out|off)(\.php|\/)?($|[?&])/i.test(it.getAttribute('href') ?? it.getAttribute('action'));
  const hasSignOut = says(/^(log|sign)[ -]?(out|off)$/i) ||
    all('a[href], form[action]').some((it) => leadsOut(it) && (!hasSignIn || isShown(it)));
  const isBlank = !hasSignIn && !hasSignOut && !document.body?.innerText.trim();
  return { url: location.href, hasForm, hasSignIn, hasSignOut, isBlank };
})()`;

/** What a tab shows; nothing if it is closed or busy. */
export async function sightOf(cdp: Cdp, targetId: string): Promise<Sight | undefined> {
  const tab = await bounded(Tunnel.open(cdp, targetId)).catch(ignore);
  if (!tab) return undefined;
  const looking = tab.send('Runtime.evaluate', { expression: LOOK, returnByValue: true, silent: true });
  const reply = (await bounded(looking, LOOK_TIMEOUT_MS).catch(ignore)) as { result?: { value?: Sight } } | undefined;
  tab.detach().catch(ignore);
  return reply?.result?.value;
}
