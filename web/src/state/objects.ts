// The names and states of objects, in the same words and colours on every page.

import type { V1 } from "../api/client";
import type { Labels, Node, Service, Task, TaskState } from "../api/docker";
import { counted, imageName, sentence, shortId } from "../format";
import { cluster } from "./cluster";
import { kindName, narrowed } from "./conditions";
import { gravest, isProblem, reported, status } from "./status";

/** What a colour means: healthy, in progress, needs attention, broken, inactive. */
export type Tone = "ok" | "busy" | "warn" | "bad" | "idle";

export interface State {
  tone: Tone;
  label: string;
}

export const state = (tone: Tone, word: string): State => ({
  tone,
  label: sentence(word.replaceAll("_", " ")),
});

/** Sorts what needs attention first. */
export const urgency = ({ tone }: State) => ["bad", "warn", "busy", "ok", "idle"].indexOf(tone);

export const SEVERITY_TONES = {
  critical: "bad",
  warning: "warn",
  notice: "busy",
} satisfies Record<V1["Severity"], Tone>;

/** The state that a condition gives to the object with this id. A notice gives none. */
export function trouble(id: string): State | undefined {
  const condition = gravest.get(id);
  if (!condition || !isProblem(condition)) return undefined;
  return state(SEVERITY_TONES[condition.Severity], kindName(condition.Kind.replace(/^node_/, "")));
}

/** A state in the page's own word, which is amber or red only if the object has a problem. */
export const graded = (id: string, word: string, otherwise: Tone = "idle") =>
  state(trouble(id)?.tone ?? otherwise, word);

/** Like `graded`, by the conditions of these kinds, whichever object they are about. */
export function gradedByKind(kinds: V1["Condition"]["Kind"][], word: string) {
  const problem = narrowed(reported, (it) => kinds.includes(it.Kind)).find(isProblem);
  return state(problem ? SEVERITY_TONES[problem.Severity] : "idle", word);
}

/** What `shoal status` says of the whole. */
export function overallState(): State {
  const problems = reported.filter(isProblem);
  const [first] = problems;
  if (status.value?.Health === "unknown") return state("idle", "unknown");
  if (first) return state(SEVERITY_TONES[first.Severity], counted(problems.length, "problem"));
  return state("ok", "no problems");
}

export const STACK_LABEL = "com.docker.stack.namespace";

export const stackIn = (labels: Labels | null) => labels?.[STACK_LABEL];

export const stackOf = (service: Service) => stackIn(service.Spec.Labels);

export const allServices = () => [...cluster.value.service.values()];

export const serviceNamed = (name: string) => allServices().find((it) => it.Spec.Name === name);

export const servicesOf = (stack: string) => allServices().filter((it) => stackOf(it) === stack);

export const imageOf = (service: Service) =>
  imageName(service.Spec.TaskTemplate.ContainerSpec.Image);

/** The published ports, as the flag `--publish` takes them. */
export const ports = ({ Endpoint }: Service) =>
  (Endpoint.Ports ?? []).map((it) => `${it.PublishedPort ?? ""}:${it.TargetPort}/${it.Protocol}`);

/** Such as `2 of 3 replicas`. */
export function replicasOf({ ServiceStatus: counts }: Service) {
  const { RunningTasks: running = 0, DesiredTasks: desired = 0 } = counts ?? {};
  const replicas = counted(desired, "replica");
  return running > desired
    ? `${replicas} and ${running - desired} extra`
    : `${running} of ${replicas}`;
}

export const isJob = ({ Spec: { Mode } }: Service) => !!(Mode.ReplicatedJob ?? Mode.GlobalJob);

export const scheduleOf = (service: Service) => service.Spec.Labels["shoal.schedule"];

export const tasksOf = (service: Service) => cluster.value.tasksByService.get(service.ID) ?? [];

export function serviceState(service: Service): State {
  const { RunningTasks = 0, DesiredTasks = 0, CompletedTasks = 0 } = service.ServiceStatus ?? {};
  const update = service.UpdateStatus?.State;
  const wrong = trouble(service.ID);
  if (wrong) return wrong;
  if (update === "updating") return state("busy", "updating");
  if (update === "rollback_started") return state("busy", "rolling back");
  // An update that has failed has a condition. This one is a canary, or a user has paused it.
  if (update?.endsWith("paused")) return state("busy", "update paused");
  if (isJob(service)) {
    if (RunningTasks) return state("busy", "running");
    if (scheduleOf(service)) return state("idle", "scheduled");
    return state("idle", CompletedTasks ? "completed" : "waiting");
  }
  if (RunningTasks < DesiredTasks) return state("busy", "starting");
  return DesiredTasks ? state("ok", "running") : state("idle", "stopped");
}

export function nodeName(id = ""): string {
  return cluster.value.node.get(id)?.Description.Hostname ?? shortId(id);
}

export const nodeRole = (node: Node) =>
  node.ManagerStatus?.Leader ? "Leader" : sentence(node.Spec.Role);

export function nodeState({ ID, Status, Spec }: Node): State {
  if (Status.State === "down") return graded(ID, "down");
  if (Status.State !== "ready") return graded(ID, "unreachable", "busy");
  if (Spec.Availability === "active") return trouble(ID) ?? state("ok", "ready");
  return trouble(ID) ?? state("idle", Spec.Availability === "drain" ? "drained" : "paused");
}

export function taskName(task: Task): string {
  const service = cluster.value.service.get(task.ServiceID)?.Spec.Name ?? shortId(task.ServiceID);
  // Logs, events and explanations count the tasks of a job from 1, like all others.
  const slot = task.JobIteration && task.Slot !== undefined ? task.Slot + 1 : task.Slot;
  return `${service}.${slot ?? (task.NodeID ? nodeName(task.NodeID) : shortId(task.ID))}`;
}

const ENDED = new Set<TaskState>([
  "complete",
  "shutdown",
  "failed",
  "rejected",
  "remove",
  "orphaned",
]);

export const hasEnded = (task: Task) => ENDED.has(task.Status.State);

/** A task that was running when its node went down keeps that state, although nobody knows. */
export const isLost = (task: Task) =>
  !hasEnded(task) && cluster.value.node.get(task.NodeID ?? "")?.Status.State === "down";

/** Whether a shell can be started in the task. */
export const isRunning = (task: Task) => task.Status.State === "running" && !isLost(task);

/**
 * Whether the task has the unfinished release. A task that replaces a lost old one is young too.
 */
export function isOfRelease({ UpdateStatus, Spec }: Service, task: Task) {
  const program = ({ ContainerSpec: it }: Task["Spec"]) =>
    JSON.stringify([it.Image, it.Command ?? [], it.Args ?? [], it.Env ?? []]);
  const isYoung = Date.parse(task.CreatedAt) >= Date.parse(UpdateStatus?.StartedAt ?? "");
  return isYoung && program(task.Spec) === program(Spec.TaskTemplate);
}

/** Such a task may run and yet fail every request, so it is not known to be well. */
export function isUnderEvaluation(task: Task) {
  const service = cluster.value.service.get(task.ServiceID);
  const update = service?.UpdateStatus?.State;
  const isUndecided = update === "updating" || update === "paused";
  return isUndecided && isRunning(task) && isOfRelease(service!, task);
}

export function taskState(task: Task): State {
  const word = task.Status.State;
  if (word === "failed" || word === "rejected") return graded(task.ServiceID, word);
  if (hasEnded(task)) return state("idle", word);
  if (isLost(task)) return graded(task.NodeID ?? "", "lost");
  if (task.DesiredState === "shutdown" || task.DesiredState === "remove") {
    return state("idle", "stopping");
  }
  if (word === "running" && !task.Shoal.Ready) return graded(task.ServiceID, "not ready", "busy");
  if (word === "running")
    return isUnderEvaluation(task) ? state("busy", "new version") : state("ok", word);
  if (task.Shoal.Restarts) return graded(task.ServiceID, "restarting", "busy");
  return word === "pending" ? graded(task.ServiceID, word, "busy") : state("busy", word);
}

const CONTAINER_TONES: Record<string, Tone> = {
  running: "ok",
  restarting: "busy",
};

export const containerState = (id: string, word: string) =>
  trouble(id) ?? state(CONTAINER_TONES[word] ?? "idle", word);

export const describeGrant = ({ Role, Stacks }: V1["Grant"]) =>
  Stacks.length ? `${Role} of ${Stacks.join(", ")}` : Role;
