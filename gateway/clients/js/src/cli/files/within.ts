// A limit on a wait.

/** The result of work, or undefined if the time ends first. The work goes on. */
export function within<Result>(limitMs: number, work: Promise<Result>): Promise<Result | undefined> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(resolve, limitMs, undefined);
    void work.then(resolve, reject).finally(() => clearTimeout(timer));
  });
}
