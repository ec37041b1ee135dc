// The two sources of log lines, in one form.

import { printable } from "../format";
import { ApiError, type Route, withQuery } from "./client";
import { connect, follow, type Follower, lineSplitter } from "./stream";

/** The rest of a longer line is dropped. */
const LINE_CHARS_MAX = 4000;
const FRAME_HEADER_BYTES = 8;

export interface LogLine {
  /** RFC 3339 in UTC, so that the texts sort by time. */
  time: string;
  /** The replica that wrote it, and its node. */
  source?: string;
  node?: string;
  text: string;
  kind: "stdout" | "stderr" | "exit";
}

export interface LogReader extends Follower<LogLine> {
  silent(node: string): void;
}

/** Follows the lines that contain `search`, in any case. Returns the function that stops it. */
export type LogSource = (search: string, reader: LogReader) => () => void;

export const literally = (text: string) => text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");

const clipped = (text: string) =>
  printable(text.length > LINE_CHARS_MAX ? `${text.slice(0, LINE_CHARS_MAX)}…` : text);

/** The nodes search. `tail` is the number of past lines of each container. */
export const taskLogs =
  (route: Extract<Route, `${string}/logs`>, name: string, tail: number): LogSource =>
  (search, reader) => {
    const query = { tail, follow: true, grep: search && `(?i)${literally(search)}` };
    return follow(route, () => ({ name, query }), {
      ...reader,
      line(line) {
        if (line.Type === "silent") return reader.silent(line.Value.Node);
        const { Time, Service, Slot, Node, Stream, Text } = line.Value;
        const source = `${Service}.${Slot || Node}`;
        reader.line({ time: Time, source, node: Node, text: clipped(Text), kind: Stream });
      },
    });
  };

/** Docker's route can't search, so the page searches the last lines. It ends with the container. */
export const containerLogs =
  (id: string, tty: boolean): LogSource =>
  (search, reader) => {
    const lines = (kind: LogLine["kind"]) =>
      lineSplitter((line) => {
        const space = line.indexOf(" ");
        const text = clipped(line.slice(space + 1));
        if (!text.toLowerCase().includes(search.toLowerCase())) return;
        reader.line({ time: line.slice(0, space), text, kind });
      }, 2 * LINE_CHARS_MAX);
    const [stdout, stderr] = [lines("stdout"), lines("stderr")];
    const tail = search ? 20_000 : 2000;
    const query = { stdout: true, stderr: true, timestamps: true, follow: true, tail };
    return connect(withQuery(`/api/v1.51/containers/${id}/logs`, query), {
      open: reader.open,
      data: tty ? stdout : frameSplitter((stream, body) => (stream === 2 ? stderr : stdout)(body)),
      end: (result) => result instanceof ApiError && reader.broken?.(result),
    }).close;
  };

/** Docker's frames begin with the stream's number, three zeros, and the length. */
function frameSplitter(onFrame: (stream: number, body: Uint8Array) => void) {
  let rest = new Uint8Array();
  return (bytes: Uint8Array) => {
    const joined = new Uint8Array(rest.length + bytes.length);
    joined.set(rest);
    joined.set(bytes, rest.length);
    for (rest = joined; rest.length >= FRAME_HEADER_BYTES;) {
      const header = new DataView(rest.buffer, rest.byteOffset);
      const end = FRAME_HEADER_BYTES + header.getUint32(4);
      if (rest.length < end) break;
      onFrame(header.getUint8(0), rest.subarray(FRAME_HEADER_BYTES, end));
      rest = rest.subarray(end);
    }
  };
}
