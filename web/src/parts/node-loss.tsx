// What the death of a node would cost.

import { v1, type V1 } from "../api/client";
import { useLoad } from "../state/load";
import { Card, Loaded, Note } from "../ui/layout";
import { When } from "../ui/text";
import { Plan } from "./plan";

function ServiceLoss({ plan }: { plan: V1["ServicePlan"] }) {
  const has = (step: string) => plan.Tasks.some((it) => it.Step === step);
  const name = <code>{plan.Name}</code>;
  if (plan.ServingMin !== 0) {
    return has("wait") && <Note tone="warn">{name} stays short of replicas.</Note>;
  }
  return has("move") ? (
    <Note tone="warn">{name} loses all replicas until they have started elsewhere.</Note>
  ) : (
    <Note tone="bad">{name} loses all replicas, and stays down.</Note>
  );
}

function VolumeLoss({ volume }: { volume: V1["LostVolume"] }) {
  const { Name, CopyNode, CopyAsOf, FailoverNode, BackupAt } = volume;
  const name = <code>{Name}</code>;
  if (!CopyNode && !BackupAt) {
    return <Note tone="bad">The volume {name} is lost: it has no copy and no backup.</Note>;
  }
  return (
    <Note tone={FailoverNode ? "ok" : "warn"}>
      The volume {name} {FailoverNode ? `fails over to ${FailoverNode}` : "waits for you"}.
      {CopyNode && (
        <>
          {" "}
          Its copy on {CopyNode} is from <When time={CopyAsOf} />.
        </>
      )}
      {BackupAt && (
        <>
          {" "}
          Its last backup is from <When time={BackupAt} />.
        </>
      )}
    </Note>
  );
}

export function NodeLoss({ node }: { node: string }) {
  const load = () => v1("get", "/nodes/{name}/what-if", { name: node });
  return (
    <Card title="If this node dies">
      <Loaded from={useLoad(node, load, { noRetry: true })}>
        {({ KeepsQuorum, Managers, ManagersLeft, Services, Volumes }) => (
          <>
            <Note tone={KeepsQuorum ? "ok" : "bad"}>
              {KeepsQuorum ? "The quorum holds" : "The quorum is lost, and no task is replaced"}:{" "}
              {ManagersLeft} of {Managers} managers are left.
            </Note>
            {Services.map((it) => (
              <ServiceLoss plan={it} />
            ))}
            {Volumes.map((it) => (
              <VolumeLoss volume={it} />
            ))}
            <div class="body flow">
              <Plan plan={{ Services, Warnings: [] }} />
            </div>
          </>
        )}
      </Loaded>
    </Card>
  );
}
