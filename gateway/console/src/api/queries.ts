import { MutationCache, QueryCache, QueryClient } from '@tanstack/react-query';
import { ApiError } from './error';

/** The key of the query that says whether the page is signed in. Every 401 fetches it again. */
export const SIGN_IN = ['sign-in'];

function onError(error: Error) {
  if (error instanceof ApiError && error.status === 401) {
    void queryClient.invalidateQueries({ queryKey: SIGN_IN }, { cancelRefetch: false });
  }
}

/** The cache of all answers. Every mutation refreshes it, also a failed one, which may have been applied. */
export const queryClient: QueryClient = new QueryClient({
  queryCache: new QueryCache({ onError }),
  mutationCache: new MutationCache({ onSettled: () => void queryClient.invalidateQueries() }),
  defaultOptions: {
    // The API client retries. A node on this machine also answers while the browser is "offline".
    queries: { retry: false, networkMode: 'always', staleTime: 2000, refetchInterval: 30_000 },
    mutations: { networkMode: 'always', gcTime: 0 },
  },
});

/** Empties the cache, except for the sign-in. */
export function forgetAnswers() {
  queryClient.removeQueries({ predicate: (query) => query.queryKey[0] !== SIGN_IN[0] });
}

/** Forgets what the former caller has seen, and asks who is signed in now. */
export async function callerChanged() {
  await queryClient.cancelQueries();
  forgetAnswers();
  await queryClient.refetchQueries({ queryKey: SIGN_IN });
}
