// The routes by which files enter and leave a browser.

import { type Call, HttpError } from '../http.js';
import type { Browser, Group } from './group.js';
import { uploads } from './uploads.js';

/** Serves a route below a group's path. Without a group, the request is for all tabs. */
export async function serveFiles({ downloads }: Browser, route: string, call: Call, group?: Group) {
  if (route === '/downloads') return { downloads: downloads.list(group) };
  if (route.startsWith('/downloads/')) return downloads.send(route.slice('/downloads/'.length), group, call.response);
  const [, hexName] = /^\/uploads\/([0-9a-f]+)$/i.exec(route) ?? [];
  if (!hexName) throw new HttpError(400, 'This browser has no such route.');
  if (!group) throw new HttpError(400, 'An upload belongs to one agent: use the `browserId` that `connect` returned.');
  return uploads.receive(Buffer.from(hexName, 'hex').toString(), call.request, group);
}
