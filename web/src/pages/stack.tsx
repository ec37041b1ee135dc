// The stacks, and one of them. A stack is the services with its label, and the versions that the
// managers keep.

import type { ComponentChildren } from "preact";
import { ANY_DEPLOYER, ApiError, hasRole, ifAllowed, lockOf, toChange } from "../api/client";
import { v1, type V1 } from "../api/client";
import { counted, printable, sentence, sortedBy } from "../format";
import { Conditions } from "../parts/conditions";
import { Events } from "../parts/events";
import { Link } from "../parts/links";
import { TaskLogs } from "../parts/logs";
import { RouteLink } from "../parts/route-link";
import { StackDeployment } from "../parts/stack-deployment";
import { StackPicture } from "../parts/stack-picture";
import { TrafficCard } from "../parts/traffic";
import { Usage } from "../parts/usage";
import { type Application, applications, applicationState } from "../state/applications";
import { cluster } from "../state/cluster";
import { type Loading, useLoad } from "../state/load";
import { stackOf, tasksOf, urgency } from "../state/objects";
import { revisionOf } from "../state/progress";
import { releaseState, shortCommit } from "../state/releases";
import { href } from "../state/route";
import { useRoutes, useTraffic } from "../state/routes";
import { useStacks } from "../state/stacks";
import { status as clusterStatus } from "../state/status";
import { canWrite } from "../ui/action";
import { Card, Empty, Loaded, Missing, Note, Page, Skeleton, Tabs, Unread } from "../ui/layout";
import { Table } from "../ui/table";
import { Badge, Prose, When } from "../ui/text";
import { RouteCard } from "./routes";
import { File } from "./stack-file";
import { Releases } from "./stack-releases";

const ADDRESSES_MAX = 2;

/** The stacks among the cluster's applications. `stacks` has the newest versions that are known. */
function useStackApplications(stacks: V1["StackSummary"][]) {
  const { service, volume } = cluster.use();
  const all = applications({
    services: service.values(),
    volumes: volume.values(),
    routes: useRoutes().data ?? [],
    stacks,
    conditions: clusterStatus.use()?.Conditions ?? [],
  });
  return all.filter((it) => it.kind === "stack");
}

const Expiry = ({ of }: { of: V1["StackSummary"] }) => (
  <span class="muted">
    {" · preview, "}
    {of.Removing ? (
      "being removed"
    ) : (
      <>
        expires <When time={of.ExpiresAt} />
      </>
    )}
  </span>
);

function PreviewNote({ status }: { status: V1["StackStatus"] }) {
  if (!status.ExpiresAt) return null;
  if (status.Removing) return <Note tone="warn">This preview and its data are being removed.</Note>;
  return (
    <Note tone="idle">
      This stack is a preview. It is removed with its data <When time={status.ExpiresAt} />, unless
      it is deployed again.
    </Note>
  );
}

function LockNote({ stack }: { stack: string }) {
  const reason = lockOf(stack);
  return (
    reason && (
      <Note tone="idle">
        <b>Only admins can change this stack now,</b> because it has a setting that deployers may
        not make. <Prose text={sentence(reason)} />
      </Note>
    )
  );
}

const nameCell = ({ name, summary }: Application) => (
  <>
    <Link to="stacks" name={name} />
    {summary?.ExpiresAt && <Expiry of={summary} />}
    {lockOf(name) && <span class="muted"> · locked</span>}
  </>
);

const addressCell = ({ routes }: Application) =>
  routes.length > 0 && (
    <span class="row">
      {routes.slice(0, ADDRESSES_MAX).map((route) => (
        <RouteLink route={route} />
      ))}
      {routes.length > ADDRESSES_MAX && (
        <span class="muted">and {routes.length - ADDRESSES_MAX} more</span>
      )}
    </span>
  );

function releaseCell({ name, summary }: Application) {
  if (!summary) return null;
  const { Current, Canary } = summary;
  return (
    <>
      <span class="row">
        <a href={href("stacks", name, "releases")}>Version {Current.Version}</a>
        {Current.State !== "completed" && <Badge {...releaseState(Current, Canary)} />}
        <span class="muted">
          <When time={Current.CreatedAt} />
        </span>
      </span>
      {(Current.Release.Commit || Current.Release.Message) && (
        <p class="muted">
          <code>{shortCommit(Current.Release)}</code> {printable(Current.Release.Message)}
        </p>
      )}
    </>
  );
}

export function Stacks() {
  const loaded = useStacks();
  const traffic = useTraffic().data;
  const stacks = useStackApplications(loaded.data ?? []);
  const create = canWrite(ANY_DEPLOYER) && (
    <a class="button primary" href={href("new-stack")}>
      New stack
    </a>
  );
  return (
    <Page title="Stacks" actions={create}>
      <Unread error={loaded.error} />
      <Card>
        <Table
          rows={sortedBy(stacks, (it) => it.name)}
          keyOf={(it) => it.name}
          filter="Filter stacks"
          empty={{
            icon: "stacks",
            title: "No stacks yet",
            text: "A stack is the services of one Compose file. It has versions, and can be rolled back.",
            command: ifAllowed(ANY_DEPLOYER, "shoal deploy"),
          }}
          columns={[
            { title: "Name", value: (it) => it.name, cell: nameCell },
            {
              title: "State",
              value: (it) => urgency(applicationState(it, traffic)),
              cell: (it) => <Badge {...applicationState(it, traffic)} />,
            },
            {
              title: "Addresses",
              value: (it) => it.routes.map((route) => route.Name).join(" "),
              cell: addressCell,
            },
            { title: "Services", class: "number", value: (it) => it.services.length },
            {
              title: "Last release",
              value: (it) => Date.parse(it.summary?.Current.CreatedAt ?? "") || 0,
              cell: releaseCell,
            },
          ]}
        />
      </Card>
    </Page>
  );
}

/** A stack that Docker's client has deployed has services, but no versions. */
const readStatus = (name: string) =>
  v1("get", "/stacks/{name}", { name }).catch((error) => {
    if (error instanceof ApiError && error.status === 404) return null;
    throw error;
  });

export function StackPage({ name }: { name: string }) {
  const own = [...cluster.use().service.values()].filter((it) => stackOf(it) === name);
  const revision = own.reduce((sum, it) => sum + revisionOf(it), 0);
  const status = useLoad(name, () => readStatus(name), { on: [revision], everyMs: 2000 });
  const current = status.data?.Versions.at(-1);
  const summaries = current ? [{ ...status.data, Name: name, Current: current }] : [];
  const app = useStackApplications(summaries).find((it) => it.name === name);
  const traffic = useTraffic().data;
  if (!own.length && status.data === null) return <Missing kind="stack" name={name} />;
  const withStatus = (show: (status: V1["StackStatus"]) => ComponentChildren) => (
    <Loaded from={status}>{(it) => (it ? show(it) : <Unversioned />)}</Loaded>
  );
  const summary = (
    <span class="row">
      {app && addressCell(app)}
      {counted(own.length, "service")}
      {current && ` · version ${current.Version}`}
    </span>
  );
  return (
    <Page
      title={name}
      parents={{ Stacks: href("stacks") }}
      state={app && applicationState(app, traffic)}
      summary={summary}
    >
      <LockNote stack={name} />
      <Tabs
        tabs={{
          overview: <Overview {...{ name, app, status, traffic }} />,
          releases: withStatus((it) => <Releases stack={name} status={it} />),
          // A file holds the environments, which viewers do not see.
          file:
            hasRole("deployer", name) &&
            withStatus((it) => <File stack={name} version={it.Versions.at(-1)!} />),
          logs: <TaskLogs of="stacks" name={name} tasks={own.flatMap(tasksOf)} />,
          events: <Events about={{ stack: name }} />,
        }}
      />
    </Page>
  );
}

interface OverviewProps {
  name: string;
  app?: Application;
  traffic?: V1["RouteTraffic"];
  status: Loading<V1["StackStatus"] | null>;
}

function Overview({ name, app, traffic, status: { data, error } }: OverviewProps) {
  const { services = [], routes = [] } = app ?? {};
  // Without the status the picture lacks only its lines, so a failure does not hide it.
  if (data === undefined && !error) return <Skeleton />;
  const marks = data?.Versions.map((it) => ({
    time: Date.parse(it.CreatedAt) / 1000,
    label: `Version ${it.Version}`,
  }));
  return (
    <>
      <Unread error={error} />
      {data && <PreviewNote status={data} />}
      <Conditions about={(it) => it.Stack === name} />
      {data && <StackDeployment stack={name} status={data} />}
      <StackPicture
        stack={name}
        {...{ services, routes, traffic }}
        members={data?.Services ?? []}
      />
      {routes.length > 0 && (
        <TrafficCard services={services.map((it) => it.Spec.Name)} marks={marks} />
      )}
      <RouteCard services={services} always={services.length > 0 && canWrite(toChange(name))} />
      <Usage of={{ stack: name }} marks={marks} />
    </>
  );
}

const Unversioned = () => (
  <Card>
    <Empty
      icon="stacks"
      title="The cluster does not have this stack's file"
      text="Docker's client sends only the services. Deploy the file once with Shoal's."
      command="shoal stack deploy -c compose.yaml STACK"
    />
  </Card>
);
