/** Settings of this browser. Where it refuses `localStorage`, they last as long as the page. */
const fallback = new Map<string, string>();

/** Returns a setting, or null. */
export function readSetting(name: string): string | null {
  try {
    return fallback.get(name) ?? localStorage.getItem(`psp-${name}`);
  } catch {
    return null;
  }
}

/** Stores a setting for all tabs. */
export function writeSetting(name: string, value: string) {
  try {
    localStorage.setItem(`psp-${name}`, value);
    fallback.delete(name);
  } catch {
    fallback.set(name, value);
  }
}

/** Calls `listener` whenever another tab changes a setting. */
export function onSettingChange(name: string, listener: () => void) {
  addEventListener('storage', ({ key }) => key === `psp-${name}` && listener());
}
