import { keepPreviousData, useInfiniteQuery, type InfiniteData } from '@tanstack/react-query';
import { api, type Schema } from '../../api/client';
import type { Health } from './health';
import { rememberName } from './names';

/** A login in a list. */
export type Summary = Schema<'Summary'>;

/** What a search asks for. */
export interface Filter {
  prefix?: string;
  tag?: string;
  site?: string;
  health?: Health;
}

/** The cached answers of a search. */
export type SearchPages = InfiniteData<Schema<'List'> & { lacksRegions: boolean }>;

/** The server bounds its work, so a page can be short. One step of a search follows at most so many cursors. */
const MAX_REQUESTS = 4;
const byName = new Intl.Collator('en', { numeric: true });

/** The name of a login, or its label if it has none. */
export const nameOf = (login: Summary) => login.pspName ?? (login.name || login.id);

/** The page of a login, by its id or `@NAME`. */
export const loginPath = (reference: string) => `/logins/${encodeURIComponent(reference).replaceAll('%40', '@')}`;

async function fetchPage(filter: Filter, limit: number, cursor: string | undefined, signal: AbortSignal) {
  const sessions: Summary[] = [];
  let lacksRegions = false;
  for (let requests = 1; ; requests++) {
    const query = { ...filter, limit, cursor, partial: true };
    const answer = await api.GET('/api/v2/search', { params: { query }, signal });
    const page = answer.data!;
    lacksRegions ||= !!answer.response.headers.get('PSP-Warning')?.includes('left out');
    for (const { id, pspName } of page.sessions) rememberName(id, pspName);
    sessions.push(...page.sessions);
    if (!page.nextCursor || sessions.length >= limit || requests === MAX_REQUESTS)
      return { ...page, sessions, lacksRegions };
    cursor = page.nextCursor;
  }
}

function merge({ pages }: SearchPages) {
  const byId = new Map(pages.flatMap((page) => page.sessions).map((login) => [login.id, login]));
  const logins = [...byId.values()].sort(
    (one, other) => byName.compare(nameOf(one), nameOf(other)) || byName.compare(one.id, other.id),
  );
  const lacksRegions = pages.some((page) => page.lacksRegions);
  return { logins, lacksRegions, total: lacksRegions ? undefined : pages[0]?.total };
}

/** The logins found so far, sorted by name. Without the regions that are away, there is no `total`. */
export function useSearch(filter: Filter, limit = 100) {
  return useInfiniteQuery({
    queryKey: ['search', filter, limit],
    queryFn: ({ pageParam, signal }) => fetchPage(filter, limit, pageParam, signal),
    initialPageParam: undefined as string | undefined,
    getNextPageParam: (page) => page.nextCursor,
    placeholderData: keepPreviousData,
    select: merge,
  });
}
