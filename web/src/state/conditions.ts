// What belongs to a condition: its problem, its name, its failed task and its silence.

import type { V1 } from "../api/client";
import { sentence } from "../format";

type Condition = V1["Condition"];

/** One cause with what follows from it, as the daemon has grouped them. */
export interface Problem extends Pick<Condition, "Severity"> {
  cause: Condition;
  effects: Condition[];
  /** The condition whose command and suggested fix come first. */
  next: Condition;
}

/** The problems and then the notices, in the order of `shoal status`. */
export function problemsIn({ Conditions, Problems }: V1["Status"]): Problem[] {
  // An older daemon groups nothing.
  if (!Problems?.length) {
    return Conditions.map((it) => ({ Severity: it.Severity, cause: it, effects: [], next: it }));
  }
  const byKey = new Map(Conditions.map((it) => [it.Key, it]));
  return Problems.flatMap(({ Severity, Cause, Effects, NextStep }) => {
    const [cause, ...effects] = [Cause, ...Effects].flatMap((key) => byKey.get(key) ?? []);
    return cause ? { Severity, cause, effects, next: byKey.get(NextStep) ?? cause } : [];
  });
}

export const membersOf = ({ cause, effects }: Problem) => [cause, ...effects];

/** Whether a condition with another subject keeps one of these objects from its work. */
export const affects = ({ Affects }: Condition, objects: { ID: string }[]) =>
  objects.some((it) => Affects?.includes(it.ID));

const SEVERITIES: V1["Severity"][] = ["critical", "warning", "notice"];

export const gravestFirst = <T extends Pick<Condition, "Severity">>(all: T[]) =>
  all.toSorted((a, b) => SEVERITIES.indexOf(a.Severity) - SEVERITIES.indexOf(b.Severity));

/**
 * The problems as one object meets them. A cause elsewhere is still named, but with only this
 * object's effects, and never with a step that helps only another of its victims.
 */
export function narrowed(problems: Problem[], isOwn: (condition: Condition) => boolean) {
  const own = problems.flatMap((problem): Problem | [] => {
    const { cause, next } = problem;
    const effects = gravestFirst(problem.effects.filter(isOwn));
    const helps = next === cause || isOwn(next);
    // A stale DNS record stands in for its removed node, whose other effects may be unrelated.
    if (isOwn(cause) && cause.Affects?.length && cause.Subject.Kind === "cluster") {
      return { ...problem, effects, next: helps ? next : cause };
    }
    if (isOwn(cause)) return problem;
    const [first] = effects;
    if (!first) return [];
    return { Severity: first.Severity, cause, effects, next: helps ? next : first };
  });
  return gravestFirst(own);
}

/** Titles for the kinds whose stable names don't use the standard terms. */
const KIND_NAMES: Record<string, string> = {
  backup_late: "Backup overdue",
  backup_split: "Backups not crash-consistent",
  cluster_rehearsal_failed: "Cluster restore test failed",
  copies_split: "Standby copies not crash-consistent",
  copy_late: "Standby copy overdue",
  copy_unknown: "Unknown standby copy",
  dns_name_taken: "DNS name in use",
  floating_address_failing: "Floating IP failing",
  port_taken: "Port in use",
  project_files_written: "Uploaded bind mount modified",
  quorum_fragile: "Quorum at risk",
  rehearsal_failed: "Restore test failed",
  route_unanswered: "Route not responding",
  volume_in_doubt: "Conflicting volume data",
  volume_room_low: "Volume low on space",
  writes_set_aside: "Data retained after failover",
};

export const kindName = (kind: string) =>
  KIND_NAMES[kind] ?? sentence(kind.replaceAll("_", " ").replace(/^dns\b/, "DNS"));

/** The id of the task whose log the condition's command reads. */
export const logSource = ({ LogTask }: Condition) => LogTask;

/** The silence that names this condition. It only decides what the page shows. */
export function silenceOf({ Kind, Subject }: Condition, silences: V1["Silence"][] = []) {
  const isNamed = (pattern: string) =>
    [Subject.Name, Subject.Stack].some((name) =>
      pattern.endsWith("*") ? name?.startsWith(pattern.slice(0, -1)) : name === pattern,
    );
  return silences.find((it) => (it.Kind ?? Kind) === Kind && isNamed(it.Subject ?? "*"));
}
