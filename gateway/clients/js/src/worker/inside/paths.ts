// Refuses the CDP commands that would read a path of the sandbox. Chromium attaches a missing file as an empty one.

import { filesOf } from '../../cli/cdp-files.js';
import type { Message } from '../../cli/tab-groups.js';
import { members } from '../../errors.js';
import type { Downloads } from './downloads.js';
import { uploads } from './uploads.js';

const NO_EXTENSIONS =
  'A hosted browser loads no extensions, so Stagehand 4 cannot use it. ' +
  'Run `psp-edge browser NAME` without --hosted, which starts a logged-in browser on your machine.';

/** Why a command must not reach the browser, if it must not. */
export function refusalOf(command: Message, downloads: Downloads): string | undefined {
  const { method, params } = command;
  if (method === 'Extensions.loadUnpacked') return NO_EXTENSIONS;
  if (method === 'Target.sendMessageToTarget') return refusalOf(members(String(params?.message)), downloads);
  const unknown = filesOf(command).find((path) => !uploads.has(path) && !downloads.has(path));
  if (unknown === undefined) return undefined;
  return (
    `The hosted browser runs on another machine, and has no file ${JSON.stringify(unknown)}. ` +
    'Use the path that `hosted.upload(file)` or POST browsers/ID/uploads returns, ' +
    'or connect through `psp-edge browser --hosted NAME`, which uploads files for you.'
  );
}
