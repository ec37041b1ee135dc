// The impact of losing a node: for one node in full, and for all nodes side by side.

import { Plan } from "../actions/plan";
import { v1 } from "../api/client";
import type { Node } from "../api/docker";
import { counted, number, sortedBy } from "../format";
import { href } from "../state/address";
import { cluster } from "../state/cluster";
import { useLoad } from "../state/load";
import { canFail, type Cost, costs, HARMLESS, useNodeLosses } from "../state/node-losses";
import { nodeName, urgency } from "../state/objects";
import { Icon } from "../ui/icon";
import { Card, Loaded } from "../ui/layout";
import { Table } from "../ui/table";
import { Badge, Prose, When } from "../ui/text";
import { nodeLink } from "./links";

/** The most consequences that a row of the list shows, and that a node's own page shows. */
const IN_A_ROW_MAX = 4;
const ON_A_PAGE_MAX = 30;

function Costs({ all, max, more }: { all: Cost[]; max: number; more?: string }) {
  const rest = all.length > max && `And ${number(all.length - max)} more`;
  return (
    <ul class="costs">
      {(all.length ? all : [HARMLESS]).slice(0, max).map(({ tone, text, volume }) => (
        <li class={tone}>
          <Icon name={tone} />
          <span>
            <Prose text={text} />
            {volume?.CopyNode && (
              <span class="muted">
                {" "}
                Its standby copy on {volume.CopyNode} was updated <When time={volume.CopyAsOf} />.
              </span>
            )}
            {volume?.BackupAt && (
              <span class="muted">
                {" "}
                Its last backup was created <When time={volume.BackupAt} />.
              </span>
            )}
          </span>
        </li>
      ))}
      {rest && <li class="muted">{more ? <a href={more}>{rest}</a> : rest}</li>}
    </ul>
  );
}

export function NodeLoss({ node }: { node: string }) {
  const load = (signal: AbortSignal) => v1("get", "/nodes/{name}/what-if", { name: node, signal });
  const loss = useLoad(node, load, { everyMs: 60_000, noRetry: true });
  const all = loss.data ? costs(loss.data) : [];
  return (
    <Card title="If this node fails" aside={loss.data && <Badge {...(all[0] ?? HARMLESS)} />}>
      <Loaded from={loss}>
        {({ Services }) => (
          <div class="body flow">
            <Costs all={all} max={ON_A_PAGE_MAX} />
            {Services.length > 0 && (
              <details>
                <summary class="muted">Where its tasks would be rescheduled</summary>
                <div class="flow">
                  <Plan plan={{ Services, Warnings: [] }} />
                </div>
              </details>
            )}
          </div>
        )}
      </Loaded>
    </Card>
  );
}

/** The nodes whose loss would cost most come first. */
export function NodeLosses() {
  const living = sortedBy([...cluster.use().node.values()].filter(canFail), (it) =>
    nodeName(it.ID),
  );
  return (
    <Card title="If a node fails">
      <Loaded from={useNodeLosses()}>
        {(losses) => {
          const row = ({ ID }: Node) => {
            const loss = losses.get(ID);
            const all = loss && costs(loss);
            return all ? [{ id: ID, all, worst: all[0] ?? HARMLESS }] : [];
          };
          const rows = living.flatMap(row).sort((a, b) => urgency(a.worst) - urgency(b.worst));
          const unasked = living.length - rows.length;
          return (
            <>
              <Table
                rows={rows}
                keyOf={(it) => it.id}
                columns={[
                  { title: "Node", cell: (it) => nodeLink(it.id) },
                  { title: "Worst case", cell: (it) => <Badge {...it.worst} /> },
                  {
                    title: "Impact",
                    cell: (it) => (
                      <Costs all={it.all} max={IN_A_ROW_MAX} more={href("nodes", it.id)} />
                    ),
                  },
                ]}
              />
              {unasked > 0 && (
                <p class="toolbar muted">
                  This list leaves out {counted(unasked, "node")}. The page of each node shows the
                  impact of losing it.
                </p>
              )}
            </>
          );
        }}
      </Loaded>
    </Card>
  );
}
