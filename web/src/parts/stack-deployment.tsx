// The deployment of a stack while it runs, while its canary waits for a decision, and after it has
// failed.

import { abortStack, promoteStack, rollBackStack } from "../actions/stack";
import { canWrite, toChange, type V1 } from "../api/client";
import { counted, sentence } from "../format";
import { useLoad } from "../state/load";
import { state } from "../state/objects";
import { canariesOf, canaryHealth, isDeploying, releaseState } from "../state/releases";
import { readStack } from "../state/stacks";
import { Do } from "../ui/action";
import { Card, Note, Warnings } from "../ui/layout";
import { Table } from "../ui/table";
import { Badge, Meter, Prose, When } from "../ui/text";
import { CanaryAdvice, CanaryTable } from "./canary";
import { Link } from "./links";

type Member = V1["ServiceStatus"];

interface Props {
  stack: string;
  status: V1["StackStatus"];
}

const STAGES = {
  waiting: state("idle", "waiting"),
  released: state("busy", "updating"),
  converged: state("ok", "done"),
  skipped: state("warn", "not deployed"),
  failed: state("bad", "failed"),
};

const RUNS = {
  unchanged: "Unchanged",
  previous: "The previous version",
  new: "The new version",
  both: "Both versions",
  job: "The new job",
  other: "Another version",
  nothing: "Nothing",
};

const wasReleased = (it: Member) => it.Stage !== "waiting" && it.Stage !== "skipped";

const warningAbout = ({ Name, Progress }: Member) =>
  Progress?.Doubt && `\`${Name}\`: ${Progress.Doubt}`;

const memberLink = (it: Member) => (it.ID ? <Link to="services" name={it.Name} /> : it.Name);

/** Shows nothing once the deployment has completed. */
export function StackDeployment({ stack, status }: Props) {
  const current = status.Versions.at(-1);
  if (!current || current.State === "completed") return null;
  const { Canary } = status;
  if (Canary && !current.RolledBack) return <CanaryCard {...{ stack, status }} canary={Canary} />;
  const isRunning = isDeploying(current);
  const good = status.Versions.findLast((it) => it.State === "completed");
  const done = status.Services.filter((it) => it.Stage === "converged").length;
  const action = isRunning ? abortStack(stack) : good && rollBackStack(stack, good.Version);
  const cause = status.RollbackCause;
  return (
    <Card title="Deployment" aside={!current.RolledBack && action && <Do action={action} />}>
      <div class="body flow">
        <p class="row">
          <Badge {...releaseState(current)} />
          <b>Version {current.Version}</b>
          <span class="muted">
            started <When time={current.CreatedAt} />
          </span>
        </p>
        {isRunning && !current.RolledBack && (
          <span class="gauge">
            <Meter share={done / status.Services.length} tone="busy" />
            {done} of {counted(status.Services.length, "service")} done
          </span>
        )}
        {current.RolledBack && (
          <p>
            <Prose text={cause ? `\`${cause}\` failed.` : "Somebody aborted this deployment."} />{" "}
            Services that were not updated yet keep their tasks.
          </p>
        )}
        {!current.RolledBack && <Warnings texts={status.Services.map(warningAbout)} />}
        {status.Error && (
          <Note tone="bad">
            <Prose text={sentence(status.Error)} />
          </Note>
        )}
      </div>
      <Members
        members={current.RolledBack ? status.Services.filter(wasReleased) : status.Services}
      />
    </Card>
  );
}

/** Leaves out the services that are done and about which there is nothing to say. */
function Members({ members }: { members: Member[] }) {
  const rows = members.filter(
    (it) => it.Stage !== "converged" || (it.Standing && it.Standing.Runs !== "unchanged"),
  );
  const running = ({ Standing }: Member) =>
    Standing && <Prose text={[RUNS[Standing.Runs], Standing.Note].filter(Boolean).join(": ")} />;
  return (
    <Table
      rows={rows}
      keyOf={(it) => it.Name}
      columns={[
        { title: "Service", cell: memberLink },
        !rows.every((it) => it.Standing) && {
          title: "Stage",
          cell: (it) => <Badge {...STAGES[it.Stage]} />,
        },
        rows.some((it) => it.Standing) && { title: "Running", cell: running },
        {
          title: "Status",
          cell: (it) => it.Stage !== "converged" && <Prose text={sentence(it.Status)} />,
        },
      ]}
    />
  );
}

/** The main button aborts a failing canary, and promotes only a healthy one. */
function CanaryButtons({ stack, status }: Props) {
  const health = canaryHealth(status);
  const promote = { ...promoteStack(stack), danger: health === "failing" };
  return (
    <>
      {status.Canary?.Ready && <Do action={promote} primary={health === "well"} />}
      <Do action={abortStack(stack)} primary={health === "failing"} />
    </>
  );
}

/** For the card of an application. The list of stacks does not say how a canary does. */
export function CanarySummary({ stack }: { stack: string }) {
  const status = useLoad(stack, () => readStack(stack), { everyMs: 5000 }).data;
  return (
    status?.Canary && (
      <>
        <CanaryAdvice health={canaryHealth(status)} />
        {canWrite(toChange(stack)) && (
          <div class="row">
            <CanaryButtons stack={stack} status={status} />
          </div>
        )}
      </>
    )
  );
}

function CanaryCard({ stack, status, canary }: Props & { canary: V1["StackCanary"] }) {
  const tried = canariesOf(status);
  const rows = tried.flatMap(({ Name, Progress }) =>
    Progress!.Versions.map((it) => ({ service: Name, ...it })),
  );
  return (
    <Card title="Canary" aside={<CanaryButtons stack={stack} status={status} />}>
      <div class="body flow">
        <CanaryAdvice health={canaryHealth(status)} />
        <p>
          Version {status.Versions.at(-1)?.Version} of the stack receives {canary.Percent}% of the
          requests.
        </p>
      </div>
      <CanaryTable rows={rows} />
      {!canary.Ready && <Members members={status.Services.filter((it) => !tried.includes(it))} />}
    </Card>
  );
}
