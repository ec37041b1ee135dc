// The span of time that charts show. All charts share it, so that they can be compared.

import { Observable } from "../observable";
import { Choice } from "../ui/layout";

const SPANS = { "15 min": 900, "1 h": 3600, "6 h": 21_600, "24 h": 86_400 };
/** A chart keeps at least this many steps, even if they are empty. */
const STEPS_MIN = 20;

type Span = keyof typeof SPANS;

const span = new Observable<Span>("1 h");

/** In seconds. */
export const useSpan = () => SPANS[span.use()];

export const SpanChoice = () => (
  <Choice
    label="Time span"
    options={Object.keys(SPANS) as Span[]}
    value={span.use()}
    onChange={(it) => span.set(it)}
  />
);

/**
 * Where a chart begins. What has begun lately then fills it, instead of being a dot at its edge.
 */
export const firstStep = (isRecorded: boolean[]) =>
  Math.max(0, Math.min(isRecorded.indexOf(true) - 1, isRecorded.length - STEPS_MIN));
