// All tabs share one cookie, so a sign-in in one changes the tenant of the others' requests. Each tab publishes the
// caller that the server has last named.

import { onSettingChange, readSetting, writeSetting } from '../storage';
import { forgetAnswers, queryClient, SIGN_IN } from './queries';

let shown = '';

/** Notes the caller that this tab is about to show, or '' for none. */
export function noteCaller(id: string) {
  if (id !== shown) forgetAnswers();
  shown = id;
  writeSetting('caller', id);
}

/** Returns a check of whether the browser is still signed in as the caller that this tab shows now. */
export function pinCaller(): () => boolean {
  const pinned = shown;
  return () => !pinned || pinned === readSetting('caller');
}

/** Makes this tab follow the sign-ins and sign-outs of the others at once. */
export function followOtherTabs() {
  onSettingChange('caller', () => void queryClient.invalidateQueries({ queryKey: SIGN_IN }));
}
