// Every change goes through this dialog. It says what will happen, shows the command that does the
// same, and asks.

import type { ComponentChildren as Children } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { canWrite, type Right } from "../api/client";
import { shellWords } from "../format";
import { Observable } from "../observable";
import { actionsDone, useSettled } from "../state/load";
import type { Tone } from "../state/objects";
import { type Field, initialValue, Input } from "./field";
import { Failure, Note, Warnings } from "./layout";
import { Modal } from "./modal";
import { Command, Prose } from "./text";

const TOAST_MS = 6000;

/**
 * How an action has ended. With a value or a warning, a dialog shows it until the user has read it.
 */
export interface Outcome {
  text: string;
  /** What the action has made and nobody can look up later, such as a token. */
  value?: string;
  /** Those that are empty are left out. */
  warnings?: (string | null | undefined)[];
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
  /**
   * The stack whose file defines what is changed. The dialog then says that the change will not
   * last.
   */
  definedBy?: string | null;
  /** It destroys something, or interrupts what runs. */
  danger?: boolean;
  fields?: Record<Key, Field>;
  /** The arguments of `shoal`. Those that are empty are left out. */
  command(values: Record<Key, string>): (string | false)[];
  preview?(values: Record<Key, string>): Children;
  /** Returns what to tell the user, in whole sentences. */
  run(values: Record<Key, string>, report: Report): Promise<string | Outcome>;
}

const asked = new Observable<Action<string> | undefined>(undefined);
/** The outcomes that must not be missed, the oldest first. */
const unread = new Observable<(Outcome & { title: string })[]>([]);
const toast = new Observable<{ text: string; tone: Tone } | undefined>(undefined);

// A dialog belongs to the page that has opened it.
addEventListener("hashchange", () => asked.set(undefined));

const titleOf = ({ verb, object }: { verb: string; object: string }) => `${verb} ${object}`;

/** The button of an action. A read-only session has none, nor has a role that is too low. */
export function Do<Key extends string>(props: {
  action: Action<Key>;
  text?: string;
  primary?: boolean;
}) {
  const { action, text, primary } = props;
  const ask = () => asked.set(action as Action<string>);
  const label = text ?? titleOf(action);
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
  const [action, [outcome], told] = [asked.use(), unread.use(), toast.use()];
  return (
    <>
      {action && <Dialog key={titleOf(action)} action={action} />}
      {!action && outcome && <OutcomeDialog key={outcome} {...outcome} />}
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

/** Runs the action. If its dialog was closed meanwhile, a warning or a failure becomes a toast. */
function useRun(action: Action<string>) {
  const [attempt, setAttempt] = useState<Error | "running">();
  const [step, setStep] = useState("");
  const isOpen = useRef(true);
  useEffect(() => () => void (isOpen.current = false), []);
  const close = () => isOpen.current && asked.value === action && asked.set(undefined);

  const run = async (values: Record<string, string>) => {
    setAttempt("running");
    try {
      const result = await action.run(values, setStep);
      const outcome = typeof result === "string" ? { text: result } : result;
      const warnings = outcome.warnings?.filter(Boolean) ?? [];
      if (outcome.value || (warnings.length && isOpen.current)) {
        unread.set([...unread.value, { ...outcome, title: titleOf(action) }]);
      } else tell([outcome.text, ...warnings].join("\n"), warnings.length ? "warn" : "ok");
      close();
    } catch (error) {
      if (isOpen.current) setAttempt(error as Error);
      else tell((error as Error).message, "bad");
    }
    setStep("");
    actionsDone.set(actionsDone.value + 1);
  };
  return { attempt, step, run, close };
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
  const { attempt, step, run, close } = useRun(action);
  const title = titleOf(action);
  const submit = (event: Event) => {
    event.preventDefault();
    void run(values);
  };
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
          {attempt instanceof Error && <Failure error={attempt} />}
          {step && (
            <Note tone="busy">
              <Prose text={step} /> The operation continues if you close this dialog.
            </Note>
          )}
          <button type="button" autofocus={action.danger} onClick={close}>
            {step ? "Close" : "Cancel"}
          </button>
          <button
            class={action.danger ? "danger" : "primary"}
            autofocus={!action.danger && !fields.length}
            disabled={attempt === "running"}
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

function OutcomeDialog({ title, text, warnings, value }: Outcome & { title: string }) {
  const close = () => unread.set(unread.value.slice(1));
  return (
    <Modal label={title} onClose={close}>
      <form class="flow">
        <h2>{title}</h2>
        <p>
          <Prose text={text} />
        </p>
        <Warnings texts={warnings} />
        {value && <Command line={value} elsewhere />}
        <footer class="row">
          <button type="button" class="primary" autofocus onClick={close}>
            Done
          </button>
        </footer>
      </form>
    </Modal>
  );
}
