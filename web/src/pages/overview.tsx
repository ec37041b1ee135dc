// The first page: what is wrong, what runs where, and what it uses.

import { seesMachines, type V1 } from "../api/client";
import { counted, number } from "../format";
import { Conditions } from "../parts/conditions";
import { ClusterMap } from "../parts/map";
import { ContainerTable } from "../parts/tables";
import { Usage } from "../parts/usage";
import { cluster } from "../state/cluster";
import { state } from "../state/objects";
import { href } from "../state/route";
import { outage, status } from "../state/status";
import { Card, Loaded, Note, Page } from "../ui/layout";

function verdict({ Conditions }: V1["Status"]) {
  const problems = Conditions.filter((it) => it.Severity !== "notice");
  if (outage.value) return state("idle", "unknown");
  if (!problems.length) return state("ok", "all is well");
  const isCritical = problems.some((it) => it.Severity === "critical");
  return state(isCritical ? "bad" : "warn", counted(problems.length, "problem"));
}

const Tile = (props: { name: string; count: V1["Count"]; word: string; to: string }) => (
  <a class="card tile" href={href(props.to)}>
    <span class="muted">{props.name}</span>
    <span>
      <b>{number(props.count.Ready)}</b> of {number(props.count.Total)} {props.word}
    </span>
  </a>
);

export function Overview() {
  const now = status.use()!;
  const { loaded, error } = cluster.use();
  if (now.Scope !== "cluster") {
    const { Ready, Total } = now.Containers;
    const summary = `${now.Node} runs ${Ready} of its ${counted(Total, "container")}.`;
    return (
      <Page title="Overview" state={verdict(now)} summary={summary}>
        {now.Scope === "worker" && (
          <Note tone="busy">This node is a worker. Connect to a manager to see the cluster.</Note>
        )}
        <Conditions />
        <Card title="Containers">
          <ContainerTable />
        </Card>
        <Usage of={{ node: "self" }} />
      </Page>
    );
  }
  return (
    <Page title="Overview" state={verdict(now)}>
      <Conditions />
      <div class="tiles">
        <Tile name="Nodes" count={now.Nodes} word="up" to="nodes" />
        <Tile name="Managers" count={now.Managers} word="up" to="nodes" />
        <Tile name="Services" count={now.Services} word="complete" to="services" />
        <Tile name="Replicas" count={now.Replicas} word="serving" to="services" />
      </div>
      <Loaded from={loaded.objects ? { data: true } : { error }}>{() => <ClusterMap />}</Loaded>
      {seesMachines() && <Usage of={{}} />}
    </Page>
  );
}
