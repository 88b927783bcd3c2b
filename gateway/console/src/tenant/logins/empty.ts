import { useQueries } from '@tanstack/react-query';
import { fetchLogin, isEmpty } from '../login/queries';
import type { Summary } from './search';

const MAX_CHECKS = 16;

/** The named logins that store nothing. In a list they look like encrypted ones, so each needs a request. */
export function useEmptyLogins(logins: Summary[]): Summary[] {
  const suspects = logins
    .filter((login) => login.pspName && !login.expired && !login.cookieCount && !login.originCount)
    .slice(0, MAX_CHECKS);
  const checks = useQueries({
    queries: suspects.map(({ id, version }) => ({
      queryKey: ['empty', id, version],
      queryFn: async () => isEmpty(await fetchLogin(id)),
      staleTime: 'static' as const,
      refetchInterval: false as const,
    })),
  });
  return suspects.filter((_, index) => checks[index]?.data);
}
