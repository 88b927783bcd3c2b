// Removes credentials from text. It has no I/O.
//
// It compares only letters and digits, in lower case and after decoding escapes. So separators, line breaks and the
// variants of Base64 hide nothing. It does not find a value that a page has encrypted, reversed or cut very small.

const REDACTED = '[redacted]';
/** The shortest part of a credential that is found. Shorter ones would occur by chance. */
const WINDOW = 12;
/** A whole credential is found from this length on. */
const MIN_LENGTH = 8;
/** The distance between the windows of an encoded value, which saves memory. */
const ENCODED_STEP = 4;
/** Of each of two generations, which then takes about 15 MiB. */
const MAX_WINDOWS = 250_000;
const MAX_VALUE_CHARACTERS = 16_384;

const ESCAPE = /%(?:25){0,3}([\da-f]{2})|\\u00([\da-f]{2})|\\x([\da-f]{2})|&#x([\da-f]{1,4});|&#(\d{1,5});/;
/** What can stand between the pieces of a value, in HTML, in JSON and in an accessibility snapshot. */
const MARKUP = /<\/?[a-z]{1,6}>|&[a-z]{2,6};|\\[nrt]|\[(?:ref|cursor)=\w+]|- (?:generic|text|code|cell|paragraph)\b/;
const PIECES = new RegExp(`([a-z\\d]+)|${ESCAPE.source}|${MARKUP.source}`, 'gi');
const JWT = /(?<![\w-])eyJ[\w-]{8,}\.eyJ[\w-]+\.[\w-]*/g;
const TOKEN_NAME = /(?:(?:access|refresh|id|auth|session|bearer)[_-]?)?token|access|refresh|jwt|session[_-]?id/;
const QUOTE = /(?:\\?["']|&quot;)?/;
const NAMED_TOKEN = new RegExp(
  `(\\b(?<!srf-)(?:${TOKEN_NAME.source})${QUOTE.source}\\s?[:=]\\s?${QUOTE.source}|\\bBearer )([\\w.~+/=-]{16,})`,
  'gi',
);

/** The letters and digits of a text, and where each begins and ends in it. */
interface Skeleton {
  letters: string;
  starts: Uint32Array;
  ends: Uint32Array;
}

function skeletonOf(text: string): Skeleton {
  const [starts, ends] = [new Uint32Array(text.length), new Uint32Array(text.length)];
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

/** A value in hexadecimal, and in Base64 at each of the three positions that it can have in a longer text. */
function encodingsOf(value: string): string[] {
  const bytes = Buffer.from(value);
  const aligned = [0, 1, 2].map((skip) => bytes.subarray(skip, bytes.length - ((bytes.length - skip) % 3)));
  return [bytes.toString('hex'), ...aligned.map((part) => part.toString('base64'))];
}

/** No window spans two sections. Otherwise a known one, such as a user's name, would be a start for guessing. */
function sectionsOf(value: string): string[] {
  const sections = value.split(/[.:|]/).filter((section) => section.length >= WINDOW);
  return sections.length > 0 ? sections : [value];
}

/** The present and earlier credentials of one login. */
export class Redactor {
  #values = new Set<string>();
  #windows = new Set<string>();
  #olderWindows = new Set<string>();
  /** The lengths of the windows. */
  readonly #lengths = new Set([WINDOW]);

  /** Takes all present credentials. When the memory is full, the oldest of the others are forgotten. */
  learn(present: Iterable<string>): void {
    if (this.#windows.size > MAX_WINDOWS) {
      this.#olderWindows = this.#windows;
      this.#windows = new Set();
      this.#values = new Set();
    }
    for (const value of present) {
      if (this.#values.has(value)) continue;
      this.#values.add(value);
      for (const section of sectionsOf(value.slice(0, MAX_VALUE_CHARACTERS))) {
        this.#index(section, 1);
        for (const encoding of encodingsOf(section)) this.#index(encoding, ENCODED_STEP);
      }
    }
  }

  /** Replaces the known credentials, and whatever has the name or format of a token. */
  redact(given: string): string {
    const text = given.replace(JWT, REDACTED);
    const { letters, starts, ends } = skeletonOf(text);
    let [result, copiedTo, foundTo] = ['', 0, -1];
    for (let at = 0; at < letters.length; at++) {
      for (const length of this.#lengths) {
        const window = letters.slice(at, at + length);
        if (window.length < length || !(this.#windows.has(window) || this.#olderWindows.has(window))) continue;
        if (at > foundTo) result += text.slice(copiedTo, starts[at]) + REDACTED;
        foundTo = Math.max(foundTo, at + length);
        copiedTo = ends[foundTo - 1] ?? text.length;
      }
    }
    const redactNamed = (whole: string, name: string, value: string) => (/\d/.test(value) ? name + REDACTED : whole);
    return (result + text.slice(copiedTo)).replace(NAMED_TOKEN, redactNamed);
  }

  /** Whether `redact` would change a text. */
  finds(text: string): boolean {
    return this.redact(text) !== text;
  }

  #index(form: string, step: number): void {
    const { letters } = skeletonOf(form);
    if (letters.length < MIN_LENGTH) return;
    for (let at = 0; at + WINDOW < letters.length; at += step) this.#windows.add(letters.slice(at, at + WINDOW));
    this.#windows.add(letters.slice(-WINDOW));
    this.#lengths.add(Math.min(WINDOW, letters.length));
  }
}
