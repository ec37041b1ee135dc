// The fields of an action's dialog.

import { Prose } from "./text";

export interface Field {
  label: string;
  /** `lines` is a text of several lines. */
  type?: "number" | "checkbox" | "password" | "lines";
  /** Makes it a choice: each value with its text. The first is chosen unless there is `initial`. */
  options?: Record<string, string>;
  /** A sentence below the field, such as an example. */
  hint?: string;
  initial?: string;
  optional?: boolean;
  max?: number;
  /** A checkbox that must be ticked. */
  required?: boolean;
  /** The field is shown only while this holds. While it is hidden, its value is empty. */
  when?(values: Record<string, string>): boolean;
}

export const initialValue = ({ initial, options = {} }: Field) =>
  initial ?? Object.keys(options)[0] ?? "";

interface InputProps {
  field: Field;
  value: string;
  onInput(value: string): void;
}

export function Input(props: InputProps) {
  const { field, value, onInput } = props;
  if (field.type === "checkbox") {
    return (
      <label class="row">
        <input
          type="checkbox"
          checked={!!value}
          required={field.required}
          onChange={() => onInput(value ? "" : "on")}
        />
        {field.label}
      </label>
    );
  }
  return (
    <div class="field">
      <label class="field">
        {field.label}
        <Control {...props} />
      </label>
      {field.hint && (
        <span class="muted">
          <Prose text={field.hint} />
        </span>
      )}
    </div>
  );
}

function Control({ field, value, onInput }: InputProps) {
  const common = {
    value,
    "aria-label": field.label,
    required: !field.optional,
    onInput: (event: { currentTarget: { value: string } }) => onInput(event.currentTarget.value),
  };
  if (field.options) {
    return (
      <select {...common} required={false}>
        {Object.entries(field.options).map(([key, text]) => (
          <option value={key}>{text}</option>
        ))}
      </select>
    );
  }
  if (field.type === "lines") return <textarea {...common} rows={5} spellcheck={false} />;
  return (
    <input
      {...common}
      type={field.type as "number"}
      min={0}
      max={field.max}
      spellcheck={false}
      autocomplete={field.type === "password" ? "new-password" : "off"}
      onFocus={(event) => event.currentTarget.select()}
    />
  );
}
