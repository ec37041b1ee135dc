// The two sources of log lines, in one form.

import { uncoloured } from "../ansi";
import type { Range } from "../range";
import { ApiError, type V1, v1Path, withQuery } from "./client";
import { connect, type Follower, followPath, lineSplitter } from "./stream";

/** The rest of a longer line is dropped: on the screen, and in a file. */
const SHOWN_LINE_CHARS_MAX = 4000;
const SAVED_LINE_CHARS_MAX = 1 << 20;
/** How many of a container's last lines the page searches, as Docker's route can't. */
const SEARCHED_LINES_MAX = 20_000;
const FRAME_HEADER_BYTES = 8;

export interface LogLine {
  /** RFC 3339 in UTC, so that the texts sort by time. */
  time: string;
  /** The replica that wrote it, and its node. */
  source?: string;
  node?: string;
  /** As the program wrote it, with its escape sequences. */
  text: string;
  /**
   * An `exit` and a `crash` are the end of a container, with the code 0 and with another. A `mark`
   * is the moment that the reader has come for.
   */
  kind: "stdout" | "stderr" | "exit" | "crash" | "mark";
}

/** The lines of a range of time that contain `search`, in any case. */
export interface LogFilter extends Range {
  search: string;
}

interface LogQuestion extends LogFilter {
  /** Only so many past lines of each container. Without it, long lines also stay whole. */
  tail?: number;
  follow: boolean;
}

export interface LogReader extends Follower<LogLine> {
  unreachable(node: string): void;
  /** All lines have come. */
  done(): void;
}

/** Begins to read a log. Returns the function that stops it. */
export type LogSource = (question: LogQuestion, reader: LogReader) => () => void;

export const literally = (text: string) => text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");

const charsMax = ({ tail }: LogQuestion) => (tail ? SHOWN_LINE_CHARS_MAX : SAVED_LINE_CHARS_MAX);

const clipped = (text: string, max: number) =>
  text.length > max ? `${text.slice(0, max)}…` : text;

/** Reads one answer to its end. */
const readOnce = (path: string, data: (bytes: Uint8Array) => void, reader: LogReader) =>
  connect(path, {
    open: reader.open,
    data,
    end: (result) => (result instanceof ApiError ? reader.broken?.(result) : reader.done()),
  }).close;

/** The nodes apply the filter. `task` chooses one of a service's tasks, also a removed one. */
export const taskLogs =
  (of: "stacks" | "services" | "tasks", name: string, task?: string | null): LogSource =>
  (question, reader) => {
    const { search, ...rest } = question;
    const query = { ...rest, task, grep: search && `(?i)${literally(search)}` };
    const path = withQuery(v1Path(`/${of}/{name}/logs`, name), query);
    const line = (line: V1["LogsLine"]) => {
      if (line.Type === "silent") return reader.unreachable(line.Value.Node);
      const { Time, Service, Slot, Node, Stream, Text } = line.Value;
      const [source, text] = [`${Service}.${Slot || Node}`, clipped(Text, charsMax(question))];
      reader.line({ time: Time, source, node: Node, text, kind: Stream });
    };
    if (question.follow) return followPath(() => path, { ...reader, line });
    const split = lineSplitter((text) => text && line(JSON.parse(text)));
    return readOnce(path, split, reader);
  };

/** The log of one of this engine's containers. It ends with the container. */
export const containerLogs =
  (id: string, tty: boolean): LogSource =>
  (question, reader) => {
    const { search, since, until, follow } = question;
    const lines = (kind: LogLine["kind"]) =>
      lineSplitter(
        (line) => {
          const space = line.indexOf(" ");
          const text = clipped(line.slice(space + 1), charsMax(question));
          if (search && !uncoloured(text).toLowerCase().includes(search.toLowerCase())) return;
          reader.line({ time: line.slice(0, space), text, kind });
        },
        2 * charsMax(question),
      );
    const [stdout, stderr] = [lines("stdout"), lines("stderr")];
    // Docker's route takes the tail first, so a range that has ended would get none of it.
    const tail = until ? undefined : question.tail && (search ? SEARCHED_LINES_MAX : question.tail);
    const query = { stdout: true, stderr: true, timestamps: true, since, until, follow, tail };
    const data = tty ? stdout : frameSplitter((to, body) => (to === 2 ? stderr : stdout)(body));
    return readOnce(withQuery(`/api/v1.51/containers/${id}/logs`, query), data, reader);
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
