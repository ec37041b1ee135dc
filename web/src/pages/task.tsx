// One task.

import { toChange } from "../api/client";
import { imageName, shortId } from "../format";
import { nodeLink } from "../parts/links";
import { TaskLogs } from "../parts/logs";
import { Explanation } from "../parts/rollout";
import { code, TaskSettings } from "../parts/settings";
import { Terminal } from "../parts/terminal";
import { Usage } from "../parts/usage";
import { cluster } from "../state/cluster";
import { stackOf, taskName, taskState } from "../state/objects";
import { href } from "../state/route";
import { canWrite } from "../ui/action";
import { Card, Facts, Missing, Page, Skeleton, Tabs } from "../ui/layout";
import { Table } from "../ui/table";
import { Prose, When } from "../ui/text";

export function TaskPage({ name: id }: { name: string }) {
  const { task: tasks, service: services, loaded } = cluster.use();
  const task = tasks.get(id);
  if (!task) return loaded.tasks ? <Missing kind="task" name={shortId(id)} /> : <Skeleton />;
  const service = services.get(task.ServiceID);
  const { Status, Shoal } = task;
  const overview = (
    <>
      {service && <Explanation service={service} task={id} />}
      <Card>
        <Facts
          facts={{
            Node: nodeLink(task.NodeID),
            Since: <When time={Status.Timestamp} />,
            Error: Status.Err && <Prose text={Status.Err} />,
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
      <Usage of={{ task: id }} />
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
          terminal: canWrite(toChange(service && stackOf(service))) && (
            <Terminal target={{ task: id }} />
          ),
          settings: <TaskSettings spec={task.Spec} />,
        }}
      />
    </Page>
  );
}
