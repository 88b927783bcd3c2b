import { bytes } from '../../ui/format';

const MAX_FILE_BYTES = 50 * 1024 * 1024;
const MAX_HOLLOW_BYTES = 1024 * 1024;
/** The fields of a session or a storage state that can hold a login. */
const CONTENT = ['cookies', 'origins', 'indexedDB', 'localStorage', 'sessionStorage', 'playwright', 'encryption'];
/** With one of these, the server takes an object for a session, even a package.json. */
const SESSION_MARKS = ['cookies', 'origins', 'name', 'description', 'tags'];

/** Whether JSON has nothing but empty lists, empty objects and the names of origins. */
const isHollow = (json: unknown): boolean =>
  typeof json === 'object' &&
  Object.entries(json ?? {}).every(([field, value]) => field === 'origin' || isHollow(value));

function hasLogin(json: unknown): boolean {
  const fields = Object(json) as Record<string, unknown>;
  // A single cookie also has a `name`.
  const isSession = !('value' in fields) && SESSION_MARKS.some((field) => field in fields);
  return !isHollow(isSession ? CONTENT.map((field) => fields[field] ?? null) : json);
}

/** Refuses a file that is too large, or plainly has no login: the export of a logged-out browser would wipe one. */
export async function checkFile(file: File) {
  if (file.size > MAX_FILE_BYTES) throw new Error(`${file.name} has ${bytes(file.size)}. A login has at most 50 MiB.`);
  if (file.size > MAX_HOLLOW_BYTES) return;
  // This drops what UTF-16 adds to ASCII, and the comments of a cookies.txt.
  const text = (await file.text())
    .replace(/[\0\ufffd]/g, '')
    .replace(/^#[^\t\n]*$/gm, '')
    .trim();
  try {
    if (text && hasLogin(JSON.parse(text))) return;
  } catch {
    return;
  }
  throw new Error(`The file ${file.name} has no cookies and no storage. Log in, and export it again.`);
}
