// The public types of hosted browsers and of the cluster's checks.

/** The options of `connect`. */
export interface ConnectOptions {
  /** The page that the first tab opens. Default: an empty tab. */
  url?: string;
  /** Whether a name that does not exist gets an empty login, for the work to log in. Default: false. */
  create?: boolean;
  /** Becomes the login's proxy, as with `setProxy`. Default: the stored one, if any. */
  proxy?: ProxyOptions | string;
  /** The size of pages, if this call starts the browser. Default: that of the stored login. */
  viewport?: { width: number; height: number };
  /** Such as `de-CH`, if this call starts the browser. Default: that of the stored login. */
  locale?: string;
  /** Such as `Europe/Zurich`, if this call starts the browser. Default: that of the stored login. */
  timezoneId?: string;
  /** After this time without activity, the cluster saves and closes your tabs. 0 is no limit. Default: the tenant's. */
  idleSeconds?: number;
  /** Whether every site that changes becomes part of the login. Default: only the login's own sites. */
  allSites?: boolean;
}

/** A proxy for a login's hosted browsers. A text is a `server`, which may contain `USER:PASSWORD@`. */
export interface ProxyOptions {
  /** `http://HOST:PORT`, `https://HOST:PORT` or `socks5://HOST:PORT`. */
  server: string;
  username?: string;
  password?: string;
}

/** The stored proxy of a login. Its credentials cannot be read. */
export interface StoredProxy {
  /** Null if the login has none. */
  server: string | null;
}

/** The options of `capture`. */
export interface CaptureOptions {
  /** Whether sites that are not the login's own are saved too, from now on. Default: false. */
  allSites?: boolean;
}

/** Playwright's `chromium`, as far as `attach` needs it. */
export interface Chromium<Context> {
  launch(): Promise<{ contexts(): Context[] }>;
}

/** Your tabs in the browser that the cluster runs for a login. Other agents have their own tabs in it. */
export interface HostedBrowser {
  /** The `browserId` of the HTTP API. */
  readonly id: string;
  /** The WebSocket address for any CDP client. It gives access to the whole login, so keep it out of logs. */
  readonly cdpUrl: string;
  /** The console's page on which signed-in members watch these tabs. */
  readonly liveViewUrl: string;
  /**
   * Connects Playwright, and returns the logged-in context, whose downloads can be saved as usual. Call it again after
   * a lost connection.
   */
  attach<Context>(chromium: Chromium<Context>): Promise<Context>;
  /** Renews `cdpUrl` through a node that works. If the browser has ended, it starts another, with a new `id`. */
  reconnect(): Promise<void>;
  /** Sends a file of at most 256 MiB to the browser, and returns its path there, for a CDP client to attach. */
  upload(path: string): Promise<string>;
  /** The complete downloads of your tabs, the oldest first. They are deleted with the browser. */
  downloads(): Promise<HostedDownload[]>;
  /** Writes a download to the file `target`. It replaces an existing file, but only with a complete one. */
  download(id: string, target: string): Promise<void>;
  /** Saves the login now. A skipped site that has credentials causes a warning. */
  capture(options?: CaptureOptions): Promise<Captured>;
  /** Saves the login, and closes your tabs. The browser ends with its last agent. Unsaved changes cause a warning. */
  close(): Promise<void>;
}

/** A file that a page has downloaded, and that is still on the worker. */
export interface HostedDownload {
  id: string;
  /** The file name that the site suggests. */
  name: string;
  bytes: number;
}

/** What `capture` has saved. */
export interface Captured {
  cookieCount: number;
  originCount: number;
}

/** The outcome of `runCheck`. */
export interface Checked {
  result: 'ok' | 'needs_login' | 'visited' | 'skipped' | 'site_down' | 'no_page' | 'failed';
  message: string;
}

/** When the cluster checks a login. Times are in RFC 3339. */
export interface CheckSchedule {
  /** Null without a schedule. */
  everySeconds: number | null;
  next: string | null;
  /** `result` is that of `Checked`, or the code of the error that prevented the check. */
  last: { at: string; result: string } | null;
  /** The number of consecutive results without a verdict. */
  inconclusive: number;
  /** True while no scheduled check runs, because the operator has not resumed them after a restore. */
  paused?: boolean;
}

/** The settings of `fetch`. They mean what they mean for the standard `fetch`. */
export interface FetchOptions {
  /** GET, HEAD, POST, PUT, PATCH, DELETE or OPTIONS. Default: GET. */
  method?: string;
  /** The browser sets `Cookie`, `Host`, `User-Agent` and `Accept-Encoding` itself, and drops `Range`. */
  headers?: RequestInit['headers'];
  /** The whole request has at most 1 MiB as JSON, in which a binary body is in Base64. */
  body?: string | ArrayBuffer | Uint8Array | URLSearchParams | FormData | Blob | null;
  /** With `manual`, the result is the redirect itself. Default: `follow`, up to 10 times. */
  redirect?: 'follow' | 'manual';
  /** Ends the wait. The site may still receive the request. */
  signal?: AbortSignal;
}

/**
 * A site's response, without `Set-Cookie` and with the login's credentials redacted. `url` is the address after the
 * last redirect. The body has at most 4 MiB, and text is in UTF-8 whatever `Content-Type` says.
 */
export interface FetchResponse extends Response {
  /** Set while the login needs a person: says so, with the link to the console. It is also a warning. */
  readonly needsLogin?: string;
}
