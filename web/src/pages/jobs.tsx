// Jobs and their runs.

import { runNow } from "../actions/service";
import { ifAllowed, v1, type V1 } from "../api/client";
import type { Service } from "../api/docker";
import { duration, sortedBy } from "../format";
import { serviceLink } from "../parts/links";
import { revisionOf } from "../parts/rollout";
import { code } from "../parts/settings";
import { cluster } from "../state/cluster";
import { useLoad } from "../state/load";
import { isJob, scheduleOf, serviceState, state } from "../state/objects";
import { Do } from "../ui/action";
import { Card, Loaded, Page } from "../ui/layout";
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

const badge = (run: V1["Run"]) => <Badge {...state(TONES[run.State], run.State)} />;

function useRuns(service: Service) {
  const load = () => v1("get", "/services/{name}/runs", { name: service.ID });
  return useLoad(service.ID, load, { on: [revisionOf(service)] });
}

const next = (runs: V1["Runs"] | undefined) =>
  runs?.Next && (
    <span class="muted">
      next <When time={runs.Next} />
    </span>
  );

function LastRun({ service }: { service: Service }) {
  const runs = useRuns(service).data;
  const last = runs?.Runs.at(-1);
  return (
    <span class="row">
      {last && [badge(last), <When time={last.Due} />]}
      {next(runs)}
    </span>
  );
}

export function Jobs() {
  const jobs = [...cluster.use().service.values()].filter(isJob);
  return (
    <Page title="Jobs">
      <Card>
        <Table
          rows={sortedBy(jobs, (it) => it.Spec.Name)}
          keyOf={(it) => it.ID}
          filter="Filter jobs"
          empty={{
            icon: "jobs",
            title: "No jobs yet",
            text: "A job runs to its end, once or on a schedule.",
            command: ifAllowed(
              "admin",
              "shoal svc create --name report --schedule @daily busybox date",
            ),
          }}
          columns={[
            { title: "Name", value: (it) => it.Spec.Name, cell: serviceLink },
            { title: "State", class: "wide", cell: (it) => <Badge {...serviceState(it)} /> },
            { title: "Schedule", class: "wide", cell: (it) => code(scheduleOf(it)) },
            { title: "Runs", cell: (it) => scheduleOf(it) && <LastRun service={it} /> },
            { title: "", cell: (it) => scheduleOf(it) && <Do action={runNow(it)} /> },
          ]}
        />
      </Card>
    </Page>
  );
}

export function Runs({ service }: { service: Service }) {
  const runs = useRuns(service);
  const took = ({ StartedAt, EndedAt }: V1["Run"]) =>
    StartedAt && EndedAt && duration(Date.parse(EndedAt) - Date.parse(StartedAt));
  return (
    <Card title="Runs" aside={next(runs.data)}>
      <Loaded from={runs}>
        {({ Runs }) => (
          <Table
            rows={Runs.toReversed()}
            keyOf={(it) => it.Run}
            empty={{ icon: "jobs", title: "It has not run yet" }}
            columns={[
              { title: "Run", cell: (it) => `${it.Run}${it.Manual ? ", by hand" : ""}` },
              { title: "State", cell: badge },
              { title: "Due", cell: (it) => <When time={it.Due} /> },
              { title: "Took", class: "number", cell: took },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}
