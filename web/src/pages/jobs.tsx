// The jobs, and the log of one run.

import { runNow } from "../actions/service";
import { ifAllowed, type V1 } from "../api/client";
import type { Service } from "../api/docker";
import { moment, sortedBy } from "../format";
import { serviceLink } from "../parts/links";
import { TaskLogs } from "../parts/logs";
import { runHref, runState, Schedule, took, useRuns } from "../parts/runs";
import { rangeOfRun } from "../range";
import { address, href } from "../state/address";
import { cluster } from "../state/cluster";
import { isJob, scheduleOf, serviceNamed, serviceState, tasksOf } from "../state/objects";
import { Do } from "../ui/action";
import { Card, Empty, Loaded, Missing, Page } from "../ui/layout";
import { Table } from "../ui/table";
import { Badge, When } from "../ui/text";

function lastRun(service: Service) {
  const run = service.Shoal?.LastRun;
  if (!scheduleOf(service)) return <Badge {...serviceState(service)} />;
  if (!run) return <span class="muted">Not run yet</span>;
  return (
    <span class="row">
      <Badge {...runState(run)} />
      <When time={run.StartedAt} />
    </span>
  );
}

const nextRun = ({ Shoal }: Service) => Shoal?.NextRun && <When time={Shoal.NextRun} />;

function buttons(service: Service) {
  const { Name } = service.Spec;
  const run = service.Shoal?.LastRun;
  const log = run ? runHref(service, run) : !scheduleOf(service) && href("services", Name, "logs");
  return (
    <>
      {log && (
        <a class="button" href={log} aria-label={`Log of ${Name}`}>
          Log
        </a>
      )}
      {scheduleOf(service) && <Do action={runNow(service)} />}
    </>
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
            text: "A job runs to completion, once or on a schedule.",
            command: ifAllowed(
              "admin",
              "shoal svc create --name report --schedule @daily busybox date",
            ),
          }}
          columns={[
            { title: "Name", value: (it) => it.Spec.Name, cell: serviceLink },
            { title: "Last run", cell: lastRun },
            { title: "Duration", cell: ({ Shoal }) => Shoal?.LastRun && took(Shoal.LastRun) },
            { title: "Schedule", cell: (it) => <Schedule service={it} /> },
            { title: "Next run", cell: nextRun },
            { title: "", cell: buttons },
          ]}
        />
      </Card>
    </Page>
  );
}

/** The address is `#/jobs/NAME/RUN`. Without a number it shows the newest run that has begun. */
export function RunPage({ name }: { name: string }) {
  cluster.use();
  const service = serviceNamed(name);
  if (!service || !scheduleOf(service)) return <Missing kind="scheduled job" name={name} />;
  return <KeptRun service={service} />;
}

const summary = (run: V1["Run"]) =>
  [
    `${run.Manual ? "Started manually" : "Started on schedule"}: ${moment(run.StartedAt ?? run.Due)}`,
    took(run) && `took ${took(run)}`,
  ]
    .filter(Boolean)
    .join(" · ");

function KeptRun({ service }: { service: Service }) {
  const { Name } = service.Spec;
  const wanted = address.use()[2] ?? service.Shoal?.LastRun?.Run ?? 1;
  const runs = useRuns(service);
  const begun = runs.data?.Runs.filter((it) => it.StartedAt) ?? [];
  const index = begun.findIndex((it) => it.Run === Number(wanted));
  const run = begun[index];
  const step = (to: V1["Run"] | undefined, text: string) =>
    to && (
      <a class="button" href={runHref(service, to)}>
        {text}
      </a>
    );
  return (
    <Page
      title={`Run ${wanted} of ${Name}`}
      parents={{ Jobs: href("jobs"), [Name]: href("services", Name) }}
      state={run && runState(run)}
      summary={run && summary(run)}
      actions={run && [step(begun[index - 1], "Previous run"), step(begun[index + 1], "Next run")]}
    >
      <Loaded from={runs}>
        {() =>
          run ? (
            <TaskLogs
              of="services"
              name={service.ID}
              tasks={tasksOf(service)}
              range={rangeOfRun(begun, run)}
            />
          ) : (
            <Card>
              <Empty
                icon="jobs"
                title="This run has no log"
                text="The run has not started yet, or is too old to be kept."
              />
            </Card>
          )
        }
      </Loaded>
    </Page>
  );
}
