// Removes credentials from text. It has no I/O.
//
// It compares only letters and digits, in lower case and after decoding escapes. So separators, line breaks and the
// variants of Base64 hide nothing. It does not find a value that a page has encrypted, reversed or cut very small.
//
// The text around a block is redacted without a comparison. Otherwise the extent of a redaction would confirm guesses
// letter by letter.

import { type Block, blocksOf } from './blocks.js';
import { skeletonOf } from './skeleton.js';

const REDACTED = '[redacted]';
/** A whole credential is found from this length on. A shorter one would occur by chance. */
const MIN_LENGTH = 8;
/** A block is looked up by this many letters, or by `MIN_LENGTH` if it has fewer. */
const PREFIX_LENGTH = 16;
/** Limits the lookups at one position of a text. */
const MAX_BLOCK_LENGTH = 64;
/** Of each of two generations, which then takes about 10 MiB. */
const MAX_BLOCKS = 50_000;
const MAX_VALUE_CHARACTERS = 16_384;

const JWT = /(?<![\w-])eyJ[\w-]{8,}\.eyJ[\w-]+\.[\w-]*/g;
const TOKEN_NAME = /(?:(?:access|refresh|id|auth|session|bearer)[_-]?)?token|access|refresh|jwt|session[_-]?id/;
const QUOTE = /(?:\\?["']|&quot;)?/;
const NAMED_TOKEN = new RegExp(
  `(\\b(?<!srf-)(?:${TOKEN_NAME.source})${QUOTE.source}\\s?[:=]\\s?${QUOTE.source}|\\bBearer )([\\w.~+/=-]{16,})`,
  'gi',
);

/** Marks the characters `from` up to `to` for redaction. */
type Mark = (from: number, to: number) => void;

/** One generation of blocks. */
class BlockIndex {
  readonly #blocks = new Map<string, Block>();
  readonly #lengths = new Set<number>();
  /** With these, most positions of a text need one lookup instead of one for each length. */
  readonly #prefixes = new Set<string>();
  readonly #prefixLengths = new Set<number>();

  get size(): number {
    return this.#blocks.size;
  }

  add(block: Block): void {
    const letters = block.letters.slice(0, MAX_BLOCK_LENGTH);
    const known = this.#blocks.get(letters);
    const before = Math.max(block.before, known?.before ?? 0);
    const after = Math.max(block.after + block.letters.length - letters.length, known?.after ?? 0);
    this.#blocks.set(letters, { letters, before, after });
    this.#lengths.add(letters.length);
    const prefixLength = letters.length < PREFIX_LENGTH ? MIN_LENGTH : PREFIX_LENGTH;
    this.#prefixes.add(letters.slice(0, prefixLength));
    this.#prefixLengths.add(prefixLength);
  }

  /** Marks each block in `letters` with its surroundings, which can extend beyond either end. */
  search(letters: string, mark: Mark): void {
    for (const prefixLength of this.#prefixLengths) {
      for (let at = 0; at + prefixLength <= letters.length; at++) {
        if (!this.#prefixes.has(letters.slice(at, at + prefixLength))) continue;
        for (const length of this.#lengths) {
          const block = this.#blocks.get(letters.slice(at, at + length));
          if (block) mark(at - block.before, at + block.letters.length + block.after);
        }
      }
    }
  }
}

/** `markedTo` has the end of the longest range that begins at each position, or 0. Ranges that overlap are joined. */
function withoutMarked(text: string, markedTo: Uint32Array): string {
  let result = '';
  let copiedTo = 0;
  markedTo.forEach((to, from) => {
    if (to <= copiedTo) return;
    if (from >= copiedTo) result += text.slice(copiedTo, from) + REDACTED;
    copiedTo = to;
  });
  return result + text.slice(copiedTo);
}

/** The present and earlier credentials of one login. */
export class Redactor {
  #values = new Set<string>();
  #index = new BlockIndex();
  #olderIndex = new BlockIndex();

  /** Takes all present credentials. When the memory is full, the oldest of the others are forgotten. */
  learn(present: Iterable<string>): void {
    if (this.#index.size > MAX_BLOCKS) {
      this.#olderIndex = this.#index;
      this.#index = new BlockIndex();
      this.#values = new Set();
    }
    for (const value of present) {
      if (this.#values.has(value)) continue;
      this.#values.add(value);
      for (const block of blocksOf(value.slice(0, MAX_VALUE_CHARACTERS), MIN_LENGTH)) this.#index.add(block);
    }
  }

  /** Replaces the known credentials, and whatever has the name or format of a token. */
  redact(text: string): string {
    // All rules read the original text, so that one rule cannot remove what another needs for a match.
    const markedTo = new Uint32Array(text.length);
    const mark: Mark = (from, to) => {
      markedTo[from] = Math.max(to, markedTo[from] ?? 0);
    };
    for (const { 0: jwt, index } of text.matchAll(JWT)) mark(index, index + jwt.length);
    for (const { 0: whole, 2: value = '', index } of text.matchAll(NAMED_TOKEN)) {
      if (/\d/.test(value)) mark(index + whole.length - value.length, index + whole.length);
    }
    const { letters, starts, ends } = skeletonOf(text);
    const markLetters: Mark = (from, to) => {
      mark(starts[Math.max(from, 0)] ?? 0, ends[Math.min(to, letters.length) - 1] ?? text.length);
    };
    for (const index of [this.#index, this.#olderIndex]) index.search(letters, markLetters);
    return withoutMarked(text, markedTo);
  }

  /** Whether `redact` would change a text. */
  finds(text: string): boolean {
    return this.redact(text) !== text;
  }
}
