// How far a service's update has come, and why its tasks wait.

import { steer } from "../actions/service";
import { v1, type V1 } from "../api/client";
import type { Service } from "../api/docker";
import { sentence } from "../format";
import { groupBy } from "../state/cluster";
import { type Loading, useLoad } from "../state/load";
import { hasEnded, isOfRelease, tasksOf } from "../state/objects";
import { isFailing, isUnfinished, revisionOf } from "../state/progress";
import { Do } from "../ui/action";
import { Card, Loaded, Unread, Warnings } from "../ui/layout";
import { Prose, When } from "../ui/text";
import { CanaryAdvice, CanaryTable } from "./canary";
import { Tasks } from "./map";

type Progress = V1["Progress"];

export function Rollout({ service, progress }: { service: Service; progress: Loading<Progress> }) {
  const isCanary = !!progress.data?.Versions.length;
  return (
    <>
      <Warnings texts={progress.data?.Warnings} />
      {isUnfinished(service) && (
        <Card
          title={isCanary ? "Canary" : "Rollout"}
          aside={progress.data && <Steering service={service} progress={progress.data} />}
        >
          <Loaded from={progress}>{(it) => <Unfinished service={service} progress={it} />}</Loaded>
        </Card>
      )}
    </>
  );
}

/**
 * The main button rolls back a failing release. It continues only one that nothing speaks
 * against.
 */
function Steering({ service, progress }: { service: Service; progress: Progress }) {
  const { State } = service.UpdateStatus!;
  const fails = isFailing(service, progress);
  const next = progress.Versions.length ? "promote" : State.endsWith("paused") ? "resume" : "pause";
  const isAdvised = {
    promote: progress.CanaryHealth === "well",
    resume: !fails && !progress.LastFailure?.Recent,
    pause: false,
  }[next];
  return (
    <>
      <Do
        action={{ ...steer(service, next), danger: fails && next !== "pause" }}
        primary={isAdvised}
      />
      {!State.startsWith("rollback") && <Do action={steer(service, "abort")} primary={fails} />}
    </>
  );
}

function Unfinished({ service, progress }: { service: Service; progress: Progress }) {
  const { StartedAt, Message } = service.UpdateStatus!;
  const { Summary, Reason, Versions, CanaryHealth, Doubt } = progress;
  const live = tasksOf(service).filter((it) => !hasEnded(it));
  const generation = (title: string, isNew: boolean) => (
    <div class={isNew && isFailing(service, progress) ? "generation bad" : "generation"}>
      <h3>{title}</h3>
      <Tasks
        tasks={live.filter((it) => isOfRelease(service, it) === isNew)}
        named={live.length <= 40}
      />
    </div>
  );
  return (
    <>
      <div class="body flow">
        {CanaryHealth ? <CanaryAdvice health={CanaryHealth} /> : <Warnings texts={[Doubt]} />}
        <p>
          <Prose text={sentence(Reason || Message)} />{" "}
          <span class="muted">
            {!Doubt && `· ${Summary} `}· started <When time={StartedAt} />
          </span>
        </p>
        {generation("New", true)}
        {generation("Previous", false)}
      </div>
      <CanaryTable rows={Versions} />
    </>
  );
}

const REASONS_MAX = 5;
const NODES_MAX = 50;

/** Tasks with the same reason share one entry. */
export function Explanation({ service, task }: { service: Service; task?: string }) {
  const load = () => v1("get", "/services/{name}/explain", { name: service.ID });
  const { data, error } = useLoad(service.ID, load, { on: [revisionOf(service)], everyMs: 10_000 });
  const tasks = data?.Tasks.filter((it) => !task || it.TaskID === task) ?? [];
  if (!tasks.length) return <Unread error={error} />;
  const groups = [...groupBy(tasks, (it) => it.Reason).values()].slice(0, REASONS_MAX);
  return (
    <Card title={tasks.every((it) => it.Recovered) ? "Earlier problems" : "Why tasks are pending"}>
      <div class="body flow">
        {groups.map(([first, ...others]) => (
          <div class="plan">
            <p>
              <b>
                {first!.Name}
                {others.length > 0 && ` and ${others.length} more`}:
              </b>{" "}
              <Prose text={first!.Reason} />
            </p>
            {first!.Fix && <Prose text={sentence(first!.Fix)} />}
            {first!.Nodes.length > 0 && (
              <details class="muted">
                <summary>Each node's reason</summary>
                {first!.Nodes.slice(0, NODES_MAX).map(({ NodeName, Refusals }) => (
                  <p>
                    {NodeName}: <Prose text={Refusals.map((it) => it.Reason).join("; ")} />
                  </p>
                ))}
              </details>
            )}
          </div>
        ))}
      </div>
    </Card>
  );
}
