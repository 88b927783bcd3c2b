// What a hosted browser and its local address agree on about the files in CDP messages.

import type { Message } from './tab-groups.js';

/** The commands that make the browser read a path. */
export const READING_COMMANDS = ['DOM.setFileInputFiles', 'Input.dispatchDragEvent', 'Extensions.loadUnpacked'];
/** A command that only hosted browsers know. Its result is that of `/json/protocol`. */
export const GET_PROTOCOL = 'PSP.getProtocol';
/** With a download's id, the source of the console message by which a hosted browser announces that download. */
export const DOWNLOAD_NOTICE = 'psp-edge:download/';

/** The list of paths that a command attaches or drags. It is the command's own, so changes apply to it. */
export function filesOf({ method, params }: Message): string[] {
  let files;
  if (method === 'DOM.setFileInputFiles') files = params?.files;
  if (method === 'Input.dispatchDragEvent') files = params?.data?.files;
  return Array.isArray(files) ? files : [];
}
