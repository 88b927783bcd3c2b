// The hosts that one browser has asked for, from which a person chooses the login's allowed hosts.

/** Of each kind. The first ones stay, so that a page cannot push out the hosts of a sign-in. */
const MAX_HOSTS = 256;

/** `refused` means by the login's allowed hosts. A `contacted` host may still have been unreachable. */
type Kind = 'contacted' | 'refused';

interface Contact {
  host: string;
  connections: number;
  /** In milliseconds since 1970. */
  lastAt: number;
}

/** Counts connections by host. */
export class Contacts {
  readonly #hosts = { contacted: new Map<string, Contact>(), refused: new Map<string, Contact>() };
  #omitted = 0;

  /** The response to `GET /browsers/ID/hosts`. `omitted` counts the connections whose hosts did not fit. */
  get report(): Record<Kind, Contact[]> & { omitted: number } {
    const { contacted, refused } = this.#hosts;
    return { contacted: [...contacted.values()], refused: [...refused.values()], omitted: this.#omitted };
  }

  /** Counts one connection. */
  note(host: string, kind: Kind): void {
    const hosts = this.#hosts[kind];
    const connections = (hosts.get(host)?.connections ?? 0) + 1;
    if (connections === 1 && hosts.size >= MAX_HOSTS) this.#omitted++;
    else hosts.set(host, { host, connections, lastAt: Date.now() });
  }
}
