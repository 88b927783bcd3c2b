// A sandbox does not know the name of its login, so its texts have a placeholder. The console imports this file, too.

/** Fills in the placeholder `NAME`. */
export function withName(text: string, name: string): string {
  return text.replace(/(?<=psp-edge \w+ |Session ")NAME\b|(?<=")NAME(?=" at )/g, name);
}
