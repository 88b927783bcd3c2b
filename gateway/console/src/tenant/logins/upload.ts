import { api, data, idempotent } from '../../api/client';
import { hasCode } from '../../api/error';
import { bytes } from '../../ui';
import { fetchLogin } from '../login/queries';

const MAX_FILE_BYTES = 50 * 1024 * 1024;
const MAX_HOLLOW_BYTES = 4096;

/** A file and the name that its login is to have. A `Cookie` header also needs its `url`. */
export interface Upload {
  file: File;
  name: string;
  url?: string;
}

/** The login that has a name. An expired one shows no details. */
export interface Occupant {
  etag: string;
  sites: string[];
  updated?: string;
}

/** Whether JSON has nothing but empty lists and objects. */
const isHollow = (value: unknown): boolean => typeof value === 'object' && Object.values(value ?? {}).every(isHollow);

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
    if (text && !isHollow(JSON.parse(text))) return;
  } catch {
    return;
  }
  throw new Error(`The file ${file.name} has no cookies and no storage. Log in, and export it again.`);
}

/** Returns the login that has this name, if any. */
export async function findOccupant(name: string): Promise<Occupant | undefined> {
  try {
    const { id, version, entries, updated } = await fetchLogin(`@${name}`);
    return { etag: `"${version}@${id}"`, sites: [...new Set(entries.map(({ site }) => site))], updated };
  } catch (error) {
    if (hasCode(error, 'session_not_found')) return undefined;
    if (hasCode(error, 'session_expired')) return { etag: '*', sites: [] };
    throw error;
  }
}

/** Saves a file under a free name, or over exactly this occupant. The server detects its form and encoding. */
export async function upload({ file, name, url }: Upload, occupant?: Occupant) {
  const content = await file.arrayBuffer();
  const condition = occupant ? { 'If-Match': occupant.etag } : { 'If-None-Match': '*' };
  return data(
    api.PUT('/api/v2/sessions/{id}', {
      params: { path: { id: `@${name}` }, query: { replace: 'login', url }, header: { ...condition, ...idempotent() } },
      headers: { 'Content-Type': 'application/octet-stream' },
      body: {},
      bodySerializer: () => content,
    }),
  );
}
