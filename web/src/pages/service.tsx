// The services, and one of them.

import type { ComponentChildren } from "preact";
import { Changes } from "../actions/plan";
import {
  rebalance,
  removeService,
  restart,
  rollBack,
  runNow,
  scale,
  setImage,
} from "../actions/service";
import { canWrite, toChange, v1, type V1 } from "../api/client";
import type { Service, Task } from "../api/docker";
import { bytes, sortedBy } from "../format";
import { Automation, isAutomated } from "../parts/automation";
import { Conditions } from "../parts/conditions";
import { Events } from "../parts/events";
import { FailedRequests } from "../parts/failed-requests";
import { nodeLink, volumeLink } from "../parts/links";
import { TaskLogs } from "../parts/logs";
import { Explanation, Rollout } from "../parts/rollout";
import { addresses } from "../parts/route-link";
import { RouteCard } from "../parts/route-table";
import { Runs } from "../parts/runs";
import { Limits, Variables } from "../parts/service-settings";
import { ServiceTerminal } from "../parts/service-terminal";
import { ServiceSettings } from "../parts/settings";
import { ServiceTable, TaskCard } from "../parts/tables";
import { TrafficCard } from "../parts/traffic";
import { Usage } from "../parts/usage";
import { Version } from "../parts/version";
import { href } from "../state/address";
import { volumesOf } from "../state/applications";
import { cluster } from "../state/cluster";
import { type Loading, useLoad } from "../state/load";
import {
  graded,
  imageOf,
  isJob,
  isUnderEvaluation,
  replicasOf,
  scheduleOf,
  serviceNamed,
  serviceState,
  stackOf,
  state,
  tasksOf,
  taskState,
} from "../state/objects";
import { isUnfinished, useProgress, withCanary } from "../state/progress";
import { releaseMarks } from "../state/releases";
import { type Route, useRoutes, useTraffic } from "../state/routes";
import { readStack } from "../state/stacks";
import { lastGoodVersion, rollbackTargets } from "../state/versions";
import { volumeState } from "../state/volumes";
import { Do } from "../ui/action";
import { Card, Loaded, Missing, Note, Page, Tabs, Warnings } from "../ui/layout";
import { Table } from "../ui/table";
import { Badge, When } from "../ui/text";

export const Services = () => (
  <Page title="Services">
    <Card>
      <ServiceTable services={[...cluster.use().service.values()]} filter="Filter services" />
    </Card>
  </Page>
);

type History = Loading<V1["SpecVersion"][]>;

export function ServicePage({ name }: { name: string }) {
  cluster.use();
  const service = serviceNamed(name);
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
  const [routes, traffic] = [useRoutes(), useTraffic({ service: name }).data];
  const own = routes.data?.filter((it) => it.ServiceID === service.ID) ?? [];
  const previous = lastGoodVersion(history.data);
  const routeCard = <RouteCard services={[service]} {...{ routes, traffic }} />;
  return (
    <Page
      title={name}
      parents={
        stack
          ? { Stacks: href("stacks"), [stack]: href("stacks", stack) }
          : { Services: href("services") }
      }
      state={withCanary(serviceState(service), progress.data?.CanaryHealth)}
      summary={<Summary service={service} routes={own} />}
      actions={
        <>
          {scheduleOf(service) && <Do action={runNow(service)} />}
          {service.Spec.Mode.Replicated && <Do action={scale(service)} />}
          {!scheduleOf(service) && <Do action={restart(service)} />}
          <Do action={setImage(service)} />
          {previous && !isUnfinished(service) && (
            <Do action={rollBack(service, previous.Version)} text="Roll back" />
          )}
          <Do action={removeService(service)} />
        </>
      }
    >
      <Tabs
        tabs={{
          overview: (
            <Overview {...{ service, progress, history }} routeCard={own.length > 0 && routeCard} />
          ),
          logs: <TaskLogs of="services" name={service.ID} tasks={tasksOf(service)} />,
          requests: <FailedRequests stack={stack} service={name} />,
          terminal: canWrite(toChange(stack)) && <ServiceTerminal service={service} />,
          versions: (
            <>
              {stack && (
                <p class="muted">
                  These are the versions of this service. Those of the whole stack are under{" "}
                  <a class="inline" href={href("stacks", stack, "releases")}>
                    Releases
                  </a>
                  .
                </p>
              )}
              <Versions service={service} history={history} />
            </>
          ),
          events: <Events about={{ service: name }} />,
          settings: (
            <>
              <Variables service={service} />
              {!isJob(service) && routeCard}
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

const Summary = ({ service, routes }: { service: Service; routes: Route[] }) => (
  <span class="row some">
    {addresses({ services: [service], routes })}
    {isJob(service) ? "Job" : replicasOf(service)} · {imageOf(service)}
  </span>
);

interface OverviewProps {
  service: Service;
  progress: Loading<V1["Progress"]>;
  history: History;
  /** Only a service with routes has one. */
  routeCard: ComponentChildren;
}

function Overview({ service, progress, history, routeCard }: OverviewProps) {
  const { Name, Mode, TaskTemplate } = service.Spec;
  const marks = releaseMarks(history.data);
  const canaryFails = progress.data?.CanaryHealth === "failing";
  const stateOf = (task: Task) =>
    canaryFails && isUnderEvaluation(task)
      ? graded(service.ID, "failing canary", "busy")
      : taskState(task);
  return (
    <>
      <Conditions about={(it) => it.ID === service.ID} services={[service]} />
      <Rollout service={service} progress={progress} />
      <Moves service={service} />
      <Explanation service={service} />
      {scheduleOf(service) && <Runs service={service} />}
      {routeCard && (
        <TrafficCard
          services={[Name]}
          marks={marks}
          failures={href("services", Name, "requests")}
        />
      )}
      {routeCard}
      <TaskCard
        tasks={tasksOf(service)}
        stateOf={stateOf}
        action={Mode.Replicated && <Do action={rebalance(service)} />}
      />
      <VolumeCard volumes={volumesOf(service)} />
      {isAutomated(service) && <Automation service={service} />}
      <Usage of={{ service: Name }} marks={marks} limits={TaskTemplate.Resources?.Limits} />
    </>
  );
}

const VolumeCard = ({ volumes }: { volumes: V1["Volume"][] }) =>
  volumes.length > 0 && (
    <Card title="Volumes">
      <Table
        rows={sortedBy(volumes, (it) => it.Name)}
        keyOf={(it) => it.ID}
        columns={[
          { title: "Name", cell: volumeLink },
          { title: "State", cell: (it) => <Badge {...volumeState(it)} /> },
          { title: "Node", cell: (it) => nodeLink(it.NodeID) },
          { title: "Size", class: "number", cell: (it) => it.SizeBytes && bytes(it.SizeBytes) },
          { title: "Last backup", cell: (it) => it.LastBackup && <When time={it.LastBackup.At} /> },
        ]}
      />
    </Card>
  );

function Moves({ service }: { service: Service }) {
  const { Requested, Moving, Failure } = service.Shoal?.Rebalance ?? {};
  if (Requested || Moving) return <Note tone="busy">Tasks are being moved to other nodes.</Note>;
  return <Warnings texts={[Failure]} />;
}

const ROLLOUTS = {
  completed: state("ok", "deployed"),
  unfinished: state("busy", "unfinished"),
  paused: state("warn", "paused"),
  failed: state("bad", "failed"),
};

function Versions({ service, history }: { service: Service; history: History }) {
  const { UpdateStatus: update } = service;
  const stack = stackOf(service);
  const load = async () => (stack ? readStack(stack) : null);
  const releases = useLoad(service.ID, load, { on: [service.Version.Index] }).data?.Versions;
  // The service remembers only why its last update failed. Its stack has the earlier reasons.
  const failureOf = ({ Rollout, Version }: V1["SpecVersion"], age: number) => {
    if (Rollout !== "failed" && Rollout !== "paused") return undefined;
    const isLast = age === (update?.State.startsWith("rollback") ? 1 : 0);
    return isLast ? update?.Message : releases?.find((it) => it.Version === Version)?.Failure;
  };
  // Some changes are hidden from a viewer.
  const seesAll = canWrite(toChange(stack));
  return (
    <Loaded from={history}>
      {(versions) =>
        rollbackTargets(versions)
          .toReversed()
          .map((it, age) => (
            <Version
              key={versions.length - age}
              of={it}
              state={ROLLOUTS[it.Rollout]}
              failure={failureOf(it, age)}
              back={
                age > 0 &&
                (it.isLikeCurrent && seesAll ? (
                  <span class="muted">Same as the current one</span>
                ) : (
                  <Do
                    action={rollBack(service, it.Version, it.warning)}
                    text={`Roll back to version ${it.Version}`}
                  />
                ))
              }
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
