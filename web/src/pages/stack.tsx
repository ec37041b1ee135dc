// The stacks, and one of them. A stack is the services with its label, and the versions that the
// managers keep.

import type { ComponentChildren } from "preact";
import {
  ANY_DEPLOYER,
  canWrite,
  hasRole,
  ifAllowed,
  lockOf,
  toChange,
  type V1,
} from "../api/client";
import { counted, naturally, printable, sentence, sortedBy } from "../format";
import { Conditions } from "../parts/conditions";
import { Events } from "../parts/events";
import { FailedRequests } from "../parts/failed-requests";
import { Link } from "../parts/links";
import { TaskLogs } from "../parts/logs";
import { addresses } from "../parts/route-link";
import { RouteCard } from "../parts/route-table";
import { StackDeployment } from "../parts/stack-deployment";
import { StackPicture } from "../parts/stack-picture";
import { TrafficCard } from "../parts/traffic";
import { Usage } from "../parts/usage";
import { href } from "../state/address";
import { type Application, useApplications } from "../state/applications";
import { cluster } from "../state/cluster";
import { type Loading, useLoad } from "../state/load";
import { servicesOf, type State, tasksOf, urgency } from "../state/objects";
import { revisionOf, withCanary } from "../state/progress";
import { canaryHealth, releaseMarks, releaseState, shortCommit } from "../state/releases";
import type { Route } from "../state/routes";
import { readStack, useStacks } from "../state/stacks";
import { Card, Empty, Loaded, Missing, Note, Page, Skeleton, Tabs, Unread } from "../ui/layout";
import { Table } from "../ui/table";
import { Badge, Prose, When } from "../ui/text";
import { StackFile } from "./stack-file";
import { Releases } from "./stack-releases";
import { StackVariables } from "./stack-variables";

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
        not use. <Prose text={sentence(reason)} />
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
  const { all, error } = useApplications(useStacks());
  const create = canWrite(ANY_DEPLOYER) && (
    <a class="button primary" href={href("new-stack")}>
      New stack
    </a>
  );
  return (
    <Page title="Stacks" actions={create}>
      <Unread error={error} />
      <Card>
        {all ? <StackTable rows={all.filter((it) => it.app.kind === "stack")} /> : <Skeleton />}
      </Card>
    </Page>
  );
}

const StackTable = ({ rows }: { rows: { app: Application; state: State }[] }) => (
  <Table
    rows={sortedBy(rows, (it) => it.app.name)}
    keyOf={(it) => it.app.name}
    filter="Filter stacks"
    empty={{
      icon: "stacks",
      title: "No stacks yet",
      text: "A stack is the set of services in one Compose file. It has versions, and can be rolled back.",
      command: ifAllowed(ANY_DEPLOYER, "shoal deploy"),
    }}
    columns={[
      { title: "Name", value: (it) => it.app.name, cell: (it) => nameCell(it.app) },
      { title: "State", value: (it) => urgency(it.state), cell: (it) => <Badge {...it.state} /> },
      {
        title: "Addresses",
        value: (it) => it.app.routes.map((route) => route.Name).join(" "),
        cell: (it) => addresses(it.app),
      },
      { title: "Services", class: "number", value: (it) => it.app.services.length },
      {
        title: "Last release",
        value: (it) => Date.parse(it.app.summary?.Current.CreatedAt ?? "") || 0,
        cell: (it) => releaseCell(it.app),
      },
    ]}
  />
);

/** The newest version is the one that runs only if its deployment has completed. */
const fate = (version: V1["StackVersion"], canary?: V1["StackCanary"] | null) =>
  version.State === "completed" ? "" : `: ${releaseState(version, canary).label.toLowerCase()}`;

export function StackPage({ name }: { name: string }) {
  cluster.use();
  const own = servicesOf(name);
  const revision = own.reduce((sum, it) => sum + revisionOf(it), 0);
  const status = useLoad(name, () => readStack(name), { on: [revision], everyMs: 2000 });
  const current = status.data?.Versions.at(-1);
  const summaries = current ? [{ ...status.data, Name: name, Current: current }] : [];
  const { all, routes, traffic } = useApplications({ data: summaries });
  const { app, state } = all?.find((it) => it.app.kind === "stack" && it.app.name === name) ?? {};
  if (!own.length && status.data === null) return <Missing kind="stack" name={name} />;
  const withStatus = (show: (status: V1["StackStatus"]) => ComponentChildren) => (
    <Loaded from={status}>{(it) => (it ? show(it) : <Unversioned />)}</Loaded>
  );
  const summary = (
    <span class="row some">
      {app && addresses(app)}
      {counted(own.length, "service")}
      {current && ` · version ${current.Version}${fate(current, status.data?.Canary)}`}
    </span>
  );
  return (
    <Page
      title={name}
      parents={{ Stacks: href("stacks") }}
      state={state && withCanary(state, status.data?.Canary && canaryHealth(status.data))}
      summary={summary}
    >
      <LockNote stack={name} />
      <Tabs
        tabs={{
          overview: all ? (
            <Overview {...{ name, app, status, traffic }} allRoutes={routes} />
          ) : (
            <Skeleton />
          ),
          releases: withStatus((it) => <Releases stack={name} status={it} />),
          // A file holds the environments, which viewers do not see.
          file:
            hasRole("deployer", name) &&
            withStatus((it) => <StackFile stack={name} version={it.Versions.at(-1)!} />),
          variables: canWrite(toChange(name)) && <StackVariables stack={name} version={current} />,
          logs: <TaskLogs of="stacks" name={name} tasks={own.flatMap(tasksOf)} />,
          requests: <FailedRequests stack={name} />,
          events: <Events about={{ stack: name }} />,
        }}
      />
    </Page>
  );
}

interface OverviewProps {
  name: string;
  app?: Application;
  allRoutes: Loading<Route[]>;
  traffic?: V1["RouteTraffic"];
  status: Loading<V1["StackStatus"] | null>;
}

function Overview({ name, app, allRoutes, traffic, status: { data, error } }: OverviewProps) {
  const { services = [], routes = [] } = app ?? {};
  // Without the status the picture lacks only its lines, so a failure does not hide it.
  if (data === undefined && !error) return <Skeleton />;
  const names = services.map((it) => it.Spec.Name).sort(naturally);
  const marks = releaseMarks(data?.Versions);
  return (
    <>
      <Unread error={error} />
      {data && <PreviewNote status={data} />}
      <Conditions about={(it) => it.Stack === name} services={services} />
      {data && <StackDeployment stack={name} status={data} />}
      <StackPicture
        stack={name}
        {...{ services, routes, traffic }}
        members={data?.Services ?? []}
      />
      {routes.length > 0 && (
        <TrafficCard services={names} marks={marks} failures={href("stacks", name, "requests")} />
      )}
      {(routes.length > 0 || (services.length > 0 && canWrite(toChange(name)))) && (
        <RouteCard {...{ services, traffic }} routes={allRoutes} />
      )}
      <Usage of={{ stack: name }} marks={marks} palette={names} />
    </>
  );
}

const Unversioned = () => (
  <Card>
    <Empty
      icon="stacks"
      title="The cluster does not have this stack's file"
      text="The Docker CLI sends only the services, not the file. Deploy the file once with the Shoal CLI."
      command="shoal stack deploy -c compose.yaml STACK"
    />
  </Card>
);
