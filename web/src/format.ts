// Numbers, times and names as people read them.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

const digits = (value: number) => `${Number(value.toPrecision(value < 1000 ? 3 : 4))}`;

export function bytes(count: number): string {
  const power = Math.min(Math.floor(Math.log2(Math.max(count, 1)) / 10), UNITS.length - 1);
  return `${digits(count / 1024 ** power)} ${UNITS[power]}`;
}

/** Reads a size as the command line does: `512m`, `1.5 GiB`, in powers of 1024. */
export function parseBytes(text: string): number | undefined {
  const [, count, unit = ""] = /^(\d+(?:\.\d+)?) ?(?:([kmgtp])i?)?b?$/i.exec(text.trim()) ?? [];
  const power = unit ? "kmgtp".indexOf(unit.toLowerCase()) + 1 : 0;
  return count ? Math.floor(Number(count) * 1024 ** power) : undefined;
}

export const number = (count: number) => count.toLocaleString("en");

export const counted = (count: number, noun: string) =>
  `${number(count)} ${noun}${count === 1 ? "" : "s"}`;

export function duration(ms: number): string {
  const seconds = Math.round(Math.abs(ms) / 1000);
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 3600) return `${Math.round(seconds / 60)} min`;
  if (seconds < 2 * 86400) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} days`;
}

const CLOCK = new Intl.DateTimeFormat(undefined, { timeStyle: "medium", hourCycle: "h23" });

/** The time of day, in the browser's zone. */
export const clock = (time: string | number) => CLOCK.format(new Date(time).getTime() || 0);

const DAY = new Intl.DateTimeFormat("en", { weekday: "short", month: "short", day: "numeric" });

/** The day, in the browser's zone, such as `Fri, Nov 20`. */
export const day = (time: string) => DAY.format(new Date(time).getTime() || 0);

const MOMENT = new Intl.DateTimeFormat("en", {
  dateStyle: "medium",
  timeStyle: "medium",
  hourCycle: "h23",
});

/** The date and the time of day, in the browser's zone. */
export const moment = (time: string) => MOMENT.format(new Date(time).getTime() || 0);

/** Makes the first letter a capital, unless the text begins with a name such as `compose.yaml`. */
export const sentence = (text: string) =>
  /^[\w-]+[._/]\w/.test(text) ? text : text.charAt(0).toUpperCase() + text.slice(1);

/** An image's name without the digest to which it is pinned. */
export const imageName = (image: string) => image.replace(/@sha256:\w+$/, "");

export const shortId = (id: string) => id.replace("sha256:", "").slice(0, 12);

/** Sorts `web.2` before `web.10`. */
export const naturally = new Intl.Collator("en", { numeric: true }).compare;

export const sortedBy = <T>(items: Iterable<T>, keyOf: (item: T) => string): T[] =>
  Array.from(items, (item) => ({ item, key: keyOf(item) }))
    .sort((a, b) => naturally(a.key, b.key))
    .map((it) => it.item);

/** Drops a terminal's escape sequences, and defuses the characters that hide or reorder text. */
export const printable = (text: string) =>
  text
    .replace(/\x1b(\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(\x07|\x1b\\))|[\r\n]+$/g, "")
    .replace(/[\0-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]/g, "\ufffd");

/** Quotes words for a shell. Names are hostile, and people paste these commands. */
export const shellWords = (words: string[]) =>
  words
    .map((it) => (/^[\w@%+=:,./-]+$/.test(it) ? it : `'${printable(it).replaceAll("'", `'\\''`)}'`))
    .join(" ");

/** A share from 0 to 1. One that is tiny but not zero does not read as zero. */
export const percent = (share: number) =>
  share > 0 && share < 0.001 ? "< 0.1%" : `${Number((100 * share).toFixed(1))}%`;

export const latency = (ms: number) => (ms < 1000 ? `${digits(ms)} ms` : `${digits(ms / 1000)} s`);

/** The first `max` names, and how many others there are. */
export const firstNames = (names: string[], max = 5) =>
  names.slice(0, max).join(", ") +
  (names.length > max ? ` and ${number(names.length - max)} more` : "");
