import { api, data, idempotent } from '../../api/client';
import { hasCode } from '../../api/error';
import { fetchLogin, fetchSites } from '../login/queries';

/** A file and the name that its login is to have. A `Cookie` header also needs its `url`. */
export interface Upload {
  file: File;
  name: string;
  url?: string;
}

/** The login that has a name. An expired one has no `updated`. */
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
    if (!hasCode(error, 'session_expired')) throw error;
    const { id, version, sites } = await fetchSites(`@${name}`);
    return { etag: `"${version}@${id}"`, sites: Object.keys(sites).filter((site) => sites[site]?.stored) };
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
