// One task.

import { useRef } from "preact/hooks";
import { canWrite, toChange } from "../api/client";
import type { Task } from "../api/docker";
import { imageName, sentence, shortId } from "../format";
import { nodeLink, serviceLink } from "../parts/links";
import { TaskLogs } from "../parts/logs";
import { Explanation } from "../parts/rollout";
import { TaskSettings } from "../parts/settings";
import { Terminal } from "../parts/terminal";
import { Usage } from "../parts/usage";
import { href } from "../state/address";
import { cluster } from "../state/cluster";
import { isRunning, stackOf, taskName, taskState } from "../state/objects";
import { Card, Empty, Facts, Missing, Note, Page, Skeleton, Tabs } from "../ui/layout";
import { Table } from "../ui/table";
import { code, Prose, When } from "../ui/text";

export function TaskPage({ name: id }: { name: string }) {
  const { task: tasks, service: services, loaded } = cluster.use();
  const task = tasks.get(id);
  if (!task) return loaded.tasks ? <Missing kind="task" name={shortId(id)} /> : <Skeleton />;
  const service = services.get(task.ServiceID);
  const { Status, Shoal } = task;
  const exits = Shoal.Exits.map((it) => ({ time: Date.parse(it.At) / 1000, label: "exit" }));
  const overview = (
    <>
      {Status.Err && (
        <Note tone={taskState(task).tone === "bad" ? "bad" : "warn"}>
          <Prose text={sentence(Status.Err)} />
        </Note>
      )}
      {service && <Explanation service={service} task={id} />}
      <Card>
        <Facts
          facts={{
            Service: service && serviceLink(service),
            Node: nodeLink(task.NodeID),
            Since: <When time={Status.Timestamp} />,
            Created: <When time={task.CreatedAt} />,
            Restarts: Shoal.Restarts,
            Addresses: task.NetworksAttachments?.flatMap((it) => it.Addresses).map(code),
            ID: code(id),
            Container: code(shortId(Status.ContainerStatus?.ContainerID ?? "")),
          }}
        />
      </Card>
      {Shoal.Exits.length > 0 && (
        <Card title="Exits">
          <Table
            rows={Shoal.Exits.toReversed()}
            keyOf={(it) => it.At}
            columns={[
              { title: "When", cell: (it) => <When time={it.At} /> },
              { title: "Code", cell: (it) => `${it.ExitCode}` },
              { title: "Reason", cell: (it) => <Prose text={it.Reason} /> },
            ]}
          />
        </Card>
      )}
      <Usage of={{ task: id }} marks={exits} limits={task.Spec.Resources?.Limits} />
    </>
  );
  const up = service && { [service.Spec.Name]: href("services", service.Spec.Name) };
  return (
    <Page
      title={taskName(task)}
      parents={{ Services: href("services"), ...up }}
      state={taskState(task)}
      summary={imageName(task.Spec.ContainerSpec.Image)}
    >
      <Tabs
        tabs={{
          overview,
          logs: <TaskLogs of="tasks" name={id} tasks={[task]} />,
          terminal: canWrite(toChange(service && stackOf(service))) && <Shell task={task} />,
          settings: <TaskSettings spec={task.Spec} />,
        }}
      />
    </Page>
  );
}

/** A terminal that is open stays when its task ends, so that its last output can be read. */
function Shell({ task }: { task: Task }) {
  const hasRun = useRef(false);
  hasRun.current ||= isRunning(task);
  return hasRun.current ? (
    <Terminal target={{ task: task.ID }} />
  ) : (
    <Card>
      <Empty
        icon="containers"
        title="This task is not running"
        text="You can run a one-off command in a new task from the service's Terminal tab."
      />
    </Card>
  );
}
