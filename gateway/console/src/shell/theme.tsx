import { useState } from 'react';
import { readSetting, writeSetting } from '../storage';

const storedTheme = () => readSetting('theme') ?? 'system';

/** Gives the page the colours that the user has chosen. */
export function applyTheme() {
  document.documentElement.dataset.theme = storedTheme();
}

/** The choice between light, dark and the system's colours. */
export function ThemeSelect() {
  const [theme, setTheme] = useState(storedTheme);
  function choose(value: string) {
    writeSetting('theme', value);
    applyTheme();
    setTheme(value);
  }
  return (
    <select aria-label="Theme" value={theme} onChange={(event) => choose(event.target.value)}>
      <option value="system">System</option>
      <option value="light">Light</option>
      <option value="dark">Dark</option>
    </select>
  );
}
