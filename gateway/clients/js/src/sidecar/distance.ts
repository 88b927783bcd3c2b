// Replaces the package fastest-levenshtein in the bundle.

/** The least number of characters to insert, delete or replace. */
export function distance(one: string, other: string): number {
  let row = Array.from({ length: other.length + 1 }, (_, index) => index);
  for (const [done, character] of [...one].entries()) {
    const above = row;
    row = [done + 1];
    for (const [index, wanted] of [...other].entries()) {
      row.push(Math.min(row[index]! + 1, above[index + 1]! + 1, above[index]! + Number(character !== wanted)));
    }
  }
  return row.at(-1) ?? 0;
}
