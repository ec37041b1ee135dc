// The runs of a scheduled job. Each one leads to its log.

import { v1, type V1 } from "../api/client";
import type { Service } from "../api/docker";
import { duration, moment } from "../format";
import { href } from "../state/address";
import { useLoad } from "../state/load";
import { scheduleOf, state } from "../state/objects";
import { Card, Loaded } from "../ui/layout";
import { Table } from "../ui/table";
import { Badge, When } from "../ui/text";

const TONES = {
  waiting: "busy",
  running: "busy",
  completed: "ok",
  failed: "bad",
  replaced: "idle",
  skipped: "warn",
} as const;

/** What a run of the list and the last run of a service have in common. */
type Run = Pick<V1["Run"], "Run" | "State"> & Partial<Pick<V1["Run"], "StartedAt" | "EndedAt">>;

export const runState = ({ State }: Run) => state(TONES[State], State);

export const runHref = (service: Service, { Run }: Run) =>
  href("jobs", service.Spec.Name, `${Run}`);

/** How long a run that has ended took. */
export function took({ StartedAt, EndedAt }: Run) {
  if (!StartedAt || !EndedAt) return undefined;
  const ms = Date.parse(EndedAt) - Date.parse(StartedAt);
  return ms < 1000 ? "under 1 s" : duration(ms);
}

export function useRuns(service: Service) {
  const load = () => v1("get", "/services/{name}/runs", { name: service.ID });
  return useLoad(service.ID, load, { on: [service.Version.Index] });
}

/** The times of a job as its file has them, with their zone. */
export function Schedule({ service }: { service: Service }) {
  const times = scheduleOf(service);
  if (!times) return <span class="muted">Runs once</span>;
  const hasZone = !/^@(every|never)/.test(times);
  return (
    <span class="schedule">
      <code>{times}</code>{" "}
      {hasZone && <span class="muted">{service.Spec.Labels["shoal.time-zone"] ?? "UTC"}</span>}
    </span>
  );
}

export function Runs({ service }: { service: Service }) {
  const next = service.Shoal?.NextRun;
  const aside = (
    <>
      <Schedule service={service} />
      {next && (
        <span class="muted">
          · next run <When time={next} />
        </span>
      )}
    </>
  );
  const log = (run: Run) =>
    run.StartedAt && (
      <a class="button" href={runHref(service, run)} aria-label={`Log of run ${run.Run}`}>
        Log
      </a>
    );
  return (
    <Card title="Runs" aside={aside}>
      <Loaded from={useRuns(service)}>
        {({ Runs }) => (
          <Table
            rows={Runs.toReversed()}
            keyOf={(it) => it.Run}
            empty={{ icon: "jobs", title: "Not run yet" }}
            columns={[
              { title: "Run", cell: (it) => `Run ${it.Run}${it.Manual ? ", manual" : ""}` },
              { title: "Outcome", cell: (it) => <Badge {...runState(it)} /> },
              { title: "When", cell: (it) => moment(it.StartedAt ?? it.Due) },
              { title: "Duration", class: "number", cell: took },
              { title: "", cell: log },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}
