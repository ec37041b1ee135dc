// The services, and one of them.

import {
  rebalance,
  removeService,
  restart,
  rollBack,
  runNow,
  scale,
  setImage,
} from "../actions/service";
import { v1 } from "../api/client";
import type { Service } from "../api/docker";
import { sentence } from "../format";
import { Automation, isAutomated } from "../parts/automation";
import { Conditions } from "../parts/conditions";
import { Events } from "../parts/events";
import { TaskLogs } from "../parts/logs";
import { Changes } from "../parts/plan";
import { Explanation, Rollout } from "../parts/rollout";
import { Runs } from "../parts/runs";
import { ServiceSettings } from "../parts/settings";
import { imageOf, ports, ServiceTable, TaskCard } from "../parts/tables";
import { Usage } from "../parts/usage";
import { Version } from "../parts/version";
import { cluster } from "../state/cluster";
import { useLoad } from "../state/load";
import { isJob, scheduleOf, serviceState, stackOf, state, tasksOf } from "../state/objects";
import { href } from "../state/route";
import { Do } from "../ui/action";
import { Card, Loaded, Missing, Note, Page, Tabs } from "../ui/layout";
import { Prose } from "../ui/text";
import { RouteCard } from "./routes";

export const Services = () => (
  <Page title="Services">
    <Card>
      <ServiceTable services={[...cluster.use().service.values()]} filter="Filter services" />
    </Card>
  </Page>
);

export function ServicePage({ name }: { name: string }) {
  const service = [...cluster.use().service.values()].find((it) => it.Spec.Name === name);
  if (!service) return <Missing kind="service" name={name} />;
  const [stack, tasks] = [stackOf(service), tasksOf(service)];
  const { RunningTasks = 0, DesiredTasks = 0 } = service.ServiceStatus ?? {};
  const replicas = isJob(service) ? "Job" : `${RunningTasks} of ${DesiredTasks} replicas`;
  const actions = (
    <>
      {scheduleOf(service) && <Do action={runNow(service)} />}
      {service.Spec.Mode.Replicated && <Do action={scale(service)} />}
      {!scheduleOf(service) && <Do action={restart(service)} />}
      <Do action={setImage(service)} />
      <Do action={removeService(service)} />
    </>
  );
  const overview = (
    <>
      <Conditions about={(it) => it.ID === service.ID} />
      <Rollout service={service} />
      <Moves service={service} />
      <Explanation service={service} />
      {scheduleOf(service) && <Runs service={service} />}
      <TaskCard
        tasks={tasks}
        action={service.Spec.Mode.Replicated && <Do action={rebalance(service)} />}
      />
      <RouteCard services={[service]} />
      {isAutomated(service) && <Automation service={service} />}
      <Usage of={{ service: name }} />
    </>
  );
  return (
    <Page
      title={name}
      parents={
        stack
          ? { Stacks: href("stacks"), [stack]: href("stacks", stack) }
          : { Services: href("services") }
      }
      state={serviceState(service)}
      summary={[replicas, imageOf(service), ...ports(service)].join(" · ")}
      actions={actions}
    >
      <Tabs
        tabs={{
          overview,
          logs: <TaskLogs of="services" name={service.ID} tasks={tasks} />,
          versions: <Versions service={service} />,
          events: <Events about={{ service: name }} />,
          settings: (
            <>
              <ServiceSettings service={service} />
              <Automation service={service} />
            </>
          ),
        }}
      />
    </Page>
  );
}

function Moves({ service }: { service: Service }) {
  const { Requested, Moving, Failure } = service.Shoal?.Rebalance ?? {};
  if (Requested || Moving) return <Note tone="busy">Tasks are being moved to other nodes.</Note>;
  return (
    !!Failure && (
      <Note tone="warn">
        <Prose text={sentence(Failure)} />
      </Note>
    )
  );
}

const ROLLOUT_TONES = {
  completed: "idle",
  unfinished: "busy",
  paused: "warn",
  failed: "bad",
} as const;

function Versions({ service }: { service: Service }) {
  const load = () => v1("get", "/services/{name}/history", { name: service.ID });
  return (
    <Loaded from={useLoad(service.ID, load, { on: [service.Version.Index] })}>
      {(versions) =>
        versions.toReversed().map((it, age) => (
          <Version
            key={it.Version}
            of={it}
            state={state(ROLLOUT_TONES[it.Rollout], it.Rollout)}
            back={age > 0 && <Do action={rollBack(service, it.Version)} />}
          >
            {it.Changes ? (
              <Changes changes={it.Changes} />
            ) : (
              <p class="muted">The oldest version that is kept.</p>
            )}
          </Version>
        ))
      }
    </Loaded>
  );
}
