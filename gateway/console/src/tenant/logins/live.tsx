import type { Query } from '@tanstack/react-query';
import { EventSourceParserStream } from 'eventsource-parser/stream';
import { useEffect, useState } from 'react';
import { api, data, sleep, type Schema } from '../../api/client';
import { ApiError } from '../../api/error';
import { queryClient, SIGN_IN } from '../../api/queries';
import { nameOf, queriesOf, type Filter, type SearchPages, type Summary } from './search';

type Changes = Schema<'TenantChanges'>;

const MAX_RECONNECT_DELAY_MS = 15_000;
/** The server ends a stream after ten minutes. One that lasts longer has lost its connection. */
const MAX_STREAM_MS = 11 * 60_000;

/** A running request may be older than the change. Cancelling it would starve a page whose logins change steadily. */
async function refetch(query: Query) {
  if (query.state.fetchStatus === 'fetching') {
    await query.promise?.catch(() => undefined);
    // In an outage, requests without a pause would hold all of the browser's connections.
    if (query.state.error instanceof ApiError && query.state.error.isTransient) return;
  }
  await queryClient.invalidateQueries({ queryKey: query.queryKey, exact: true }, { cancelRefetch: false });
}

/** Guesses the server's answer, to decide whether asking again is worthwhile. */
function matches(login: Summary, filter: Filter): boolean {
  const { prefix = '', tag, site } = filter;
  const states = Object.entries(login.health ?? {}).filter(([name]) => !site || site.toLowerCase().includes(name));
  return (
    nameOf(login).toLowerCase().startsWith(prefix.toLowerCase()) &&
    (!tag || login.tags.includes(tag)) &&
    (!site || states.length > 0) &&
    queriesOf(filter).some(({ health, unusable }) =>
      unusable ? login.unusable : !health || states.some(([, state]) => state === health),
    )
  );
}

/** Changes rows in place, and asks again only if a row comes or goes. */
function updateSearch(query: Query, { sessions, removed, resync }: Changes) {
  if (query.state.error && !resync) return;
  const cached = query.state.data as SearchPages | undefined;
  if (!cached || resync || query.state.fetchStatus !== 'idle') return void refetch(query);
  const filter = query.queryKey[1] as Filter;
  const shown = new Set(cached.pages.flatMap((page) => page.sessions.map(({ id }) => id)));
  const isComplete = !cached.pages.at(-1)?.next.length;
  const comesOrGoes = (login: Summary) =>
    shown.has(login.id) ? !matches(login, filter) : isComplete && matches(login, filter);
  if (removed.some((id) => shown.has(id)) || sessions.some(comesOrGoes)) return void refetch(query);
  const changed = new Map(sessions.filter(({ id }) => shown.has(id)).map((login) => [login.id, login]));
  if (!changed.size) return;
  const pages = cached.pages.map((page) => ({
    ...page,
    sessions: page.sessions.map((login) => changed.get(login.id) ?? login),
  }));
  const updatedAt = query.state.dataUpdatedAt;
  queryClient.setQueryData(query.queryKey, { ...cached, pages }, { updatedAt });
  // Each update restarts the query's interval, which finds a health that changes by time alone.
  if (query.isStaleByTime(30_000)) void refetch(query);
}

function apply(changes: Changes) {
  const cache = queryClient.getQueryCache();
  for (const query of cache.findAll({ queryKey: ['search'], type: 'active' })) updateSearch(query, changes);
  const references = new Set<unknown>([
    ...changes.removed,
    ...changes.sessions.flatMap(({ id, pspName }) => (pspName ? [id, `@${pspName}`] : id)),
  ]);
  for (const query of cache.findAll({ queryKey: ['login'] })) {
    const id = (query.state.data as { id?: string } | undefined)?.id;
    if (changes.resync || references.has(query.queryKey[1]) || references.has(id)) void refetch(query);
  }
}

async function follow(stop: AbortSignal, setConnected: (isConnected: boolean) => void) {
  for (let failures = 0; !stop.aborted; failures++) {
    try {
      const signal = AbortSignal.any([stop, AbortSignal.timeout(MAX_STREAM_MS)]);
      const body = await data(api.GET('/api/v2/events', { parseAs: 'stream', signal }));
      const events = body!.pipeThrough(new TextDecoderStream()).pipeThrough(new EventSourceParserStream()).getReader();
      for (let next = await events.read(); !next.done; next = await events.read()) {
        if (next.value.event !== 'changes') continue;
        failures = 0;
        setConnected(true);
        apply(JSON.parse(next.value.data) as Changes);
      }
    } catch {
      // The page's own queries show the cause.
    }
    if (stop.aborted) return;
    setConnected(false);
    // A stream also ends with its key.
    void queryClient.invalidateQueries({ queryKey: SIGN_IN }, { cancelRefetch: false });
    await sleep(Math.min(1000 * 2 ** failures, MAX_RECONNECT_DELAY_MS));
  }
}

/** Keeps the page's logins up to date, and says so. A hidden tab frees its connection: browsers have only six. */
export function Live({ isSilent = false }) {
  const [isConnected, setConnected] = useState(false);
  useEffect(() => {
    let stream = new AbortController();
    function restart() {
      stream.abort();
      stream = new AbortController();
      if (!document.hidden) void follow(stream.signal, setConnected);
    }
    restart();
    document.addEventListener('visibilitychange', restart);
    return () => {
      document.removeEventListener('visibilitychange', restart);
      stream.abort();
    };
  }, []);
  if (isSilent) return null;
  return (
    <span title="Changes appear without a reload" className={`live ${isConnected ? 'info' : 'neutral'}`}>
      {isConnected ? 'Live' : 'Connecting'}
    </span>
  );
}
