// Gives a file the name that a site has suggested, without trusting that name.

import { constants, copyFile, link } from 'node:fs/promises';
import { dirname, join, parse, resolve } from 'node:path';

const MAX_NAMESAKES = 10_000;
/** Reserved on Windows, or invisible. */
const UNSAFE_CHARACTERS = /[<>:"|?*\p{Cc}\p{Bidi_Control}]/gu;

function baseNameOf(suggested: string): string {
  const name = suggested.split(/[/\\]/).at(-1) ?? '';
  return name.replace(UNSAFE_CHARACTERS, '_').replace(/^[. ]+/, '') || 'download';
}

/** Both calls fail if the target exists, even as a dangling link. Some file systems have no hard links. */
async function createFrom(file: string, target: string): Promise<boolean> {
  try {
    await link(file, target).catch(() => copyFile(file, target, constants.COPYFILE_EXCL));
    return true;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EEXIST') return false;
    throw error;
  }
}

/** Gives a file a second name in its folder, with a number if that is taken. Returns the absolute path. */
export async function linkAsNew(file: string, suggested: string): Promise<string> {
  const { base, name, ext } = parse(baseNameOf(suggested));
  for (let number = 0; number < MAX_NAMESAKES; number++) {
    const target = join(dirname(file), number === 0 ? base : `${name} (${number})${ext}`);
    if (await createFrom(file, target)) return resolve(target);
  }
  throw new Error(`The folder already has ${MAX_NAMESAKES} files of that name.`);
}
