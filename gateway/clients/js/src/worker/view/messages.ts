// The messages of a live view's WebSocket. The console bundles this file, so it imports nothing.
//
// A binary message is a JPEG frame of the current tab. All others are JSON.

/** The longest text of one message, in UTF-16 code units. */
export const MAX_TEXT = 4_096;
/** The worker repeats its state at least this often, because a page cannot see pings. */
export const HEARTBEAT_MS = 5_000;
/** The close code after which a viewer must not reconnect by itself. The reason is a sentence for the person. */
export const CLOSE_FINAL = 4_000;

/** The keys that produce no text. */
export const KEYS = [
  'Enter', 'Tab', 'Backspace', 'Delete', 'Escape', 'ArrowLeft', 'ArrowRight', 'ArrowUp', 'ArrowDown', 'Home', 'End',
  'PageUp', 'PageDown', 'Control+a',
] as const;
/** One of `KEYS`. */
export type Key = (typeof KEYS)[number];

/** Input for the current tab. The unit of both axes is the frame's width: its height changes with a keyboard. */
export type TabInput =
  | { type: 'pointer'; action: 'down' | 'move' | 'up'; x: number; y: number; clicks?: number }
  | { type: 'scroll'; x: number; y: number; dx: number; dy: number }
  | { type: 'key'; key: Key; shift?: boolean }
  /** Deletes `erase` characters before the caret, and then types. */
  | { type: 'text'; text: string; erase?: number }
  /** Without an index, the `<select>` keeps its value. */
  | { type: 'choose'; index?: number };

/** What only the browser of "Log in again" accepts. */
export type LoginInput =
  | { type: 'resize'; width: number; height: number }
  | { type: 'finish' }
  | { type: 'confirm'; accept: boolean };

/** A message of the viewer. */
export type ViewerMessage =
  | TabInput
  | LoginInput
  | { type: 'ack' | 'back' | 'reload' }
  | { type: 'open'; url: string }
  | { type: 'tab'; id: string }
  | { type: 'dialog'; id: number; accept: boolean; text?: string };

/** The element that has the keyboard. */
export interface Focus {
  field?: 'text' | 'password';
  /** Those of an open `<select>`, whose list is not in the frames. */
  options?: { label: string; disabled: boolean; selected: boolean }[];
}

/** A page's `alert`, `confirm`, `prompt` or `beforeunload`. */
export interface PageDialog {
  id: number;
  kind: string;
  message: string;
  value: string;
}

/** The progress of "Log in again". */
export interface LoginProgress {
  phase: 'open' | 'saving' | 'asking' | 'saved' | 'failed';
  /** The sites that will be saved, or have been. */
  sites: string[];
  minutesLeft: number;
  /** The question, the reason of a failure, or the warnings of a save. */
  text?: string;
}

/** What a view says about a tab. An empty tab and an error page have only an id. */
export interface TabLabel {
  id: string;
  /** It comes from the browser, never from the page. */
  origin?: string;
  /** Without the query and the fragment. Older workers send none. */
  path?: string;
  /** The page chooses it, so it proves nothing. Older workers send none. */
  title?: string;
}

/** The worker's only JSON message. Each one is complete, so a viewer that reconnects has missed nothing. */
export interface ViewState extends Focus {
  tabs: TabLabel[];
  current?: string;
  dialog?: PageDialog;
  login?: LoginProgress;
}
