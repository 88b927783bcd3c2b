// Results on standard output, and the words for numbers.

import { printable } from '../terminal.js';

/** Prints a result as it is. A reader such as `head` may end early. */
export function print(text: string): void {
  process.stdout.once('error', (error: NodeJS.ErrnoException) => {
    if (error.code !== 'EPIPE') throw error;
  });
  process.stdout.write(text.endsWith('\n') ? text : `${text}\n`);
}

/** A user's text that cannot begin another line. */
export function oneLine(text: string): string {
  return printable(text).replaceAll('\n', '\\n');
}

/** As in `1 file` and `10,000 files`. */
export function counted(count: number, noun: string): string {
  return `${count.toLocaleString('en-US')} ${noun}${count === 1 ? '' : 's'}`;
}

/** Prints rows in columns. */
export function printTable(heads: string[], rows: string[][]): void {
  const cells = [heads, ...rows].map((row) => row.map((cell) => oneLine(cell) || '-'));
  const widths = heads.map((_, column) => cells.reduce((most, row) => Math.max(most, row[column]?.length ?? 0), 0));
  const lines = cells.map((row) => row.map((cell, column) => cell.padEnd(widths[column] ?? 0)).join('  ').trimEnd());
  print(lines.join('\n'));
}
