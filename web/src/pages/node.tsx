// The nodes, and one of them.

import { activate, addLabel, drain, removeLabel } from "../actions/node";
import { rebalance } from "../actions/service";
import { hasRole, seesMachines, v1 } from "../api/client";
import type { Node } from "../api/docker";
import { bytes, sortedBy } from "../format";
import { Conditions } from "../parts/conditions";
import { Disk } from "../parts/disk";
import { Events } from "../parts/events";
import { nodeLink } from "../parts/links";
import { LoadGauge, type Measure, MEASURES, useNodeLoads } from "../parts/node-load";
import { NodeLoss, NodeLosses } from "../parts/node-loss";
import { resources } from "../parts/settings";
import { TaskCard } from "../parts/tables";
import { Usage } from "../parts/usage";
import { href } from "../state/address";
import { cluster } from "../state/cluster";
import { useLoad } from "../state/load";
import { canFail } from "../state/node-losses";
import {
  gradedByKind,
  hasEnded,
  nodeName,
  nodeRole,
  nodeState,
  state,
  urgency,
} from "../state/objects";
import { status } from "../state/status";
import { Do } from "../ui/action";
import { Card, Facts, Loaded, Missing, Page, Tabs, Warnings } from "../ui/layout";
import { type Column, Table } from "../ui/table";
import { Badge, code, Prose, When } from "../ui/text";

export function Nodes() {
  const { node, tasksByNode } = cluster.use();
  const loadOf = useNodeLoads();
  const loadColumn = (measure: Measure): Column<Node> => ({
    title: measure,
    value: (it) => Math.round(100 * (loadOf(it, measure) ?? 0)),
    cell: (it) => <LoadGauge share={loadOf(it, measure)} />,
  });
  return (
    <Page title="Nodes" actions={<Do action={rebalance()} />}>
      <Conditions about={(it) => it.Kind === "node" || it.Kind === "cluster"} />
      <Card>
        <Table
          rows={sortedBy(node.values(), (it) => nodeName(it.ID))}
          keyOf={(it) => it.ID}
          filter="Filter nodes"
          columns={[
            { title: "Name", value: (it) => nodeName(it.ID), cell: (it) => nodeLink(it.ID) },
            {
              title: "State",
              value: (it) => urgency(nodeState(it)) + nodeState(it).label,
              cell: (it) => <Badge {...nodeState(it)} />,
            },
            { title: "Role", value: nodeRole },
            ...(seesMachines() ? MEASURES.map(loadColumn) : []),
            { title: "Address", class: "wide", value: (it) => it.Status.Addr },
            { title: "Size", class: "wide", value: (it) => resources(it.Description.Resources) },
            {
              title: "Version",
              class: "wide",
              value: (it) => it.Description.Engine?.EngineVersion,
            },
            {
              title: "Tasks",
              class: "number",
              value: (it) => tasksByNode.get(it.ID)?.filter((task) => !hasEnded(task)).length,
            },
          ]}
        />
      </Card>
      {hasRole("admin") && <NodeLosses />}
    </Page>
  );
}

/** Outside of a cluster, the only node is the machine itself. */
export const Machine = () => (
  <Page title="Disk" summary={`Disk usage on ${status.value?.Node}.`}>
    <Conditions about={(it) => it.Kind === "engine"} />
    <Disk node="self" />
  </Page>
);

export function NodePage({ name: id }: { name: string }) {
  const { node: nodes, tasksByNode } = cluster.use();
  if (id === "self" && hasRole("admin")) return <Machine />;
  const node = nodes.get(id);
  if (!node) return <Missing kind="node" name={id} />;
  const { Spec, Status, Description } = node;
  const overview = (
    <>
      <Conditions about={(it) => it.ID === id} />
      {hasRole("admin") && canFail(node) && <NodeLoss node={id} />}
      <TaskCard tasks={tasksByNode.get(id) ?? []} onNode />
      {seesMachines() && <Usage of={{ node: id }} />}
    </>
  );
  return (
    <Page
      title={nodeName(id)}
      parents={{ Nodes: href("nodes") }}
      state={nodeState(node)}
      summary={[nodeRole(node), Status.Addr, resources(Description.Resources)].join(" · ")}
      actions={
        <>
          {Spec.Availability !== "active" && <Do action={activate(node)} primary />}
          {Spec.Availability !== "drain" && <Do action={drain(node)} />}
        </>
      }
    >
      <Tabs
        tabs={{
          overview,
          disk: hasRole("admin") && <Disk node={id} />,
          mesh: hasRole("admin") && <Mesh node={id} />,
          events: <Events about={{ node: id }} />,
          settings: <Settings node={node} />,
        }}
      />
    </Page>
  );
}

const Settings = ({ node }: { node: Node }) => (
  <>
    <Card>
      <Facts
        facts={{
          ID: code(node.ID),
          Availability: node.Spec.Availability,
          Message: node.Status.Message && <Prose text={node.Status.Message} />,
          Architecture: node.Description.Platform?.Architecture,
          Version: node.Description.Engine?.EngineVersion,
          Joined: <When time={node.CreatedAt} />,
        }}
      />
    </Card>
    <Card title="Labels" aside={<Do action={addLabel(node)} />}>
      <Table
        rows={Object.entries(node.Spec.Labels)}
        keyOf={([key]) => key}
        empty={{
          icon: "nodes",
          title: "No labels",
          text: "Placement constraints use labels to select nodes, for example by zone or disk type.",
        }}
        columns={[
          { title: "Key", cell: ([key]) => code(key) },
          { title: "Value", cell: ([, value]) => code(value) },
          { title: "", cell: ([key]) => <Do action={removeLabel(node, key)} /> },
        ]}
      />
    </Card>
  </>
);

const NoAnswer = () => (
  <Badge {...gradedByKind(["mesh_path_broken", "node_down"], "unreachable")} />
);

function Mesh({ node }: { node: string }) {
  const load = async () => (await v1("get", "/net/check")).Nodes.filter((it) => it.ID === node);
  return (
    <Card title="Paths to other nodes">
      <Loaded from={useLoad(node, load, { everyMs: 10_000 })}>
        {([check]) => (
          <>
            <Warnings texts={[check?.Error, ...(check?.FirewallWarnings ?? [])]} />
            <Table
              rows={check?.Peers ?? []}
              keyOf={(it) => it.ID}
              empty={{
                icon: "networks",
                title: "No paths",
                text: "Nodes connect once they share a network.",
              }}
              columns={[
                { title: "Peer", value: (it) => it.Name, cell: (it) => nodeLink(it.ID) },
                {
                  title: "Path",
                  cell: ({ Suspect, Path, RelayID }) => {
                    if (Suspect) return <NoAnswer />;
                    if (RelayID) return <Badge tone="idle" label={`Via ${nodeName(RelayID)}`} />;
                    return <Badge {...state(Path === "direct" ? "ok" : "idle", Path)} />;
                  },
                },
                {
                  title: "Round trip",
                  class: "number",
                  cell: (it) => it.RoundTripUs && `${(it.RoundTripUs / 1000).toFixed(1)} ms`,
                },
                { title: "MTU", class: "wide number", value: (it) => it.MTU },
                { title: "Received", class: "wide number", cell: (it) => bytes(it.ReceivedBytes) },
                { title: "Sent", class: "wide number", cell: (it) => bytes(it.SentBytes) },
              ]}
            />
          </>
        )}
      </Loaded>
    </Card>
  );
}
