// Reduces a text to its letters and digits, in lower case and after decoding escapes. It has no I/O.

const ESCAPE = /%(?:25){0,3}([\da-f]{2})|\\u00([\da-f]{2})|\\x([\da-f]{2})|&#x([\da-f]{1,4});|&#(\d{1,5});/;
/** What can stand between the parts of a value, in HTML, in JSON and in an accessibility snapshot. */
const MARKUP = /<\/?[a-z]{1,6}>|&[a-z]{2,6};|\\[nrt]|\[(?:ref|cursor)=\w+]|- (?:generic|text|code|cell|paragraph)\b/;
const PIECES = new RegExp(`([a-z\\d]+)|${ESCAPE.source}|${MARKUP.source}`, 'gi');

/** The letters and digits of a text, and where each begins and ends in it. */
export interface Skeleton {
  letters: string;
  starts: Uint32Array;
  ends: Uint32Array;
}

export function skeletonOf(text: string): Skeleton {
  const starts = new Uint32Array(text.length);
  const ends = new Uint32Array(text.length);
  let letters = '';
  for (const match of text.matchAll(PIECES)) {
    const [whole, plain, percent, unicode, byte, entity, decimal] = match;
    const hex = percent ?? unicode ?? byte ?? entity;
    const piece = plain ?? String.fromCharCode(hex ? parseInt(hex, 16) : Number(decimal)).replace(/[^a-z\d]/i, '');
    for (let offset = 0; offset < piece.length; offset++) {
      starts[letters.length + offset] = match.index + offset;
      ends[letters.length + offset] = match.index + (plain ? offset + 1 : whole.length);
    }
    letters += piece;
  }
  return { letters: letters.toLowerCase(), starts, ends };
}
