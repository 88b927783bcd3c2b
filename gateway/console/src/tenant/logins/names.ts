// The routes of an expired or deleted login and the audit log have only its id, so the page keeps the names it has seen.

const MAX_NAMES = 5000;
const names = new Map<string, string>();

/** Keeps a login's name until the page is loaded again. */
export function rememberName(id: string, name?: string | null) {
  if (name) names.set(id, name);
  if (names.size > MAX_NAMES) names.delete(names.keys().next().value!);
}

/** The name that a login had, if this page has seen it. */
export const rememberedName = (id: string) => names.get(id);

/** The name to propose for a file's login. It is empty if the file's name has nothing usable. */
export const nameOfFile = (fileName: string) =>
  fileName
    .replace(/\.\w+$/, '')
    .normalize('NFKD')
    .replace(/\p{M}/gu, '')
    .replace(/[^\w.-]+/g, '-')
    .replace(/^[.-]+|[.-]+$/g, '');
