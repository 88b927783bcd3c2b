import type { components } from './schema';

type ErrorBody = Partial<components['schemas']['Error']>;

/** A request that has failed. Its status is 0 if no answer came. */
export class ApiError extends Error {
  /** Whether the request was a write that may have been applied. */
  outcomeUnknown = false;

  constructor(
    readonly status: number,
    readonly body: ErrorBody = {},
    readonly retryAfterMs = 0,
  ) {
    super(body.error ?? (status ? `The server answered with status ${status}.` : 'The server does not answer.'));
    // The server's text for this case is meant for programs.
    if (this.regionsAway.length)
      this.message = 'This is unavailable until the region is back, or another one has taken over.';
  }

  /** Reads the error of a node, or of a proxy in front of it. */
  static async from(response: Response): Promise<ApiError> {
    const body = (await response.json().catch(() => null)) as ErrorBody | null;
    const retryAfterMs = Number(response.headers.get('Retry-After')) * 1000 || 0;
    return new ApiError(response.status, typeof body?.error === 'string' ? body : {}, retryAfterMs);
  }

  /** Whether the same request can succeed later. */
  get isTransient(): boolean {
    return [0, 429, 500, 502, 503, 504].includes(this.status);
  }

  /** Whether the request is known to have changed nothing. A proxy's 503 has no code, and does not promise that. */
  get isRefusal(): boolean {
    return (this.status >= 400 && this.status < 500) || ([503, 507].includes(this.status) && !!this.body.code);
  }

  /** The regions that the answer names as lost or unreachable. */
  get regionsAway(): string[] {
    return [...(this.body.lostRegions ?? []), ...(this.body.unreachableRegions ?? [])];
  }
}

/** Whether the server has answered with this error code. */
export function hasCode(error: unknown, code: ErrorBody['code']): boolean {
  return error instanceof ApiError && error.body.code === code;
}
