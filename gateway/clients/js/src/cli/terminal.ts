// Talks to the person on standard error. Standard output is for results, and for the protocol of an MCP server.

import { createInterface } from 'node:readline';
import { PSP } from '../client.js';

/** Text in which control characters, except line feeds, are shown as escapes: a terminal would obey them. */
export function printable(text: string): string {
  const escape = (character: string) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return text.replace(/(?!\n)[\p{Cc}\p{Bidi_Control}]/gu, escape);
}

/** Prints a line on standard error. */
export function say(text: string): void {
  process.stderr.write(`${printable(text)}\n`);
}

/** Whether a person can see a question and answer it. */
export function hasTerminal(): boolean {
  return Boolean(process.stdin.isTTY && process.stderr.isTTY);
}

/** Returns the line that the person types; undefined if the input ends or the signal aborts. */
export function ask(question: string, signal?: AbortSignal): Promise<string | undefined> {
  if (signal?.aborted || process.stdin.readableEnded) return Promise.resolve(undefined);
  process.stderr.write(printable(question));
  // The terminal edits the line itself, so Ctrl-C stays a signal.
  const lines = createInterface({ input: process.stdin, terminal: false, signal });
  return new Promise((resolve) => {
    lines.once('close', () => resolve(undefined));
    lines.once('line', (line) => {
      resolve(line.trim());
      lines.close();
    });
  });
}

/** A client of the environment's cluster, which prints its warnings. */
export function connect(): PSP {
  return new PSP({ onWarning: (warning) => say(`warning: ${warning}`) });
}
