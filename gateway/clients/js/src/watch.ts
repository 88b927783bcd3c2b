// Follows the server-sent events of a login, and resumes them on another node.

import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { isRetried } from './attempts.js';
import type { WatchEvent, WatchOptions } from './catalog-types.js';
import { PSPError, invalid, members, unexpected } from './errors.js';
import { VERSION } from './history.js';
import { unreachable } from './network.js';
import { MAX_ANSWER_BYTES, type Request, type Transport } from './transport.js';

/** A node sends a comment after 15 s of silence. */
const SILENCE_MS = 45_000;
/** How long each of several nodes has to accept a watch, in the first round. */
const OPEN_MS = 2_000;
/** How long a watch that has begun tries the nodes after it has lost one. */
const PATIENCE_MS = 60_000;
const PAUSE_MS = 500;
/** A node refuses to watch an expired login. It is asked again until that is renewed, or removed after a day. */
const EXPIRED_PAUSE_MS = 2_000;

type Fields = Partial<Record<string, string>>;

/** The number of a connection, and how many have failed since the last event. */
interface Turn {
  number: number;
  failures: number;
}

/** The events of one connection. It ends with an error. */
export async function* eventsOf(transport: Transport, turn: Turn, request: Request, signal?: AbortSignal) {
  const base = transport.nodeAt(turn.number);
  const node = new URL(base).origin;
  const silenceMs = Math.min(SILENCE_MS, transport.timeoutMs);
  const connection = new AbortController();
  const close = () => { connection.abort(); };
  const silence = setTimeout(close, silenceMs).unref();
  const { length } = transport.endpoints.order;
  const hurries = length > 1 && turn.failures < length && length < transport.attempts;
  const opening = hurries ? setTimeout(close, OPEN_MS).unref() : undefined;
  signal?.addEventListener('abort', close);
  try {
    const { headers, status, body } = await transport.open(base, request, connection.signal);
    clearTimeout(opening);
    if (!body || !headers.get('content-type')?.startsWith('text/event-stream')) throw unexpected(node, status);
    const decoder = new TextDecoder();
    let fields: Fields = {};
    let line = '';
    for await (const chunk of body as AsyncIterable<Uint8Array>) {
      silence.refresh();
      const [first = '', ...others] = decoder.decode(chunk, { stream: true }).split('\n');
      line += first;
      if (line.length > MAX_ANSWER_BYTES) throw unexpected(node, status);
      for (const next of others) {
        const field = /^(id|event|data):/.exec(line)?.[1];
        if (field) fields[field] = line.slice(field.length + 1).trim();
        if (line.trim() === '') {
          yield fields;
          connection.signal.throwIfAborted();
          fields = {};
        }
        line = next;
      }
    }
    throw new Error('ended', { cause: new Error('the stream has ended') });
  } catch (failure) {
    throw unreachable(node, failure, silenceMs);
  } finally {
    clearTimeout(opening);
    clearTimeout(silence);
    signal?.removeEventListener('abort', close);
    close();
  }
}

function eventOf(name: string, { event = '', id = '', data = '' }: Fields): WatchEvent | undefined {
  const { version, resync, health = {}, code, error } = members(data);
  if (event === 'ended') {
    const message = `Session "${name}": the watch has ended (${String(code)}): ${String(error)}`;
    throw new PSPError(message, { code: String(code), status: code === 'auth_stale' ? 503 : undefined });
  }
  if (event === 'health') return { type: 'health', health } as WatchEvent;
  if (event === 'session.expired') return { type: 'expired' };
  if (event === 'session.deleted') return { type: 'deleted' };
  if (event !== 'session.updated') return undefined;
  return { type: 'updated', version: String(version), etag: `"${id}"`, resync: resync === true };
}

/** The changes of a login. `extra` is added to the request. */
export async function* watch(
  transport: Transport,
  name: string,
  options: WatchOptions,
  extra: Pick<Request, 'query' | 'headers'> = {},
): AsyncGenerator<WatchEvent> {
  const { since, signal } = options;
  const query: Record<string, string> = { ...extra.query, ...(options.health && { health: 'true' }) };
  const request: Request = { method: 'GET', name, route: '/events', query, headers: extra.headers };
  if (since !== undefined) {
    query.from = VERSION.exec(since)?.slice(1).filter(Boolean).join('@') ?? '';
    if (!query.from) throw invalid('`since` must be an etag, or a version, as "1.7".');
  }
  // Each new connection repeats the health and an expiry.
  const last = new Map<string, WatchEvent>();
  const isNew = (event: WatchEvent) => {
    const topic = event.type === 'health' ? 'health' : 'login';
    const earlier = last.get(topic);
    last.set(topic, event);
    return !isDeepStrictEqual(event, earlier);
  };
  const pause = (ms: number) => sleep(ms, undefined, { signal }).catch(() => undefined);
  let hasBegun = false;
  let lostAt: number | undefined;
  for (const turn = { number: 0, failures: 0 }; !signal?.aborted; turn.number++) {
    const isDiscovered = !transport.endpoints.given.includes(transport.nodeAt(turn.number));
    try {
      for await (const fields of eventsOf(transport, turn, request, signal)) {
        [hasBegun, lostAt, turn.failures] = [true, undefined, 0];
        if (fields.id) query.from = fields.id;
        const event = eventOf(name, fields);
        if (!event || !isNew(event)) continue;
        if (event.type === 'deleted') transport.cache.forget(name);
        yield event;
        if (event.type === 'deleted') return;
      }
    } catch (error) {
      if (signal?.aborted) return;
      if (!(error instanceof PSPError)) throw error;
      if (hasBegun && error.code === 'session_not_found') {
        yield { type: 'deleted' };
        return;
      }
      if (error.code === 'session_expired') {
        [hasBegun, lostAt] = [true, undefined];
        query.from ??= '0.0';
        if (isNew({ type: 'expired' })) yield { type: 'expired' };
        await pause(EXPIRED_PAUSE_MS);
        continue;
      }
      turn.failures++;
      lostAt ??= performance.now();
      const isOver = hasBegun ? performance.now() - lostAt > PATIENCE_MS : turn.failures >= transport.attempts;
      error.outcomeUnknown = false;
      const isExcused = isDiscovered && error.code === 'unexpected_answer' && error.status !== 407;
      if (isOver || !(isRetried(error) || isExcused)) throw error;
      await pause(Math.max(PAUSE_MS * (0.5 + Math.random()), (error.retryAfter ?? 0) * 1000));
    }
  }
}
