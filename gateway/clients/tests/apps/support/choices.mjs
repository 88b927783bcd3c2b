// Checks that agents with different filters or workspaces keep them.
//
// An agent's outcome is a set of sentences: one for each text that it saw, and one for each place that it wrote to.

/** One for each concurrent agent, and one for the later agent. */
export const CHOICES = ['apples', 'cherries', 'pears', 'plums'];

/** `places` has the place that the site has recorded for each write's id. */
export function outcomeOf({ seen, writes }, places) {
  return new Set([...seen.map((text) => `saw "${text}"`), ...writes.map((id) => `wrote to "${places.get(id)}"`)]);
}

/** What in an outcome does not name the agent's choice, or names another one. */
export function faultsOfChoice(outcome, choice) {
  const isOwn = (sentence) => CHOICES.every((word) => sentence.includes(word) === (word === choice));
  const faults = [...outcome].filter((sentence) => !isOwn(sentence));
  const hasSeen = [...outcome].some((sentence) => sentence.startsWith('saw '));
  return hasSeen ? faults : [...faults, 'saw nothing'];
}

/** How an outcome differs from that of the same agent with a file. */
export function differences(outcome, withFile) {
  return [
    ...[...outcome].filter((sentence) => !withFile.has(sentence)).map((sentence) => `${sentence}, but not with a file`),
    ...[...withFile].filter((sentence) => !outcome.has(sentence)).map((sentence) => `${sentence} only with a file`),
  ];
}
