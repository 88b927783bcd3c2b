// Cuts a credential into the blocks by which it is recognized. It has no I/O.
//
// An agent can have any text echoed, so redaction confirms a correct guess of a block. Blocks therefore never overlap,
// and all encodings are cut at the same places: a confirmed block says nothing about the next one.

import { skeletonOf } from './skeleton.js';

/** Letters and digits. As hexadecimal digits, they have 64 bits. */
const BLOCK_LENGTH = 16;
/** A shorter section has no block, unless the credential has no longer one. */
const MIN_SECTION_LENGTH = 12;
/** Of Base64 or hexadecimal within each other. */
const MAX_DEPTH = 3;
const ESCAPED_DELIMITER = /%(?!2[bf])[\da-f]{2}/gi;
const SECTION = /[\w+/\\%~-]+/g;
/** `characters` is the length of one group, which encodes `bytes` bytes. */
const ENCODINGS = [
  { name: 'base64', characters: 4, bytes: 3 },
  { name: 'hex', characters: 2, bytes: 1 },
] as const;

interface Range {
  from: number;
  to: number;
}

/** One block in one encoding. */
export interface Block {
  letters: string;
  /** How many letters to redact on each side: up to the far end of the next block, or to the end of the credential. */
  before: number;
  after: number;
}

/** The characters that depend only on a range of bytes, which begins `offset` characters into their text. */
function encodedRange({ from, to }: Range, charactersPerByte: number, offset: number): Range {
  return { from: Math.ceil(from * charactersPerByte + offset), to: Math.floor(to * charactersPerByte + offset) };
}

/** Cuts from both ends, because a page usually shortens a value at one. The remainder is in the middle. */
function cutEvenly(text: string, minLength: number): Range[] {
  const { letters, starts, ends } = skeletonOf(text);
  if (letters.length < minLength) return [];
  const length = Math.min(BLOCK_LENGTH, letters.length);
  const count = Math.floor(letters.length / length);
  return Array.from({ length: count }, (_, index) => {
    const first = index * length + (index < count / 2 ? 0 : letters.length % length);
    return { from: starts[first] ?? 0, to: ends[first + length - 1] ?? 0 };
  });
}

/** A section that encodes text is cut where that text is, because a token in it can also be a credential by itself. */
function cutDecoded(section: string, depth: number): Range[] {
  // The decoder skips these characters, which would shift all later positions.
  const padded = section.replace(/[\\%~]/g, '/');
  const ranges: Range[] = [];
  for (const { name, characters, bytes } of ENCODINGS) {
    for (let offset = 0; offset < characters; offset++) {
      const decoded = Buffer.from(padded.slice(offset), name).toString('latin1');
      const inner = cutSections(decoded, BLOCK_LENGTH, depth + 1);
      ranges.push(...inner.map((range) => encodedRange(range, characters / bytes, offset)));
    }
  }
  return ranges.sort((left, right) => left.from - right.from);
}

/** Each section is cut by itself, so the text before a token does not move the token's blocks. */
function cutSections(text: string, minLength: number, depth: number): Range[] {
  const sections = [...text.replace(ESCAPED_DELIMITER, '   ').matchAll(SECTION)];
  return sections.flatMap(({ 0: section, index }) => {
    if (section.length < minLength) return [];
    const inner = depth < MAX_DEPTH ? cutDecoded(section, depth) : [];
    const ranges = inner.length > 0 ? inner : cutEvenly(section, minLength);
    return ranges.map(({ from, to }) => ({ from: index + from, to: index + to }));
  });
}

/** The blocks at these ranges of a credential in one encoding. */
function blocksAt(ranges: Range[], encoded: string): Block[] {
  const { letters, starts } = skeletonOf(encoded);
  const lettersBefore = new Uint32Array(encoded.length + 1);
  let count = 0;
  for (let at = 0; at < encoded.length; at++) {
    if (count < letters.length && starts[count] === at) count++;
    lettersBefore[at + 1] = count;
  }
  const inLetters = ranges.map(({ from, to }) => ({ from: lettersBefore[from] ?? 0, to: lettersBefore[to] ?? 0 }));
  return inLetters.map(({ from, to }, index) => ({
    letters: letters.slice(from, to),
    before: from - (inLetters[index - 1]?.from ?? 0),
    after: (inLetters[index + 1]?.to ?? letters.length) - to,
  }));
}

/** A credential's blocks as it is, in hexadecimal, and in Base64 at each position that it can have in a longer text. */
export function blocksOf(credential: string, minLength: number): Block[] {
  const text = Buffer.from(credential).toString('latin1');
  const inSections = cutSections(text, MIN_SECTION_LENGTH, 0);
  const ranges = inSections.length > 0 ? inSections : cutEvenly(text, minLength);
  const blocks = blocksAt(ranges, text);
  for (const { name, characters, bytes } of ENCODINGS) {
    for (let shift = 0; shift < bytes; shift++) {
      const whole = encodedRange({ from: shift, to: shift + text.length }, characters / bytes, 0);
      const encoded = Buffer.from(' '.repeat(shift) + text, 'latin1').toString(name);
      const shifted = ranges.map(({ from, to }) => ({ from: shift + from, to: shift + to }));
      const inEncoded = shifted.map((range) => encodedRange(range, characters / bytes, -whole.from));
      blocks.push(...blocksAt(inEncoded, encoded.slice(whole.from, whole.to)));
    }
  }
  return blocks.filter(({ letters }) => letters.length >= minLength);
}
