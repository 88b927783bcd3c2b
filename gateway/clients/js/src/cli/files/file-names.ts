// The file of a login, and the login of a file. Files stay apart also where case does not count. `pspd` has the same
// rules, so each program reads the other's folders.

/** Names that would be hidden, read as an option, or a device on Windows. */
const NEEDS_PREFIX = /^([.-]|(con|prn|aux|nul|com\d|lpt\d)(\.|$))/i;
const EXTENSION = /\.(json|txt|har|csv|tsv)$/i;

/** Bit i is set if character i is a capital. */
function capitalsOf(name: string): bigint {
  return [...name].reduce((mask, letter, index) => (/[A-Z]/.test(letter) ? mask | (1n << BigInt(index)) : mask), 0n);
}

/** The name of a session's file in an export. */
export function fileOf({ name, id }: { name?: string; id: string }, format: string): string {
  const extension = format === 'netscape' ? 'txt' : 'json';
  if (name === undefined) return `${id}=id.${extension}`;
  const capitals = capitalsOf(name);
  return `${NEEDS_PREFIX.test(name) ? '=' : ''}${name}${capitals ? `=${capitals.toString(16)}` : ''}.${extension}`;
}

/** The name under which a file is imported. It may be invalid. */
export function nameOf(file: string): string {
  const stem = file.replace(EXTENSION, '').replace(/^=/, '');
  const [, letters, mark] = /^([!-~]+)=(id|[\da-f]+)$/i.exec(stem) ?? [];
  if (letters === undefined || mark === undefined) return stem;
  if (mark.toLowerCase() === 'id') return letters;
  const capitals = BigInt(`0x${mark}`);
  const name = [...letters]
    .map((letter, index) => ((capitals >> BigInt(index)) & 1n ? letter.toUpperCase() : letter.toLowerCase()))
    .join('');
  return capitalsOf(name) === capitals ? name : stem;
}

/** Whether a file is hidden, or one that a file manager leaves behind. */
export function isIgnored(file: string): boolean {
  return /^(\.|thumbs\.db$|desktop\.ini$)/i.test(file);
}
