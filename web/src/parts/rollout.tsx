// How far a service's update has come, and why its tasks wait.

import { steer } from "../actions/service";
import { v1, type V1 } from "../api/client";
import type { Service } from "../api/docker";
import { imageName, number, sentence } from "../format";
import { groupBy } from "../state/cluster";
import { useLoad } from "../state/load";
import { hasEnded, tasksOf } from "../state/objects";
import { Do } from "../ui/action";
import { Card, Loaded, Unread } from "../ui/layout";
import { Table } from "../ui/table";
import { Prose, When } from "../ui/text";
import { Tasks } from "./map";

/** Changes whenever the service or one of its tasks does. */
export const revisionOf = (service: Service) =>
  tasksOf(service).reduce((sum, it) => sum + it.Version.Index, service.Version.Index);

export function Rollout({ service }: { service: Service }) {
  const update = service.UpdateStatus;
  return update && !update.State.endsWith("completed") && <Unfinished service={service} />;
}

function Unfinished({ service }: { service: Service }) {
  const { State, StartedAt, Message } = service.UpdateStatus!;
  const load = () => v1("get", "/services/{name}/progress", { name: service.ID });
  const progress = useLoad(service.ID, load, { on: [revisionOf(service)], everyMs: 2000 });
  const isCanary = !!progress.data?.Versions.length;
  const next = isCanary ? "promote" : State.endsWith("paused") ? "resume" : "pause";
  const aside = (
    <>
      <Do action={steer(service, next)} primary={next !== "pause"} />
      {!State.startsWith("rollback") && <Do action={steer(service, "abort")} />}
    </>
  );
  const startedMs = Date.parse(StartedAt);
  const live = tasksOf(service).filter((it) => !hasEnded(it));
  const ages = groupBy(live, (it) => (Date.parse(it.CreatedAt) >= startedMs ? "New" : "Earlier"));
  return (
    <Card title={isCanary ? "Canary" : "Rollout"} aside={aside}>
      <Loaded from={progress}>
        {({ Summary, Reason, Versions }) => (
          <>
            <div class="body flow">
              <p>
                <Prose text={sentence(Reason || Message)} />{" "}
                <span class="muted">
                  · {Summary} · began <When time={StartedAt} />
                </span>
              </p>
              {["New", "Earlier"].map((age) => (
                <div class="generation">
                  <h3>{age}</h3>
                  <Tasks tasks={ages.get(age) ?? []} named={live.length <= 40} />
                </div>
              ))}
            </div>
            {isCanary && <Comparison versions={Versions} />}
          </>
        )}
      </Loaded>
    </Card>
  );
}

const Comparison = ({ versions }: { versions: V1["VersionProgress"][] }) => (
  <Table
    rows={versions}
    keyOf={(it) => it.Version}
    columns={[
      { title: "Version", cell: (it) => `${it.Version} (${it.Canary ? "canary" : "stable"})` },
      { title: "Image", class: "wide", cell: (it) => imageName(it.Image) },
      { title: "Share", class: "number", cell: (it) => `${it.Percent}%` },
      { title: "Requests", class: "number", cell: (it) => number(it.Requests) },
      {
        title: "Errors",
        class: "number",
        cell: (it) => it.Errors && `${((100 * it.Errors) / it.Requests).toFixed(1)}%`,
      },
    ]}
  />
);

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
    <Card title={tasks.every((it) => it.Recovered) ? "Earlier trouble" : "Why it waits"}>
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
