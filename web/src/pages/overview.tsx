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
import { state, type State } from "../state/objects";
import { useStacks } from "../state/stacks";
import { isProblem, outage, status } from "../state/status";
import { Card, Loaded, Note, Page } from "../ui/layout";
import { Prose } from "../ui/text";

/** `applications` are their states. One can be red before the daemon reports a problem. */
function verdict({ Conditions }: V1["Status"], applications: State[] | undefined) {
  const problems = Conditions.filter(isProblem);
  if (outage.value) return state("idle", "unknown");
  const unwell = applications?.filter((it) => it.tone === "bad" || it.tone === "warn");
  const isCritical = problems.some((it) => it.Severity === "critical");
  const tone = isCritical || unwell?.some((it) => it.tone === "bad") ? "bad" : "warn";
  if (problems.length) return state(tone, counted(problems.length, "problem"));
  if (unwell?.length) return state(tone, `${counted(unwell.length, "application")} to look at`);
  return unwell && state("ok", "all is well");
}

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
    <Page title="Overview" state={verdict(now, [])} summary={summary}>
      {now.Scope === "worker" && (
        <Note tone="busy">This node is a worker. Connect to a manager to see the cluster.</Note>
      )}
      {now.Scope === "engine" && (
        <Note tone="idle">
          <Prose text="This machine is in no cluster. To deploy applications with addresses and backups, run `shoal init` on it. One machine is enough." />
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
  // While routes or requests can't be read, nobody knows that all is well.
  const states = applications.error ? undefined : applications.all?.map((it) => it.state);
  return (
    <Page title="Overview" state={verdict(now, states)}>
      <Conditions />
      <Loaded from={loaded.objects ? { data: true } : { error }}>
        {() => (
          <>
            <Applications {...applications} />
            <header class="section-head">
              <h2>Machines</h2>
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
