// What the worker and a sandbox tell each other: one JSON object a line, on the sandbox's standard input and output.

import type { Identity } from '../types.js';
import type { HostList } from './allowed-hosts.js';

/** The worker's sockets, which each sandbox has in `SOCKET_FOLDER`. */
export const SOCKETS = ['requests', 'store', 'egress'] as const;
export type SocketName = (typeof SOCKETS)[number];
export const SOCKET_FOLDER = '/run/psp';
/** The name by which the engine addresses the leased login. It reads as a placeholder in advice. */
export const LOGIN_NAME = 'NAME';
/** The group that stands for the whole browser. */
export const ALL_TABS = '0000000000000000';
export const MAX_GROUPS = 32;
/** In the response to the deletion of a group. */
export const MAX_WARNINGS = 20;
/** The status with which a sandbox responds to the deletion of its last group. */
export const LAST_GROUP_STATUS = 410;

export const PURPOSES = ['agents', 'check', 'login'] as const;
export type Purpose = (typeof PURPOSES)[number];

/** A file and a port of the worker, which the self-test must not reach. */
export interface Canary {
  file: string;
  port: number;
}

/** From the worker. */
export type Order =
  | { type: 'prestart'; identity: Identity }
  | { type: 'test'; canary: Canary }
  /** `password` opens the store proxy of this sandbox only. `options` are those of `connect`. */
  | { type: 'begin'; purpose: Purpose; password: string; options: Record<string, unknown> }
  /** The sandbox uses the list only to explain a refusal. */
  | { type: 'hosts'; list: HostList }
  /** Open one connection to the socket `requests`. */
  | { type: 'dial' }
  /** End as soon as there is no client. */
  | { type: 'drain' }
  | { type: 'end'; text: string };

/** From the sandbox. The worker trusts none of the fields. */
export type Notice =
  | { type: 'booted' | 'tested' | 'unsaved' | 'idle' | 'done' }
  | { type: 'ready'; identity?: Identity }
  | { type: 'groups'; groups: string[] }
  | { type: 'failed' | 'warning'; text: string };
