// Turns the escape sequences with which programs colour their output into pieces of plain text.
//
// Every colour becomes the nearest of seven, whose shades the style sheet chooses for each theme.
// So no program can write text that is invisible, or that can't be read on its background.

import { printable } from "./format";

/** A line with more changes of style than this keeps its last style to its end. */
const PIECES_MAX = 100;

/**
 * Control sequences, strings such as a window's title, and the short escapes. Each may be cut off.
 */
const ESCAPE = /\x1b(?:\[[0-?]*[ -/]*[@-~]?|[\]PX^_][^\x07\x1b]*(?:\x07|\x1b\\)?|[ -/]*[0-~]?)/g;
/** "Select graphic rendition", the only sequence that has an effect here. */
const SGR = /^\x1b\[([\d;:]*)m$/;

type Colour = "red" | "yellow" | "green" | "cyan" | "blue" | "magenta" | "grey";

/** In the order of their numbers. Black and white are the ink of the theme. */
const BASIC = [undefined, "red", "green", "yellow", "blue", "magenta", "cyan", undefined] as const;
const WHEEL = ["red", "yellow", "green", "cyan", "blue", "magenta"] as const;

interface Style {
  fg?: Colour;
  bg?: Colour;
  bold?: boolean;
  faint?: boolean;
  italic?: boolean;
  underline?: boolean;
}

const SWITCHES: Record<number, Style> = {
  1: { bold: true },
  2: { faint: true },
  3: { italic: true },
  4: { underline: true },
  22: { bold: false, faint: false },
  23: { italic: false },
  24: { underline: false },
  39: { fg: undefined },
  49: { bg: undefined },
};

/** Text in one style. `classes` is empty for plain text. */
export interface Piece {
  text: string;
  classes: string;
}

/** One of the 16 basic colours, the 216 of the cube, or the 24 greys. */
function ofPalette(index: number): Colour | undefined {
  if (index < 16) return index === 8 ? "grey" : BASIC[index % 8];
  if (index > 231) return "grey";
  const level = (step: number) => 51 * (Math.floor((index - 16) / step) % 6);
  return ofRgb(level(36), level(6), level(1));
}

function ofRgb(red = 0, green = 0, blue = 0): Colour | undefined {
  if (Math.max(red, green, blue) - Math.min(red, green, blue) < 40) return "grey";
  const angle = Math.atan2(Math.sqrt(3) * (green - blue), 2 * red - green - blue);
  return WHEEL.at(Math.round(angle / (Math.PI / 3)));
}

/** Takes the rest of `38;5;INDEX` or `38;2;R;G;B` from `numbers`. */
function extendedColour(numbers: number[]) {
  return numbers.shift() === 5 ? ofPalette(numbers.shift() ?? 0) : ofRgb(...numbers.splice(0, 3));
}

function restyled(old: Style, parameters: string): Style {
  // With colons, a colour may have an empty field for its colour space, and an underline a shape.
  const plain = parameters
    .replaceAll(":2::", ":2:")
    .replace(/(^|;)4:\d/g, (_, before: string) => `${before}4`);
  const numbers = plain.split(/[;:]/).map(Number);
  let style = { ...old };
  for (let code; (code = numbers.shift()) !== undefined;) {
    const [tens, digit] = [Math.floor(code / 10), code % 10];
    const layer = tens === 3 || tens === 9 ? "fg" : tens === 4 || tens === 10 ? "bg" : undefined;
    if (code === 0) style = {};
    else if (code in SWITCHES) Object.assign(style, SWITCHES[code]);
    else if (code === 58) extendedColour(numbers);
    else if (layer && digit < 8) style[layer] = ofPalette(tens < 9 ? digit : digit + 8);
    else if (layer && (code === 38 || code === 48)) style[layer] = extendedColour(numbers);
  }
  return style;
}

const classesOf = (style: Style) =>
  Object.entries(style)
    .flatMap(([name, value]) => (value ? (value === true ? name : `${name}-${value}`) : []))
    .join(" ");

/** A progress bar returns to the start of its line. Its steps are shown one after the other. */
const visible = (text: string) => printable(text.replace(/\r(?=[^\r\n])/g, " "));

/** Splits one line into pieces. No escape sequence and no control character is left in them. */
export function pieces(line: string): Piece[] {
  const all: Piece[] = [];
  let [style, start]: [Style, number] = [{}, 0];
  const add = (end: number) => {
    const [text, classes, last] = [visible(line.slice(start, end)), classesOf(style), all.at(-1)];
    if (last && (last.classes === classes || all.length >= PIECES_MAX)) last.text += text;
    else if (text) all.push({ text, classes });
  };
  for (const { 0: escape, index } of line.matchAll(ESCAPE)) {
    add(index);
    start = index + escape.length;
    const parameters = SGR.exec(escape)?.[1];
    if (parameters !== undefined) style = restyled(style, parameters);
  }
  add(line.length);
  return all;
}

/** The text of a line without its colours. */
export const uncoloured = (line: string) => visible(line.replace(ESCAPE, ""));
