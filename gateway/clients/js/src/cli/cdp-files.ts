// What a hosted browser and its local address agree on about the files in CDP messages.

import type { Message } from './tab-groups.js';

/** The commands that make the browser read a path. */
export const READING_COMMANDS = ['DOM.setFileInputFiles', 'Input.dispatchDragEvent', 'Extensions.loadUnpacked'];
/** A command that only hosted browsers know. Its result is that of `/json/protocol`. */
export const GET_PROTOCOL = 'PSP.getProtocol';
/** With a download's id, the source of the console message by which a hosted browser announces that download. */
export const DOWNLOAD_NOTICE = 'psp-edge:download/';

/** The paths that a command attaches or drags. */
export function filesOf({ method, params }: Message): string[] {
  let files;
  if (method === 'DOM.setFileInputFiles') files = params?.files;
  if (method === 'Input.dispatchDragEvent') files = params?.data?.files;
  return Array.isArray(files) ? files : [];
}

/** The same command with other paths in their place. */
export function withFiles(command: Message, files: string[]): Message {
  const { method, params } = command;
  if (files.length === 0) return command;
  if (method === 'DOM.setFileInputFiles') return { ...command, params: { ...params, files } };
  return { ...command, params: { ...params, data: { ...params?.data, files } } };
}
