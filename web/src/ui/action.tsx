// Every change goes through this dialog. It says what will happen, shows the command that does the
// same, and asks.

import type { ComponentChildren as Children } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { may, type Right, session } from "../api/client";
import { shellWords } from "../format";
import { actionsDone, useSettled } from "../state/load";
import type { Tone } from "../state/objects";
import { Observable } from "../state/observable";
import { Failure, Note } from "./layout";
import { Modal } from "./modal";
import { Command, Prose } from "./text";

const TOAST_MS = 6000;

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

/** An outcome that must not be missed. The dialog stays to show it. */
export interface Handover {
  text: string;
  /** What the action has made and nobody can look up later, such as a token. */
  value?: string;
  warnings?: string[];
}

/** Says what a long action is doing now. */
export type Report = (step: string) => void;

/** `Key` names the fields. A checkbox has the value `on`, or the empty one. */
export interface Action<Key extends string = never> {
  /** The text of the button, such as `Scale`. */
  verb: string;
  /** What it applies to. The dialog's title is the verb and this. */
  object: string;
  /** Only who has this right gets the button. */
  needs: Right;
  text?: string;
  /** The stack whose file defines what is changed. The dialog then says that the change will not last. */
  definedBy?: string | null;
  /** It destroys something, or interrupts what runs. */
  danger?: boolean;
  fields?: Record<Key, Field>;
  /** The arguments of `shoal`. Those that are empty are left out. */
  command(values: Record<Key, string>): (string | false)[];
  preview?(values: Record<Key, string>): Children;
  /** May return what to tell the user. */
  run(values: Record<Key, string>, report: Report): Promise<string | Handover | void>;
}

const asked = new Observable<Action<string> | undefined>(undefined);
const toast = new Observable<{ text: string; tone: Tone } | undefined>(undefined);

export const canWrite = (needs: Right) =>
  typeof session.value === "object" && !session.value.ReadOnly && may(needs);

/** The button of an action. A read-only session has none, nor has a role that is too low. */
export function Do<Key extends string>(props: {
  action: Action<Key>;
  text?: string;
  primary?: boolean;
}) {
  const { action, text, primary } = props;
  const ask = () => asked.set(action as Action<string>);
  const label = text ?? `${action.verb} ${action.object}`;
  return (
    canWrite(action.needs) && (
      <button
        type="button"
        class={primary ? "action primary" : "action"}
        aria-label={label}
        onClick={ask}
      >
        {text ?? action.verb}
      </button>
    )
  );
}

export function Actions() {
  const [action, told] = [asked.use(), toast.use()];
  return (
    <>
      {action && <Dialog key={`${action.verb} ${action.object}`} action={action} />}
      <div class="toast" aria-live="polite">
        {told && (
          <Note tone={told.tone}>
            <Prose text={told.text} />
          </Note>
        )}
      </div>
    </>
  );
}

function tell(text: string, tone: Tone = "ok") {
  const told = { text, tone };
  toast.set(told);
  setTimeout(() => toast.value === told && toast.set(undefined), TOAST_MS + 30 * text.length);
}

const initialValue = ({ initial, options = {} }: Field) => initial ?? Object.keys(options)[0] ?? "";

/** Runs the action. If its dialog was closed meanwhile, the outcome becomes a toast. */
function useRun(action: Action<string>) {
  const [outcome, setOutcome] = useState<Error | "running">();
  const [step, setStep] = useState("");
  const [handover, setHandover] = useState<Handover>();
  const isOpen = useRef(true);
  useEffect(() => () => void (isOpen.current = false), []);
  const close = () => isOpen.current && asked.value === action && asked.set(undefined);

  const run = async (values: Record<string, string>) => {
    setOutcome("running");
    try {
      const result = await action.run(values, setStep);
      if (typeof result !== "object") {
        tell(result || `Accepted: ${action.verb.toLowerCase()} ${action.object}.`);
        close();
      } else if (isOpen.current) setHandover(result);
      else {
        const { text, warnings = [] } = result;
        tell([text, ...warnings].join("\n"), warnings.length ? "warn" : "ok");
      }
    } catch (error) {
      if (isOpen.current) setOutcome(error as Error);
      else tell((error as Error).message, "bad");
    }
    setStep("");
    actionsDone.set(actionsDone.value + 1);
  };
  return { outcome, step, handover, run, close };
}

function Dialog({ action }: { action: Action<string> }) {
  const all = Object.entries(action.fields ?? {});
  const [typed, setTyped] = useState(
    Object.fromEntries(all.map(([key, field]) => [key, initialValue(field)])),
  );
  const shown = (given: typeof typed) =>
    Object.fromEntries(
      all.map(([key, it]) => [key, it.when?.(given) === false ? "" : given[key]!]),
    );
  const fields = all.filter(([, field]) => field.when?.(typed) !== false);
  const [values, settled] = [shown(typed), shown(useSettled(typed))];
  const { outcome, step, handover, run, close } = useRun(action);
  const title = `${action.verb} ${action.object}`;
  const submit = (event: Event) => {
    event.preventDefault();
    void run(values);
  };
  if (handover) return <HandedOver {...handover} title={title} onClose={close} />;
  const words = action.command(values).filter((it): it is string => !!it);
  return (
    <Modal label={title} onClose={close}>
      <form class="flow" onSubmit={submit}>
        <h2>{title}</h2>
        {action.text && (
          <p>
            <Prose text={action.text} />
          </p>
        )}
        {fields.map(([key, field]) => (
          <Input
            key={key}
            field={field}
            value={values[key] ?? ""}
            onInput={(value) => setTyped({ ...typed, [key]: value })}
          />
        ))}
        {action.preview?.(settled)}
        <UndoneBy stack={action.definedBy} />
        <Command line={`shoal ${shellWords(words)}`} />
        <footer class="row">
          {outcome instanceof Error && <Failure error={outcome} />}
          {step && (
            <Note tone="busy">
              <Prose text={step} /> It goes on if you close this.
            </Note>
          )}
          <button type="button" autofocus={action.danger} onClick={close}>
            {step ? "Close" : "Cancel"}
          </button>
          <button
            class={action.danger ? "danger" : "primary"}
            autofocus={!action.danger && !fields.length}
            disabled={outcome === "running"}
          >
            {action.verb}
          </button>
        </footer>
      </form>
    </Modal>
  );
}

/** Says that a change will not last. `only` is the case in which that holds, such as `if …`. */
export const UndoneBy = ({ stack, only }: { stack?: string | null; only?: string }) =>
  stack && (
    <Note tone="warn">
      The next deployment of <code>{stack}</code> undoes this
      {only && <Prose text={` ${only}`} />}. To keep it, make the same change in the stack's file.
    </Note>
  );

const HandedOver = (props: Handover & { title: string; onClose(): void }) => (
  <Modal label={props.title} onClose={props.onClose}>
    <form class="flow">
      <h2>{props.title}</h2>
      <p>
        <Prose text={props.text} />
      </p>
      {props.warnings?.map((text) => (
        <Note tone="warn">
          <Prose text={text} />
        </Note>
      ))}
      {props.value && <Command line={props.value} elsewhere />}
      <footer class="row">
        <button type="button" class="primary" autofocus onClick={props.onClose}>
          Done
        </button>
      </footer>
    </form>
  </Modal>
);

interface InputProps {
  field: Field;
  value: string;
  onInput(value: string): void;
}

function Input(props: InputProps) {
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
