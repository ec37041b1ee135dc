// Answers that do not end. Each has a WebSocket of its own.

import {
  type Answer,
  ApiError,
  type Call,
  type Endpoint,
  isForbidden,
  onPort,
  request,
  serverGone,
  token,
  v1Path,
  withQuery,
} from "./client";

const RETRY_MS_MIN = 250;
const RETRY_MS_MAX = 4000;

type Notice =
  | { Type: "open" }
  | { Type: "end"; ExitCode: number | null }
  | { Type: "error"; Status: number; Code: string; Message: string };

interface Receiver {
  open?(): void;
  data(bytes: Uint8Array): void;
  /**
   * Called once, with the error or a program's exit code, unless the caller has closed the socket.
   */
  end(result: ApiError | number | null): void;
}

export function connect(path: string, receiver: Receiver) {
  const address = `${onPort ? "wss" : "ws"}://${location.host}${path}`;
  const socket = new WebSocket(address, ["shoal", `bearer.${token()}`]);
  socket.binaryType = "arraybuffer";
  const close = () => {
    socket.onmessage = socket.onclose = null;
    socket.close();
  };
  socket.onmessage = ({ data }: MessageEvent<string | ArrayBuffer>) => {
    if (typeof data !== "string") return receiver.data(new Uint8Array(data));
    const notice: Notice = JSON.parse(data);
    if (notice.Type === "open") return receiver.open?.();
    close();
    if (notice.Type === "end") return receiver.end(notice.ExitCode);
    receiver.end(new ApiError(notice.Status, notice.Code, notice.Message));
  };
  socket.onclose = () => {
    // A browser does not tell why a handshake has failed. This request finds out if it was the
    // token.
    request("GET", "/ui/session").catch(() => {});
    receiver.end(serverGone());
  };
  const send = (line: object) => {
    if (socket.readyState === socket.OPEN) socket.send(`${JSON.stringify(line)}\n`);
  };
  return { close, send };
}

/**
 * Takes text that is cut at any byte, and passes on lines. One that never ends keeps `charsMax`.
 */
export function lineSplitter(onLine: (line: string) => void, charsMax = Infinity) {
  const decoder = new TextDecoder();
  let rest = "";
  return (bytes: Uint8Array) => {
    const lines = (rest + decoder.decode(bytes, { stream: true })).split("\n");
    rest = (lines.pop() ?? "").slice(0, charsMax);
    for (const line of lines) onLine(line);
  };
}

export interface Follower<Line> {
  /** The stream has begun, for the first time or again. */
  open?(): void;
  line(line: Line): void;
  broken?(error: ApiError): void;
  /** For a stream with a heartbeat: it counts as broken after this long without a byte. */
  silenceMsMax?: number;
}

/** Reads lines of JSON, and connects again after each end. Returns the function that stops it. */
export function followPath<Line>(path: () => string, follower: Follower<Line>): () => void {
  let retryMs = RETRY_MS_MIN;
  let timer: ReturnType<typeof setTimeout> | undefined;
  let socket: ReturnType<typeof connect> | undefined;
  const stop = () => {
    clearTimeout(timer);
    socket?.close();
  };
  const start = () => {
    const startedMs = Date.now();
    const end = (result: unknown) => {
      stop();
      if (result instanceof ApiError) follower.broken?.(result);
      if (isForbidden(result)) return;
      const lasted = Date.now() - startedMs > RETRY_MS_MAX;
      retryMs = lasted ? RETRY_MS_MIN : Math.min(2 * retryMs, RETRY_MS_MAX);
      timer = setTimeout(start, retryMs);
    };
    const expectMore = () => {
      if (!follower.silenceMsMax) return;
      clearTimeout(timer);
      const timedOut = () =>
        end(new ApiError(0, "unavailable", "the daemon has stopped responding"));
      timer = setTimeout(timedOut, follower.silenceMsMax);
    };
    const split = lineSplitter((line) => line && follower.line(JSON.parse(line)));
    const data = (bytes: Uint8Array) => {
      expectMore();
      split(bytes);
    };
    socket = connect(path(), { open: follower.open, data, end });
    expectMore();
  };
  start();
  return stop;
}

/** Follows a route of `/shoal/v1`. `call` is asked for each connection. */
export const follow = <R extends Endpoint>(
  route: R,
  call: () => Call<"get", R>,
  follower: Follower<Answer<"get", R>>,
) =>
  followPath(() => {
    const { name, query } = call();
    return withQuery(v1Path(route, name), query);
  }, follower);
