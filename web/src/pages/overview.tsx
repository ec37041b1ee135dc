// The first page: what is wrong, how each application is doing, and the machines below them.

import { seesMachines, type V1 } from "../api/client";
import { counted, number } from "../format";
import { Applications } from "../parts/applications";
import { Conditions } from "../parts/conditions";
import { ClusterMap } from "../parts/map";
import { ContainerTable } from "../parts/tables";
import { Usage } from "../parts/usage";
import { useApplications } from "../state/applications";
import { cluster } from "../state/cluster";
import { state, overallState } from "../state/objects";
import { useStacks } from "../state/stacks";
import { outage, status } from "../state/status";
import { Card, Loaded, Note, Page } from "../ui/layout";
import { Prose } from "../ui/text";

const health = () => (outage.value ? state("idle", "unknown") : overallState());

const upOf = ({ Ready, Total }: V1["Count"], noun: string) =>
  `${number(Ready)} of ${counted(Total, noun)} up`;

export function Overview() {
  const now = status.use()!;
  return now.Scope === "cluster" ? <OfCluster now={now} /> : <OfMachine now={now} />;
}

function OfMachine({ now }: { now: V1["Status"] }) {
  const { Ready, Total } = now.Containers;
  const summary = `${now.Node} runs ${Ready} of its ${counted(Total, "container")}.`;
  return (
    <Page title="Overview" state={health()} summary={summary}>
      {now.Scope === "worker" && (
        <Note tone="busy">This node is a worker. Connect to a manager to see the cluster.</Note>
      )}
      {now.Scope === "engine" && (
        <Note tone="idle">
          <Prose text="This machine is not part of a cluster. To deploy applications with routes and backups, run `shoal init` on it. One machine is enough." />
        </Note>
      )}
      <Conditions />
      <Card title="Containers">
        <ContainerTable />
      </Card>
      <Usage of={{ node: "self" }} />
    </Page>
  );
}

function OfCluster({ now }: { now: V1["Status"] }) {
  const { loaded, error } = cluster.use();
  const applications = useApplications(useStacks());
  return (
    <Page title="Overview" state={health()}>
      <Conditions />
      <Loaded from={loaded.objects ? { data: true } : { error }}>
        {() => (
          <>
            <Applications {...applications} />
            <header class="section-head">
              <h2>Nodes</h2>
              <span class="muted">
                {upOf(now.Nodes, "node")} · {upOf(now.Managers, "manager")}
              </span>
            </header>
            <ClusterMap />
          </>
        )}
      </Loaded>
      {seesMachines() && <Usage of={{}} />}
    </Page>
  );
}
