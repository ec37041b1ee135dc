// The stacks, and one of them. A stack is the services with its label, and the versions that the
// managers keep.

import type { ComponentChildren } from "preact";
import { rollBackStack } from "../actions/stack";
import { ANY_DEPLOYER, ApiError, hasRole, ifAllowed, v1, type V1 } from "../api/client";
import type { Service } from "../api/docker";
import { counted, sortedBy } from "../format";
import { Conditions } from "../parts/conditions";
import { Events } from "../parts/events";
import { Link } from "../parts/links";
import { TaskLogs } from "../parts/logs";
import { revisionOf } from "../state/progress";
import { ServiceTable } from "../parts/tables";
import { Usage } from "../parts/usage";
import { Version } from "../parts/version";
import { cluster, groupBy } from "../state/cluster";
import { useLoad } from "../state/load";
import { serviceState, stackOf, state, tasksOf, urgency } from "../state/objects";
import { href } from "../state/route";
import { canWrite, Do } from "../ui/action";
import { FileDiff } from "../ui/code";
import { Card, Empty, Loaded, Missing, Note, Page, Tabs } from "../ui/layout";
import { Table } from "../ui/table";
import { Badge, Prose, When } from "../ui/text";
import { RouteCard } from "./routes";
import { File, readContent } from "./stack-file";

const byStack = () => groupBy(cluster.use().service.values(), (it) => stackOf(it) ?? "");

const worst = (services: Service[]) =>
  services.map(serviceState).sort((a, b) => urgency(a) - urgency(b))[0] ?? state("idle", "empty");

const Expiry = ({ of }: { of: V1["Preview"] }) => (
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

export function Stacks() {
  const loaded = useLoad("previews", () => v1("get", "/previews"), { everyMs: 5000 });
  const previews = new Map(loaded.data?.map((it) => [it.Name, it]));
  // A preview without services may still have volumes.
  const empty = [...previews.keys()].map((name): [string, Service[]] => [name, []]);
  const stacks = [...new Map([...empty, ...byStack()])].filter(([name]) => name);
  const changed = (services: Service[]) =>
    Math.max(0, ...services.map((it) => Date.parse(it.UpdatedAt))) / 1000;
  const create = canWrite(ANY_DEPLOYER) && (
    <a class="button primary" href={href("new-stack")}>
      New stack
    </a>
  );
  return (
    <Page title="Stacks" actions={create}>
      <Card>
        <Table
          rows={sortedBy(stacks, ([name]) => name)}
          keyOf={([name]) => name}
          filter="Filter stacks"
          empty={{
            icon: "stacks",
            title: "No stacks yet",
            text: "A stack is the services of one Compose file. It has versions, and can be rolled back.",
            command: ifAllowed(ANY_DEPLOYER, "shoal deploy"),
          }}
          columns={[
            {
              title: "Name",
              value: ([name]) => name,
              cell: ([name]) => (
                <>
                  <Link to="stacks" name={name} />
                  {previews.has(name) && <Expiry of={previews.get(name)!} />}
                </>
              ),
            },
            {
              title: "State",
              value: ([, all]) => urgency(worst(all)),
              cell: ([, all]) => <Badge {...worst(all)} />,
            },
            { title: "Services", value: ([, all]) => all.length },
            {
              title: "Changed",
              class: "wide",
              value: ([, all]) => changed(all),
              cell: ([, all]) => <When time={changed(all)} />,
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
  const services = byStack().get(name) ?? [];
  const revision = services.reduce((sum, it) => sum + revisionOf(it), 0);
  const status = useLoad(name, () => readStatus(name), { on: [revision], everyMs: 2000 });
  if (!services.length && status.data === null) return <Missing kind="stack" name={name} />;
  const current = status.data?.Versions.at(-1);
  // A file holds the environments, which viewers do not see.
  const seesFiles = hasRole("deployer", name);
  const withVersions = (show: (all: V1["StackVersion"][]) => ComponentChildren) => (
    <Loaded from={status}>{(it) => (it ? show(it.Versions) : <Unversioned />)}</Loaded>
  );
  const overview = (
    <>
      {status.data && <PreviewNote status={status.data} />}
      <Conditions about={(it) => it.Stack === name} />
      {status.data && current?.State !== "completed" && <Deployment status={status.data} />}
      {services.length > 0 && (
        <Card title="Services">
          <ServiceTable services={services} />
        </Card>
      )}
      <RouteCard services={services} />
      <Usage of={{ stack: name }} />
    </>
  );
  return (
    <Page
      title={name}
      parents={{ Stacks: href("stacks") }}
      state={worst(services)}
      summary={
        counted(services.length, "service") + (current ? ` · version ${current.Version}` : "")
      }
    >
      <Tabs
        tabs={{
          overview,
          file: seesFiles && withVersions((all) => <File stack={name} version={all.at(-1)!} />),
          versions: seesFiles && withVersions((all) => <Versions stack={name} versions={all} />),
          logs: <TaskLogs of="stacks" name={name} tasks={services.flatMap(tasksOf)} />,
          events: <Events about={{ stack: name }} />,
        }}
      />
    </Page>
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

const TONES = {
  preparing: "busy",
  releasing: "busy",
  released: "busy",
  waiting: "idle",
  superseded: "idle",
  completed: "idle",
  converged: "ok",
  skipped: "warn",
  failed: "bad",
} as const;

const Deployment = ({ status }: { status: V1["StackStatus"] }) => (
  <Card title="Deployment">
    {status.Error && (
      <Note tone="bad">
        <Prose text={status.Error} />
      </Note>
    )}
    <Table
      rows={status.Services}
      keyOf={(it) => it.Name}
      columns={[
        { title: "Service", cell: (it) => it.Name },
        { title: "Stage", cell: (it) => <Badge {...state(TONES[it.Stage], it.Stage)} /> },
        { title: "Status", cell: (it) => <Prose text={it.Status} /> },
      ]}
    />
  </Card>
);

function Release({ of }: { of: V1["Release"] }) {
  const commit = of.Commit && of.Commit.slice(0, 7) + (of.Dirty ? "-dirty" : "");
  const parts = [commit, of.Branch, of.Message].filter(Boolean);
  return parts.length ? <p>{parts.join(" · ")}</p> : null;
}

function Changes({ before, after }: Record<"before" | "after", V1["StackContent"]>) {
  const renewed = Object.keys(after.Images).filter(
    (name) => before.Images[name] && before.Images[name] !== after.Images[name],
  );
  return (
    <>
      {renewed.length > 0 && <p>New code in {renewed.join(", ")}.</p>}
      {(!renewed.length || before.File !== after.File) && (
        <FileDiff before={before.File} after={after.File} />
      )}
    </>
  );
}

function Versions({ stack, versions }: { stack: string; versions: V1["StackVersion"][] }) {
  const numbers = versions.map((it) => it.Version);
  const load = () => Promise.all(numbers.map((it) => readContent(stack, it)));
  const version = (contents: V1["StackContent"][], it: V1["StackVersion"], index: number) => (
    <Version
      key={it.Version}
      of={it}
      state={state(TONES[it.State], it.State)}
      back={index < versions.length - 1 && <Do action={rollBackStack(stack, it.Version)} />}
    >
      {it.Restores && <p>A rollback to version {it.Restores}.</p>}
      {it.Release && <Release of={it.Release} />}
      {index > 0 ? (
        <Changes before={contents[index - 1]!} after={contents[index]!} />
      ) : (
        <p class="muted">The oldest version that is kept.</p>
      )}
    </Version>
  );
  return (
    <Loaded from={useLoad(numbers.join(), load)}>
      {(contents) => versions.map((it, index) => version(contents, it, index)).reverse()}
    </Loaded>
  );
}
