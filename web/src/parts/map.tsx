// What runs where: each node with its tasks. Its size is bounded, however large the cluster is.

import { useState } from "preact/hooks";
import { seesMachines, type V1 } from "../api/client";
import type { Task } from "../api/docker";
import { counted, number, sortedBy } from "../format";
import { href } from "../state/address";
import { cluster } from "../state/cluster";
import { canFail, costs, useNodeLosses } from "../state/node-losses";
import {
  hasEnded,
  nodeName,
  nodeRole,
  nodeState,
  taskName,
  taskState,
  urgency,
} from "../state/objects";
import { Icon } from "../ui/icon";
import { Badge, Prose } from "../ui/text";
import { nodeLink } from "./links";
import { LoadGauge, MEASURES, useNodeLoads } from "./node-load";

const NODES_MAX = 24;
/** With more tasks on any node, they become squares without a name. */
const NAMED_TASKS_MAX = 14;
const TASKS_MAX = 48;

export function ClusterMap() {
  const { node, tasksByNode } = cluster.use();
  const loadOf = useNodeLoads();
  const losses = useNodeLosses().data;
  const [pointed, setPointed] = useState<string>();
  const live = (id: string) => tasksByNode.get(id)?.filter((it) => !hasEnded(it)) ?? [];

  const all = sortedBy(node.values(), (it) => nodeName(it.ID));
  const fits = all.length <= NODES_MAX;
  if (!fits) all.sort((a, b) => urgency(nodeState(a)) - urgency(nodeState(b)));
  const shown = all.slice(0, NODES_MAX).map((node) => ({ node, tasks: live(node.ID) }));
  const named = shown.every((it) => it.tasks.length <= NAMED_TASKS_MAX);
  const waiting = live("");
  const point = ({ target }: Event) => setPointed((target as HTMLElement).dataset.service);
  return (
    <section class="map" aria-label="Nodes and their tasks" onPointerOver={point}>
      {shown.map(({ node, tasks }) => (
        <article key={node.ID} class={`card ${nodeState(node).tone}`}>
          <header>
            <h2>{nodeLink(node.ID)}</h2>
            <Badge {...nodeState(node)} />
          </header>
          <p class="muted">
            {nodeRole(node)} ·{" "}
            {counted(
              tasks.length,
              tasks.length && node.Status.State === "down" ? "lost task" : "task",
            )}
          </p>
          {seesMachines() && (
            <dl class="load">
              {MEASURES.map((measure) => (
                <div>
                  <dt>{measure}</dt>
                  <dd>
                    <LoadGauge share={loadOf(node, measure)} />
                  </dd>
                </div>
              ))}
            </dl>
          )}
          {canFail(node) && <Risk node={node.ID} loss={losses?.get(node.ID)} />}
          <Tasks tasks={tasks} named={named} pointed={pointed} />
        </article>
      ))}
      {waiting.length > 0 && (
        <article class="card waiting">
          <h2>Waiting for a node</h2>
          <Tasks tasks={waiting} named={waiting.length <= NAMED_TASKS_MAX} pointed={pointed} />
        </article>
      )}
      {!fits && <a href={href("nodes")}>All {number(all.length)} nodes</a>}
    </section>
  );
}

/** Lists the effects of losing the node from which the cluster would not recover automatically. */
function Risk({ node, loss }: { node: string; loss?: V1["NodeLoss"] }) {
  const grave = loss ? costs(loss).filter((it) => it.tone === "bad") : [];
  const text = grave.map((it) => it.text).join(" ");
  return (
    grave.length > 0 && (
      <a class="risk idle" href={href("nodes", node)}>
        <Icon name="warn" />
        <span>
          <b>If it fails:</b> <Prose text={text} />
        </span>
      </a>
    )
  );
}

/** The replicas of the service `pointed` stand out. */
export function Tasks(props: { tasks: Task[]; named?: boolean; pointed?: string }) {
  const { tasks, named, pointed } = props;
  const urgent = tasks.map((task) => ({ task, state: taskState(task) }));
  if (tasks.length > TASKS_MAX) urgent.sort((a, b) => urgency(a.state) - urgency(b.state));
  return (
    <ul class={named ? "chips" : "chips squares"}>
      {sortedBy(urgent.slice(0, TASKS_MAX), (it) => taskName(it.task)).map(({ task, state }) => (
        <li key={task.ID}>
          <a
            class={`${state.tone} ${pointed === task.ServiceID ? "kin" : ""}`}
            href={href("tasks", task.ID)}
            title={`${taskName(task)}: ${state.label}`}
            aria-label={`${taskName(task)}: ${state.label}`}
            data-service={task.ServiceID}
            tabIndex={named ? 0 : -1}
          >
            {named && taskName(task)}
          </a>
        </li>
      ))}
      {tasks.length > TASKS_MAX && <li class="muted">+{number(tasks.length - TASKS_MAX)}</li>}
    </ul>
  );
}
