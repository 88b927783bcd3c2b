import { api, data, idempotent } from '../../api/client';
import { hasCode } from '../../api/error';
import { bytes } from '../../ui';
import { fetchLogin } from '../login/queries';

const MAX_FILE_BYTES = 50 * 1024 * 1024;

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
  if (!file.size) throw new Error(`${file.name} is empty.`);
  if (file.size > MAX_FILE_BYTES) throw new Error(`${file.name} has ${bytes(file.size)}. A login has at most 50 MiB.`);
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
