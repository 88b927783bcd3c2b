/** Settings of this browser. Where it refuses `localStorage`, they last as long as the page. */
const fallback = new Map<string, string>();

/** Returns a setting, or null. */
export function readSetting(name: string): string | null {
  try {
    return localStorage.getItem(`psp-${name}`) ?? fallback.get(name) ?? null;
  } catch {
    return fallback.get(name) ?? null;
  }
}

/** Stores a setting for all tabs. */
export function writeSetting(name: string, value: string) {
  try {
    localStorage.setItem(`psp-${name}`, value);
  } catch {
    fallback.set(name, value);
  }
}
