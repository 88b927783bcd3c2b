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
