// What a change has done to a spec, or would do to the tasks.

import { useState } from "preact/hooks";
import type { V1 } from "../api/client";
import { bytes, counted, duration, printable } from "../format";
import { useLoad } from "../state/load";
import { newPort } from "../state/routes";
import { DiffLine } from "../ui/code";
import { Loaded, Note, Warnings } from "../ui/layout";
import { Prose, When } from "../ui/text";

const SERVICES_MAX = 30;
const TASKS_MAX = 8;

function changeLines({ Field, Old, New }: V1["Change"]): string[] {
  const name = Field.replace(/^TaskTemplate\.(ContainerSpec\.)?/, "")
    .replace(/^Shoal\.Routes\..*/, "Route")
    .replace(/^Shoal\.SecretEnv\./, "Secret for variable ")
    .replace(/^(Shoal|Resources)\./, "")
    .replace(/\.NanoCPUs$/, ".CPUs")
    .replace(/\.MemoryBytes$/, ".Memory");
  const text = (value: unknown) => {
    if (typeof value === "string") return value.replace(/(@sha256:\w{12})\w+$/, "$1");
    if (typeof value !== "number") return JSON.stringify(value);
    if (Field.endsWith(".NanoCPUs")) return value / 1e9;
    if (Field.endsWith("Bytes")) return bytes(value);
    const isNanos = /(Delay|Monitor|Window|Period|Interval|Timeout)$/.test(name);
    return isNanos ? `${value / 1e9} s` : value;
  };
  const line = (sign: string, value: unknown) =>
    value == null ? [] : [printable(`${sign} ${name}: ${text(value)}`)];
  return [...line("-", Old), ...line("+", New)];
}

/** The fields into which a variable may have put a password. */
const SENSITIVE = /\.(Env|Options)\.|\.(Args|Command|Test|Check)$|Labels\.(?!com\.docker\.)/;

/** This page is shown to others, so such values take a click. */
export function Changes({ changes }: { changes: V1["Change"][] }) {
  const [showsValues, setShowsValues] = useState(false);
  const isHidden = (it: V1["Change"]) => !showsValues && SENSITIVE.test(it.Field);
  const hidden = (value: unknown) => (value == null ? null : "(hidden)");
  const shown = changes.map((it) =>
    isHidden(it) ? { ...it, Old: hidden(it.Old), New: hidden(it.New) } : it,
  );
  return (
    changes.length > 0 && (
      <>
        <div class="diff">
          {shown.flatMap(changeLines).map((line) => (
            <DiffLine line={line} />
          ))}
        </div>
        {changes.some(isHidden) && (
          <button type="button" onClick={() => setShowsValues(true)}>
            Show values
          </button>
        )}
      </>
    )
  );
}

const step = ({ Step, From, To, Refusals }: V1["PlannedTask"]) =>
  ({
    start: `starts on ${To}`,
    stop: `stops on ${From}`,
    replace: `is replaced on ${To ?? From}`,
    move: `moves from ${From} to ${To}`,
    wait: `has no suitable node: ${Refusals.map((it) => it.Reason).join("; ")}`,
  })[Step];

function portWarnings({ Changes, Tasks }: V1["ServicePlan"]) {
  const must = Tasks.length ? "must" : "are not replaced, so they must already";
  return [...new Set(Changes.map(newPort))].map(
    (port) =>
      port &&
      `The tasks ${must} listen on port ${port}. If they don't, the update fails or clients get no response.`,
  );
}

function ServicePlan({ plan }: { plan: V1["ServicePlan"] }) {
  const unlisted = plan.UnlistedTasks + Math.max(0, plan.Tasks.length - TASKS_MAX);
  const facts = [
    plan.Action !== "none" && plan.Action,
    plan.ServingMin && `never fewer than ${counted(plan.ServingMin, "ready task")}`,
    plan.ServingMin === 0 && "no task is ready for a while",
    plan.WaitSeconds && `takes at least ${duration(1000 * plan.WaitSeconds)}`,
    plan.StartsRun && "runs now",
  ];
  return (
    <div class="plan">
      <div class="row">
        <h3>{plan.Name}</h3>
        <span class="muted">{facts.filter(Boolean).join(" · ")}</span>
      </div>
      {plan.Action === "update" && <Changes changes={plan.Changes} />}
      <ul>
        {plan.Tasks.slice(0, TASKS_MAX).map((task) => (
          <li>
            <code>{task.Name}</code> <Prose text={step(task)} />
          </li>
        ))}
        {unlisted > 0 && <li class="muted">and {counted(unlisted, "more task")}</li>}
      </ul>
      <Warnings texts={[plan.Obstacle, ...portWarnings(plan)]} />
    </div>
  );
}

type Planned = V1["Plan"] & {
  Changes?: V1["ObjectChange"][];
  ExpiresAt?: string | null;
  RestoredVolumes?: string[];
};

export function Plan({ plan }: { plan: Planned }) {
  const touched = plan.Services.filter((it) => it.Action !== "none" || it.Tasks.length).sort(
    (a, b) => +!a.Obstacle - +!b.Obstacle,
  );
  return (
    <>
      <Warnings texts={plan.Warnings} />
      {plan.ExpiresAt && (
        <p>
          The preview is then removed with its data <When time={plan.ExpiresAt} />.
        </p>
      )}
      {plan.RestoredVolumes?.map((text) => (
        <p>
          <Prose text={text} />
        </p>
      ))}
      {plan.Changes?.map((it) => (
        <p>
          {it.Kind} <code>{it.Name}</code>: {it.Action.replace("_", " ")}
        </p>
      ))}
      {touched.slice(0, SERVICES_MAX).map((it) => (
        <ServicePlan plan={it} />
      ))}
      {touched.length > SERVICES_MAX && (
        <p class="muted">And {counted(touched.length - SERVICES_MAX, "more service")}.</p>
      )}
      {!touched.length && <p class="muted">No task changes.</p>}
    </>
  );
}

/** Asks the leader for a plan, and again when `of` changes. */
export function Preview({ of = "", load }: { of?: string; load(): Promise<Planned> }) {
  return <Loaded from={useLoad(of, load)}>{(plan) => <Plan plan={plan} />}</Loaded>;
}

/** What speaks against promoting a canary, if anything does. */
export function PromotionWarning({ health }: { health?: V1["CanaryHealth"] | null }) {
  if (health === "failing") {
    return (
      <Note tone="bad">
        This canary is failing. If you promote it, all clients get the failing version. Abort it
        instead, unless you know that the cause is elsewhere.
      </Note>
    );
  }
  return (
    health === "unproven" && (
      <Note tone="warn">There is no evidence yet that this canary works.</Note>
    )
  );
}
