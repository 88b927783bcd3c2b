// Looks at a tab for signs of a login. It reads no value, and needs neither Playwright nor the page's timers.
//
// It reads only the markup, which is the same in each translation of a site, and never the words that a person sees.

import { bounded, ignore } from '../../tabs.js';
import type { Cdp } from '../adapter.js';
import type { Sight } from '../protocol/verdicts.js';
import { Tunnel } from './tunnel.js';

/** A tab does not respond while it navigates or shows a dialog. */
const TIMEOUT_MS = { now: 1_000, parsed: 3_000 };

/** A form that changes, sets or confirms a password has several such fields, or none for the user. */
const LOOK = String.raw`() => {
  const all = (selector, root = document) => [...root.querySelectorAll(selector)];
  const isShown = (it) => it.checkVisibility({ visibilityProperty: true });
  const isForUser = (it) => /^(text|email|tel)$/.test(it.type) && !it.readOnly;
  const signsIn = (field) => {
    const fields = all('input', field.form ?? document).filter((it) => it !== field && isShown(it));
    const users = fields.filter(isForUser);
    return !/new|old|confirm/i.test([field.autocomplete, field.name, field.id].join()) &&
      users.length >= 1 && users.length <= 3 && !fields.some((it) => it.type === 'password');
  };
  const NAMING = ['id', 'class', 'name', 'data-action', 'data-cy', 'data-qa', 'data-test', 'data-testid'];
  const namesOf = (it) => [it, ...(it.parentElement?.childElementCount === 1 ? [it.parentElement] : [])]
    // An id may end in a variant, as in "nav-login-mobile".
    .flatMap((element) => [
      element.getAttribute('id')?.replace(/-[a-z]+$/, ''),
      ...NAMING.map((name) => element.getAttribute(name)),
    ])
    .join(' ').replace(/([a-z])([A-Z])/g, '$1-$2');
  const addressOf = (it) => it.getAttribute('href') ?? it.getAttribute('action') ?? it.getAttribute('formaction') ?? '';
  const controls = all('a, button, form[action], [role=button], [role=menuitem], input[type=submit]')
    .map((it) => ({ it, names: namesOf(it), address: addressOf(it).replace(/[?&]\w+=(\/|%2F|http)[^&]*/gi, '') }));
  const named = (word) => {
    const inName = new RegExp('(^|[ _-])' + word + '([_-]?(link|button|btn))?( |$)', 'i');
    const inAddress = new RegExp('(^|[/=])(wp-)?' + word + '([.][a-z]+|/)?($|[?&#])', 'i');
    return controls.filter(({ names, address }) => inName.test(names) || inAddress.test(address))
      .map(({ it, address }) => ({ it, address, leadsThere: inAddress.test(address) }));
  };
  const waysIn = named('(log|sign)[_-]?(in|on)').filter(({ address }) => !/settings|security/i.test(address));
  const waysOut = named('(log|sign)[_-]?(out|off)');
  const hasForm = all('input[type=password]').filter(isShown).some(signsIn);
  const hasSignIn = hasForm || waysIn.some(({ it }) => isShown(it) && !waysOut.some((way) => way.it === it));
  // A closed menu hides its link. A button that only has such a name may be in the page for every visitor.
  const hasSignOut = waysOut.some(({ it, leadsThere }) => isShown(it) || (leadsThere && !hasSignIn));
  const CODE = /(^| )(code|t?otp)( |$)|2fa|mfa|two.?factor|(one.?time|verification|auth|sms).?code/i;
  const takesCode = (it) => CODE.test([it.autocomplete, it.name, it.id].join(' '));
  return {
    url: location.href,
    hasForm,
    hasUserField: all('input').some((it) => isForUser(it) && isShown(it)),
    hasSignIn,
    hasSignOut,
    hidesSignOut: !hasSignOut && waysOut.length > 0,
    hasCodeField: all('input').some((it) => takesCode(it) && isShown(it)),
    isBlank: !hasSignIn && !hasSignOut && !document.body?.innerText.trim(),
  };
}`;

const PARSED = `new Promise((resolve) => {
  if (document.readyState === 'loading') document.addEventListener('readystatechange', resolve);
  else resolve();
})`;

/** When to look: `parsed` waits for the document that the tab is loading. */
export type Moment = keyof typeof TIMEOUT_MS;

/** What a tab shows; nothing if it is closed or busy. */
export async function sightOf(cdp: Cdp, targetId: string, moment: Moment = 'now'): Promise<Sight | undefined> {
  const tab = await bounded(Tunnel.open(cdp, targetId)).catch(ignore);
  if (!tab) return undefined;
  const expression = moment === 'now' ? `(${LOOK})()` : `${PARSED}.then(${LOOK})`;
  const looking = tab.send('Runtime.evaluate', { expression, returnByValue: true, awaitPromise: true, silent: true });
  const reply = (await bounded(looking, TIMEOUT_MS[moment]).catch(ignore)) as
    { result?: { value?: Sight } } | undefined;
  tab.detach().catch(ignore);
  return reply?.result?.value;
}
