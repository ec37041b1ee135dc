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
import { toChange, v1, type V1 } from "../api/client";
import type { Service, Task } from "../api/docker";
import { sentence } from "../format";
import { Automation, isAutomated } from "../parts/automation";
import { Conditions } from "../parts/conditions";
import { Events } from "../parts/events";
import { TaskLogs } from "../parts/logs";
import { Changes } from "../parts/plan";
import { Explanation, Rollout } from "../parts/rollout";
import { Runs } from "../parts/runs";
import { RouteLink } from "../parts/route-link";
import { Limits, Variables } from "../parts/service-settings";
import { ServiceTerminal } from "../parts/service-terminal";
import { ServiceSettings } from "../parts/settings";
import { imageOf, ports, ServiceTable, TaskCard } from "../parts/tables";
import { TrafficCard } from "../parts/traffic";
import { Usage } from "../parts/usage";
import { Version } from "../parts/version";
import { cluster } from "../state/cluster";
import { type Loading, useLoad } from "../state/load";
import {
  isJob,
  scheduleOf,
  stackOf,
  type State,
  state,
  tasksOf,
  taskState,
} from "../state/objects";
import { isOfRelease, useProgress } from "../state/progress";
import { href } from "../state/route";
import { type Route, routeUrl, servingState, useRoutes, useTraffic } from "../state/routes";
import { canWrite, Do } from "../ui/action";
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

type History = Loading<V1["SpecVersion"][]>;

export function ServicePage({ name }: { name: string }) {
  const service = [...cluster.use().service.values()].find((it) => it.Spec.Name === name);
  return service ? (
    <Details key={service.ID} service={service} />
  ) : (
    <Missing kind="service" name={name} />
  );
}

function Details({ service }: { service: Service }) {
  const [name, stack] = [service.Spec.Name, stackOf(service)];
  const progress = useProgress(service);
  const loadHistory = () => v1("get", "/services/{name}/history", { name: service.ID });
  const history = useLoad(service.ID, loadHistory, { on: [service.Version.Index] });
  const routes = useRoutes().data?.filter((it) => it.ServiceID === service.ID) ?? [];
  const known = servingState(service, useTraffic({ service: name }).data);
  return (
    <Page
      title={name}
      parents={
        stack
          ? { Stacks: href("stacks"), [stack]: href("stacks", stack) }
          : { Services: href("services") }
      }
      state={withCanary(known, progress.data?.CanaryHealth)}
      summary={
        <Summary
          service={service}
          route={routes.find((it) => !it.Spec.Redirect && routeUrl(it.Spec))}
        />
      }
      actions={
        <>
          {scheduleOf(service) && <Do action={runNow(service)} />}
          {service.Spec.Mode.Replicated && <Do action={scale(service)} />}
          {!scheduleOf(service) && <Do action={restart(service)} />}
          <Do action={setImage(service)} />
          <Do action={removeService(service)} />
        </>
      }
    >
      <Tabs
        tabs={{
          overview: <Overview {...{ service, progress, history }} isRouted={routes.length > 0} />,
          logs: <TaskLogs of="services" name={service.ID} tasks={tasksOf(service)} />,
          terminal: canWrite(toChange(stack)) && <ServiceTerminal service={service} />,
          versions: <Versions service={service} history={history} />,
          events: <Events about={{ service: name }} />,
          settings: (
            <>
              <Variables service={service} />
              {!isJob(service) && <RouteCard services={[service]} always />}
              <Limits service={service} />
              <Automation service={service} />
              <ServiceSettings service={service} />
            </>
          ),
        }}
      />
    </Page>
  );
}

/** Only the service's progress tells a canary from a paused update, and how it does. */
function withCanary(known: State, health?: V1["CanaryHealth"] | null) {
  if (health === "failing" && known.tone !== "bad") return state("bad", "canary failing");
  return health && known.tone === "busy" ? state("busy", "trying a canary") : known;
}

function Summary({ service, route }: { service: Service; route?: Route }) {
  const { RunningTasks = 0, DesiredTasks = 0 } = service.ServiceStatus ?? {};
  const replicas = isJob(service) ? "Job" : `${RunningTasks} of ${DesiredTasks} replicas`;
  return (
    <>
      {route && [<RouteLink route={route} />, " · "]}
      {[replicas, imageOf(service), ...ports(service)].join(" · ")}
    </>
  );
}

interface OverviewProps {
  service: Service;
  progress: Loading<V1["Progress"]>;
  history: History;
  isRouted: boolean;
}

function Overview({ service, progress, history, isRouted }: OverviewProps) {
  const { Name, Mode, TaskTemplate } = service.Spec;
  const marks = history.data?.map((it) => ({
    time: Date.parse(it.CreatedAt) / 1000,
    label: `v${it.Version}`,
  }));
  const canaryFails = progress.data?.CanaryHealth === "failing";
  const stateOf = (task: Task) =>
    canaryFails && isOfRelease(service, task) && taskState(task).tone === "ok"
      ? state("bad", "failing canary")
      : taskState(task);
  return (
    <>
      <Conditions about={(it) => it.ID === service.ID} />
      <Rollout service={service} progress={progress} />
      <Moves service={service} />
      <Explanation service={service} />
      {scheduleOf(service) && <Runs service={service} />}
      {isRouted && <TrafficCard services={[Name]} marks={marks} />}
      {isRouted && <RouteCard services={[service]} />}
      <TaskCard
        tasks={tasksOf(service)}
        stateOf={stateOf}
        action={Mode.Replicated && <Do action={rebalance(service)} />}
      />
      {isAutomated(service) && <Automation service={service} />}
      <Usage of={{ service: Name }} marks={marks} limits={TaskTemplate.Resources?.Limits} />
    </>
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

function Versions({ service, history }: { service: Service; history: History }) {
  return (
    <Loaded from={history}>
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
