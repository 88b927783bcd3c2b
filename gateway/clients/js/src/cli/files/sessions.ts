// The requests that store a file as it is, and that read a session as the text of a file.

import { hasCode, members, unexpected } from '../../errors.js';
import type { Answer, Request, Transport } from '../../transport.js';

/** How often labels are tried while other clients change the session. */
const MAX_LABEL_ATTEMPTS = 32;

/** The document's text for display, and its tags. */
export interface Labels {
  name?: string;
  tags?: string[];
}

/** A session after a write. */
export interface Stored {
  id: string;
  version: string;
  status: string;
  warnings: string[];
  labels: Labels;
}

/** The version in an answer's entity tag. */
export function versionOf(answer: Answer): string {
  const [version] = /\d+\.\d+/.exec(answer.headers.get('etag') ?? '') ?? [];
  if (version === undefined) throw unexpected(answer.node, answer.status);
  return version;
}

/** Replaces the login of a name. The server detects the body's encoding and form. */
export async function store(transport: Transport, request: Omit<Request, 'method'>): Promise<Stored> {
  const answer = await transport.send({ ...request, method: 'PUT', query: { replace: 'login', ...request.query } });
  const { id, status = '', warnings = [], session } = members(answer.text) as Partial<Stored> & { session?: Labels };
  if (typeof id !== 'string') throw unexpected(answer.node, answer.status);
  return { id, version: versionOf(answer), status, warnings, labels: { name: session?.name, tags: session?.tags } };
}

/** A session's labels as they are now. */
export async function readLabels(transport: Transport, id: string): Promise<Pick<Stored, 'id' | 'version' | 'labels'>> {
  const answer = await transport.send({ method: 'GET', id });
  return { id, version: versionOf(answer), labels: members(answer.text) };
}

/** Adds tags and sets the text for display, if the session lacks them. Returns its version afterwards. */
export async function addLabels(
  transport: Transport,
  session: Pick<Stored, 'id' | 'version' | 'labels'>,
  wanted: Labels,
): Promise<string> {
  for (let attempt = 1; ; attempt++) {
    const { id, version, labels } = attempt === 1 ? session : await readLabels(transport, session.id);
    const missing = [...new Set(wanted.tags)].filter((tag) => !labels.tags?.includes(tag));
    const body = JSON.stringify({
      name: wanted.name === labels.name ? undefined : wanted.name,
      tags: missing.length > 0 ? [...(labels.tags ?? []), ...missing] : undefined,
    });
    if (body === '{}') return version;
    // A patch replaces all tags, so it must not follow another client's write.
    const headers = { 'Content-Type': 'application/json', 'If-Match': `"${version}"`, Prefer: 'return=minimal' };
    try {
      return versionOf(await transport.send({ method: 'PATCH', id, headers, body }));
    } catch (error) {
      if (hasCode(error, 'version_mismatch') && attempt < MAX_LABEL_ATTEMPTS) continue;
      (error as Error).message = `The login is stored, but not its labels. ${(error as Error).message}`;
      throw error;
    }
  }
}

/** What the form of an answer leaves out. fetch joins all headers of this name. */
export function warningsOf({ headers }: Answer): string[] {
  const warning = headers.get('psp-warning');
  return warning ? [warning] : [];
}
