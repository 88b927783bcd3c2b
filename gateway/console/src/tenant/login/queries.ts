// The stream of changes refreshes the queries whose keys begin with `login` and a login's id or `@NAME`.

import { useQuery } from '@tanstack/react-query';
import { api, data, idempotent, type Schema } from '../../api/client';
import { rememberName } from '../logins/names';

/** The parameters of a request about a login. */
export const about = (id: string) => ({ params: { path: { id } } });

/** The parameters of a change that applies once, and only to this version if one is given. */
export const changeOf = ({ id, version }: { id: string; version?: string }) => ({
  params: { path: { id }, header: { 'If-Match': version && `"${version}"`, ...idempotent() } },
});

/** Fetches a login's names and entries, without values. */
export async function fetchLogin(reference: string) {
  const login = await data(api.GET('/api/v2/sessions/{id}/entries', about(reference)));
  rememberName(login.id, login.name);
  return login;
}

/** A login without its values. */
export type Login = Schema<'Entries'>;

/** A login by its id or `@NAME`. */
export const useLogin = (reference: string) =>
  useQuery({ queryKey: ['login', reference, 'entries'], queryFn: () => fetchLogin(reference) });

/** Fetches a login's sites and version, also of an expired one. */
export const fetchSites = (reference: string) => data(api.GET('/api/v2/sessions/{id}/sites', about(reference)));

/** A login's lock, and the health of its sites. */
export const useSites = (id: string) =>
  useQuery({
    queryKey: ['login', id, 'sites'],
    queryFn: () => fetchSites(id),
  });

/** A login's versions, the current one first. */
export const useVersions = (id: string) =>
  useQuery({
    queryKey: ['login', id, 'revisions'],
    queryFn: () => data(api.GET('/api/v2/sessions/{id}/revisions', about(id))),
    select: ({ current, revisions }) => (current ? [current, ...revisions] : revisions),
  });

/** The entries that a version has changed. Without a version, nothing is fetched. */
export const useChanges = (id: string, version = '') =>
  useQuery({
    queryKey: ['changes', id, version],
    queryFn: () =>
      data(api.GET('/api/v2/sessions/{id}/revisions/{version}/changes', { params: { path: { id, version } } })),
    enabled: !!version,
    refetchInterval: false,
  });

/** The keys that have used a login. It also answers for one that is expired, or can be undeleted. */
export const useActivity = (reference: string) =>
  useQuery({
    queryKey: ['login', reference, 'activity'],
    queryFn: () => data(api.GET('/api/v2/sessions/{id}/activity', about(reference))),
  });

interface Refresh {
  enabled?: boolean;
  refetchInterval?: number;
}

const fetchHosts = (id: string) => data(api.GET('/api/v2/sessions/{id}/hosts', about(id)));

/** A login's allowed, proposed and refused hosts. */
export const useHosts = (id: string, refresh: Refresh) =>
  useQuery({ queryKey: ['login', id, 'hosts'], queryFn: () => fetchHosts(id), ...refresh });

interface HostChange {
  add?: string[];
  remove?: string;
  /** Whether the person knows that the login has no list yet. */
  mayCreate?: boolean;
}

/**
 * Applies a change to the list as it is now, so that it keeps what others have changed since the page read it. The route
 * has no precondition, so a change between the two requests is still lost.
 */
export async function changeHosts(id: string, { add = [], remove, mayCreate }: HostChange): Promise<void> {
  const { allowed } = await fetchHosts(id);
  if (!allowed && !mayCreate) throw new Error('The list was dropped meanwhile, so nothing was changed.');
  const kept = (allowed ?? []).filter((host) => host !== remove);
  await api.PUT('/api/v2/sessions/{id}/hosts', { ...about(id), body: { hosts: [...kept, ...add] } });
}

/** A login's latest calls of page tools and `fetch`, the newest first. */
export const useCalls = (id: string, refresh: Refresh) =>
  useQuery({
    queryKey: ['login', id, 'calls'],
    queryFn: () => data(api.GET('/api/v2/sessions/{id}/calls', about(id))),
    ...refresh,
  });
