// Tells a browser in which agents or people work from one whose pages only poll.

import { IdleTimer } from './clients.js';

/** The activity of all groups. */
export class Attendance {
  #tasks = 0;
  #endedAt = performance.now();

  /** When the last activity was, as a time of `performance.now`. */
  get lastAt(): number {
    return this.#tasks > 0 ? performance.now() : this.#endedAt;
  }

  /** Counts a task as activity until it ends. */
  during<T>(task: Promise<T>): Promise<T> {
    this.#tasks++;
    return task.finally(() => {
      this.#tasks--;
      this.#endedAt = performance.now();
    });
  }
}

/** The idle limit of one group. Whatever stops it is activity of the browser, too. */
export class Inactivity extends IdleTimer {
  constructor(
    private readonly attendance: Attendance,
    delayMs: number,
    onIdle: () => void,
  ) {
    super(delayMs, onIdle);
  }

  override during<T>(task: Promise<T>): Promise<T> {
    return super.during(this.attendance.during(task));
  }
}
