// The WebSocket of a live view. It reconnects with a new ticket.

import { api, data, sleep } from '../../api/client';
import { ApiError } from '../../api/error';
import { CLOSE_FINAL, HEARTBEAT_MS, type ViewerMessage, type ViewState } from './messages';

/** The waits between connections that bring no state. Each attempt is audited, so they end. */
const RETRY_DELAYS_MS = [300, 1000, 2000, 4000, 8000];
const SILENCE_LIMIT_MS = 3 * HEARTBEAT_MS;

/** A width and a height in pixels. */
export interface Size {
  width: number;
  height: number;
}

/** What the page knows of a view. */
export interface ViewStatus {
  isLive?: boolean;
  browser?: { purpose: string; sessionId: string };
  state?: ViewState;
  /** The size of the latest frame. */
  picture?: Size;
  /** Why it has stopped reconnecting. */
  error?: Error;
}

/** One browser's view, over any number of sockets. */
export class Connection {
  /** Frames are drawn here. */
  canvas: HTMLCanvasElement | null = null;
  #socket?: WebSocket;
  #drawn = Promise.resolve();

  constructor(
    private readonly id: string,
    private readonly update: (change: ViewStatus) => void,
  ) {}

  /** Input is dropped while there is no connection: the page may have changed by the time there is one. */
  readonly send = (message: ViewerMessage) => {
    if (this.#socket?.readyState === WebSocket.OPEN) this.#socket.send(JSON.stringify(message));
  };

  /** Stays connected until the signal aborts, or it reports an `error`. */
  async run(signal: AbortSignal): Promise<void> {
    for (let failures = 0; !signal.aborted; failures++) {
      const isLast = failures === RETRY_DELAYS_MS.length;
      try {
        const request = { params: { path: { id: this.id } }, signal };
        const { url, ...browser } = await data(api.POST('/api/v2/browsers/{id}/view', request));
        signal.throwIfAborted();
        this.update({ browser });
        if (await this.#listen(url, signal)) failures = 0;
        else if (isLast)
          throw new Error('Cannot connect. Another person may be logging in, or a proxy blocks WebSockets.');
      } catch (error) {
        if (signal.aborted) return;
        // A ticket that was lost has changed nothing.
        if (error instanceof ApiError) error.outcomeUnknown = false;
        if (isLast || !(error instanceof ApiError && error.isTransient)) return this.update({ error: error as Error });
      }
      await sleep(RETRY_DELAYS_MS[failures]!);
    }
  }

  /** Resolves when the socket ends, with whether it has brought a state. Rejects if the worker has ended the view. */
  #listen(path: string, signal: AbortSignal): Promise<boolean> {
    const socket = (this.#socket = new WebSocket(location.origin.replace(/^http/, 'ws') + path));
    return new Promise((resolve, reject) => {
      let state: ViewState | undefined;
      const end = () => {
        clearTimeout(silence);
        signal.removeEventListener('abort', end);
        socket.onmessage = socket.onclose = null;
        socket.close();
        this.update({ isLive: false });
        resolve(!!state);
      };
      let silence = setTimeout(end, SILENCE_LIMIT_MS);
      signal.addEventListener('abort', end);
      socket.onclose = ({ code, reason }) => {
        if (code === CLOSE_FINAL) reject(new Error(reason));
        end();
      };
      socket.onmessage = ({ data }: MessageEvent<Blob | string>) => {
        clearTimeout(silence);
        silence = setTimeout(end, SILENCE_LIMIT_MS);
        if (typeof data !== 'string') return this.#draw(data);
        const previous = state;
        state = JSON.parse(data) as ViewState;
        // One tab's picture must not stay under another's origin.
        if (state.current !== previous?.current) this.#draw(null);
        this.update({ state, isLive: true });
      };
    });
  }

  #draw(frame: Blob | null) {
    this.#drawn = this.#drawn.then(async () => {
      const image = frame && (await createImageBitmap(frame).catch(() => null));
      if (this.canvas) {
        if (image && (image.width !== this.canvas.width || image.height !== this.canvas.height)) {
          this.update({ picture: { width: image.width, height: image.height } });
        }
        // Setting the size also clears it.
        this.canvas.width = image?.width ?? 0;
        this.canvas.height = image?.height ?? 0;
        if (image) this.canvas.getContext('2d')?.drawImage(image, 0, 0);
      }
      image?.close();
      if (frame) this.send({ type: 'ack' });
    });
  }
}
