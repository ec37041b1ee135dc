// Chooses a range of time: one of a few spans before now, or any two moments.

import { useState } from "preact/hooks";
import type { Range } from "../range";

const CUSTOM = "custom";
const HOUR_MS = 3600_000;

/** The value of a `datetime-local` field, which is in the browser's zone. */
function localValue(time: string | undefined) {
  if (!time) return "";
  const date = new Date(time);
  return new Date(date.getTime() - 60_000 * date.getTimezoneOffset()).toISOString().slice(0, 16);
}

interface Props {
  /** The texts of the spans, by their values for `since`. The empty value has no beginning. */
  spans: [string, string][];
  value: Range;
  onChange(range: Range): void;
}

export function RangeChoice({ spans, value, onChange }: Props) {
  const [isCustom, setCustom] = useState(false);
  const choose = (span: string) => {
    setCustom(span === CUSTOM);
    const hourAgo = new Date(localValue(new Date(Date.now() - HOUR_MS).toISOString()));
    onChange({ since: span === CUSTOM ? hourAgo.toISOString() : span });
  };
  const end = (label: string, key: keyof Range) => (
    <label class="row">
      <span class="muted">{label}</span>
      <input
        type="datetime-local"
        max="9999-12-31T23:59"
        defaultValue={localValue(value[key])}
        onChange={({ currentTarget: field }) =>
          onChange({ ...value, [key]: field.value && new Date(field.value).toISOString() })
        }
      />
    </label>
  );
  return (
    <>
      <select
        aria-label="Time range"
        value={isCustom ? CUSTOM : (value.since ?? "")}
        onChange={(event) => choose(event.currentTarget.value)}
      >
        {spans.map(([span, text]) => (
          <option value={span}>{text}</option>
        ))}
        <option value={CUSTOM}>Custom range</option>
      </select>
      {isCustom && (
        <div class="row ends">
          {end("From", "since")}
          {end("To", "until")}
        </div>
      )}
    </>
  );
}
