// What belongs to a condition: its name, its failed task and its silence.

import type { V1 } from "../api/client";
import { sentence } from "../format";

export const kindName = (kind: string) => sentence(kind.replaceAll("_", " "));

/** The id of the task whose log the condition's command reads. */
export const logSource = ({ LogTask }: V1["Condition"]) => LogTask;

/** The silence that names this condition. It only decides what the page shows. */
export function silenceOf({ Kind, Subject }: V1["Condition"], silences: V1["Silence"][] = []) {
  const isNamed = (pattern: string) =>
    [Subject.Name, Subject.Stack].some((name) =>
      pattern.endsWith("*") ? name?.startsWith(pattern.slice(0, -1)) : name === pattern,
    );
  return silences.find((it) => (it.Kind ?? Kind) === Kind && isNamed(it.Subject ?? "*"));
}
