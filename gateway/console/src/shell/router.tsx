import {
  createRootRoute,
  createRoute,
  createRouter,
  Link,
  useLocation,
  useNavigate,
  useParams,
  type RouteComponent,
} from '@tanstack/react-router';
import { Empty, ErrorNotice, Page } from '../ui';

type Search = Record<string, string | undefined>;

/** Makes a router below `/console`. `layout` renders an `Outlet`; `pages` has paths as in `/logins/$id`. */
export function createConsoleRouter(layout: RouteComponent, pages: Record<string, RouteComponent>) {
  const root = createRootRoute({ component: layout });
  const routes = Object.entries(pages).map(([path, component]) =>
    createRoute({ getParentRoute: () => root, path, component }),
  );
  return createRouter({
    routeTree: root.addChildren(routes),
    basepath: '/console',
    pathParamsAllowedCharacters: ['@'],
    // The default reads values as JSON, which turns the version 1.10 into 1.1.
    parseSearch: (text) => Object.fromEntries(new URLSearchParams(text)),
    stringifySearch(search: Search) {
      const given = Object.entries(search).filter((entry): entry is [string, string] => !!entry[1]);
      return given.length ? `?${new URLSearchParams(given)}` : '';
    },
    defaultNotFoundComponent: () => (
      <Page title="Page not found">
        <Empty title="This address has no page">
          <Link to="/">Go to the first page</Link>
        </Empty>
      </Page>
    ),
    defaultErrorComponent: ({ error }) => (
      <Page title="This page has failed">
        <ErrorNotice error={error} retry={() => location.reload()} />
      </Page>
    ),
  });
}

/** The value of `$name` in the page's path. */
export function usePathParam(name: string): string {
  const params: unknown = useParams({ strict: false });
  return (params as Search)[name] ?? '';
}

/** The address's query, and a function that changes some of it. An empty value removes its parameter. */
export function useSearchParams(): [Search, (changes: Search) => void] {
  const search = useLocation().search as Search;
  const navigate = useNavigate();
  return [
    search,
    (changes) =>
      void navigate({ to: '.', search: (old: Search) => ({ ...old, ...changes }), replace: true, resetScroll: false }),
  ];
}
