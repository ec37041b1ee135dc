// The tables that several pages have.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { ifAllowed } from "../api/client";
import type { ContainerSummary, Service, Task } from "../api/docker";
import { imageName, sortedBy } from "../format";
import { cluster, groupBy } from "../state/cluster";
import { useEngine } from "../state/load";
import {
  containerState,
  hasEnded,
  imageOf,
  isJob,
  isLost,
  nodeName,
  ports,
  serviceState,
  type State,
  taskName,
  taskState,
  urgency,
} from "../state/objects";
import { useRoutes } from "../state/routes";
import { Card, Choice, Loaded } from "../ui/layout";
import { Table } from "../ui/table";
import { Badge, Meter, Prose, When } from "../ui/text";
import { Link, nodeLink, serviceLink, taskLink } from "./links";
import { addresses } from "./route-link";

function Replicas({ service }: { service: Service }) {
  const { RunningTasks = 0, DesiredTasks = 0, CompletedTasks = 0 } = service.ServiceStatus ?? {};
  if (isJob(service)) return <span class="muted">{CompletedTasks} completed</span>;
  return (
    <span class="gauge">
      <Meter share={RunningTasks / DesiredTasks} tone={serviceState(service).tone} />
      {Math.min(RunningTasks, DesiredTasks)}/{DesiredTasks}
      {RunningTasks > DesiredTasks && ` and ${RunningTasks - DesiredTasks} extra`}
    </span>
  );
}

export function ServiceTable({ services, filter }: { services: Service[]; filter?: string }) {
  const routes = groupBy(useRoutes().data ?? [], (it) => it.ServiceID);
  const routesOf = (service: Service) => routes.get(service.ID) ?? [];
  return (
    <Table
      rows={sortedBy(services, (it) => it.Spec.Name)}
      keyOf={(it) => it.ID}
      filter={filter}
      empty={{
        icon: "services",
        title: "No services yet",
        text: "A service keeps a number of containers running, on whichever nodes have capacity.",
        command: ifAllowed(
          "admin",
          "shoal svc create --name web --replicas 3 --publish 80:80 nginx",
        ),
      }}
      columns={[
        { title: "Name", value: (it) => it.Spec.Name, cell: serviceLink },
        {
          title: "State",
          value: (it) => urgency(serviceState(it)) + serviceState(it).label,
          cell: (it) => <Badge {...serviceState(it)} />,
        },
        { title: "Replicas", cell: (it) => <Replicas service={it} /> },
        { title: "Image", class: "wide", value: imageOf },
        {
          title: "Addresses",
          value: (it) => [...routesOf(it).map((route) => route.Name), ...ports(it)].join(" "),
          cell: (it) => addresses({ services: [it], routes: routesOf(it) }),
        },
        {
          title: "Changed",
          class: "wide",
          value: (it) => Date.parse(it.UpdatedAt),
          cell: (it) => <When time={it.UpdatedAt} />,
        },
      ]}
    />
  );
}

interface TaskCardProps {
  tasks: Task[];
  /** They are the tasks of one node, and not of one service. */
  onNode?: boolean;
  action?: ComponentChildren;
  /** For a page that knows more than a task's own state. */
  stateOf?: (task: Task) => State;
}

export function TaskCard({ tasks, onNode, action, stateOf = taskState }: TaskCardProps) {
  const [which, setWhich] = useState<"Current" | "All">("Current");
  const current = tasks.filter((it) => !hasEnded(it) && (onNode || !isLost(it)));
  // A job, and a service that has given up, have only tasks that have ended.
  const rows = which === "All" || !current.length ? tasks : current;
  const newestFirst = rows.toSorted((a, b) => Date.parse(b.CreatedAt) - Date.parse(a.CreatedAt));
  const aside = current.length > 0 && (
    <Choice label="Tasks" options={["Current", "All"]} value={which} onChange={setWhich} />
  );
  return (
    <Card title="Tasks" aside={[aside, action]}>
      <Loaded from={{ data: cluster.use().loaded.tasks || undefined }}>
        {() => (
          <Table
            rows={sortedBy(newestFirst, taskName)}
            keyOf={(it) => it.ID}
            empty={{ icon: "containers", title: "No tasks" }}
            columns={[
              { title: "Name", value: taskName, cell: taskLink },
              {
                title: "State",
                value: (it) => urgency(stateOf(it)),
                cell: (it) => <Badge {...stateOf(it)} />,
              },
              !onNode && {
                title: "Node",
                value: (it) => nodeName(it.NodeID),
                cell: (it) => nodeLink(it.NodeID),
              },
              {
                title: "Image",
                class: "wide",
                value: (it) => imageName(it.Spec.ContainerSpec.Image),
              },
              { title: "Restarts", class: "wide number", value: (it) => it.Shoal.Restarts },
              { title: "Since", class: "wide", cell: (it) => <When time={it.Status.Timestamp} /> },
              rows.some((it) => it.NodeID && it.Status.Err) && {
                title: "Error",
                cell: ({ Status }) => Status.Err && <Prose text={Status.Err} />,
              },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

export const useContainers = () =>
  useEngine<ContainerSummary[]>("/containers/json?all=true", "container");

const containerName = (it: ContainerSummary) => it.Names[0]?.slice(1) ?? it.Id;

const published = ({ Ports }: ContainerSummary) => {
  const open = Ports.filter((it) => it.PublicPort);
  return [...new Set(open.map((it) => `${it.PublicPort}:${it.PrivatePort}/${it.Type}`))].join(", ");
};

export const ContainerTable = ({ filter }: { filter?: string }) => (
  <Loaded from={useContainers()}>
    {(containers) => (
      <Table
        rows={sortedBy(containers, containerName)}
        keyOf={(it) => it.Id}
        filter={filter}
        empty={{
          icon: "containers",
          title: "No containers on this machine",
          command: "shoal run -d --name web -p 8080:80 nginx",
        }}
        columns={[
          {
            title: "Name",
            value: containerName,
            cell: (it) => <Link to="containers" name={it.Id} text={containerName(it)} />,
          },
          {
            title: "State",
            value: (it) => it.State,
            cell: (it) => <Badge {...containerState(it.Id, it.State)} />,
          },
          { title: "Image", class: "wide", value: (it) => imageName(it.Image) },
          { title: "Ports", class: "wide", value: published },
          {
            title: "Created",
            class: "wide",
            value: (it) => it.Created,
            cell: (it) => <When time={it.Created} />,
          },
        ]}
      />
    )}
  </Loaded>
);
