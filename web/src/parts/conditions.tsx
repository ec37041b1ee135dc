// What is wrong. Each cause is shown once, with what follows from it and one next step.

import { useState } from "preact/hooks";
import { ANY_DEPLOYER, canWrite, hasRole, may, toChange, v1, type V1 } from "../api/client";
import { counted, number, sentence } from "../format";
import { address, href } from "../state/address";
import { volumesOf } from "../state/applications";
import { cluster } from "../state/cluster";
import {
  affects,
  kindName,
  logSource,
  membersOf,
  narrowed,
  type Problem,
  silenceOf,
} from "../state/conditions";
import { useLoad } from "../state/load";
import { SEVERITY_TONES } from "../state/objects";
import { inCluster, isProblem, isStale, reported, status } from "../state/status";
import { completeCopies, hasLocalData, lacksData } from "../state/volumes";
import { Icon } from "../ui/icon";
import { lazy } from "../ui/lazy";
import { Command, Prose, When } from "../ui/text";

type Condition = V1["Condition"];

// It brings the actions of nearly all pages with it.
const SuggestedFix = lazy(() => import("./suggested-fix"), "SuggestedFix");

/** No problem is hidden, unless there are so many that drawing them would slow the page down. */
const FIRST_ROWS = 50;
const FIRST_EFFECTS = 6;
/** Notices must not push the page out of sight. Beside a problem, they are folded away. */
const FIRST_NOTICES = 2;

/** The page with the details of a condition of the whole cluster. */
function clusterPage(kind: string) {
  if (/backup|repository|rehearsal/.test(kind)) return "volumes";
  if (/route|dns|floating/.test(kind)) return "routes";
  if (kind === "alerts_undelivered" && hasRole("admin")) return "alerts";
  return kind === "audit_failing" && hasRole("admin") ? "audit" : "nodes";
}

/** Where to look at a condition, as the text and the address of a link. */
function details(condition: Condition): [text: string, address: string, isRecovery?: boolean] {
  const { Kind, Subject } = condition;
  const { ID, Name } = Subject;
  // A service that waits for its data is helped on the page of that volume.
  const service = cluster.value.service.get(ID);
  const lost = service && volumesOf(service).filter(hasLocalData).find(lacksData);
  if (lost) {
    const isRecoverable = !!lost.LastBackup || completeCopies(lost).length > 0;
    return [isRecoverable ? "Recover the data" : "Open the volume", href("volumes", lost.ID), true];
  }
  const task = cluster.value.task.get(logSource(condition) ?? "");
  if (task) return ["Read the log", href("tasks", task.ID, "logs")];
  if (service && condition.Command.startsWith("shoal requests")) {
    return ["See the failed requests", href("services", Name, "requests")];
  }
  switch (Subject.Kind) {
    case "cluster":
      return [`Open ${sentence(clusterPage(Kind))}`, href(clusterPage(Kind))];
    case "node":
      return ["Open the node", href("nodes", ID)];
    case "engine":
      return ["Show disk usage", href("nodes", "self")];
    case "service":
      return ["crash_loop", "job_failed", "route_failing", "update_rolled_back"].includes(Kind) &&
        condition.Severity !== "notice"
        ? ["Read the log", href("services", Name, "logs")]
        : ["Open the service", href("services", Name)];
    case "container":
      return ["Open the container", href("containers", ID)];
    case "volume":
      return ["Open the volume", href("volumes", ID)];
    case "certificate":
      return ["Open Routes", href("routes")];
  }
}

/** The commands of conditions that only look, and that a viewer may run. */
const FOR_VIEWERS =
  /^shoal (svc (explain|logs|ps)|(node|route|volume) ls|(cert|volume) inspect|stack wait|requests|usage)\b/;

const isUsable = ({ Command, Subject }: Condition) =>
  !!Command && (FOR_VIEWERS.test(Command) || may(toChange(Subject.Stack)));

interface ConditionsProps {
  about?: (subject: V1["Subject"]) => boolean;
  /** Conditions of other subjects count too if they affect one of these, as a stale DNS record does. */
  services?: { ID: string }[];
}

/** Shows all problems, or those with a subject that `about` chooses. */
export function Conditions({ about, services = [] }: ConditionsProps) {
  const [wanted, setWanted] = useState(0);
  status.use();
  const all = about
    ? narrowed(reported, (it) => about(it.Subject) || affects(it, services))
    : reported;
  const problems = all.filter(isProblem).length;
  const asks = problems > 0 && canWrite("admin") && inCluster() && !isStale();
  const load = async (signal: AbortSignal) => (asks ? v1("get", "/silences", { signal }) : []);
  const silences = useLoad(`${asks}`, load, { everyMs: 30_000 }).data;
  if (!all.length) return null;
  const limit = Math.max(wanted, Math.min(problems, FIRST_ROWS) || FIRST_NOTICES);
  // Writes that a failover has lost wait for an answer, so that notice is never folded away.
  const shown = all.filter((it, index) => index < limit || it.cause.Kind === "writes_set_aside");
  const hidden = all.length - shown.length;
  return (
    <section class="card conditions" aria-label="Conditions">
      <ul>
        {shown.map((it) => (
          <Row key={it.cause.Key} problem={it} silences={silences} />
        ))}
      </ul>
      {hidden > 0 && (
        <button class="more" onClick={() => setWanted(limit + FIRST_ROWS)}>
          {problems > limit
            ? `Show more (${number(hidden)} left)`
            : `Show ${counted(hidden, problems < limit ? "more notice" : "notice")}`}
        </button>
      )}
    </section>
  );
}

const told = ({ Reason, Quote }: Condition) => sentence(Quote ? `${Reason}: ${Quote}` : Reason);

function Effects({ effects }: { effects: Condition[] }) {
  const [limit, setLimit] = useState(FIRST_EFFECTS);
  return (
    <div class="effects">
      <b>As a result</b>
      {effects.slice(0, limit).map((it) => (
        <p key={it.Key} class={SEVERITY_TONES[it.Severity]}>
          <Prose text={told(it)} />
        </p>
      ))}
      {effects.length > limit && (
        <button class="quiet" onClick={() => setLimit(5 * limit)}>
          {counted(effects.length - limit, "more effect")}
        </button>
      )}
    </div>
  );
}

function Row({ problem, silences }: { problem: Problem; silences?: V1["Silence"][] }) {
  const { Severity, cause, effects, next } = problem;
  const { Kind, Since, Meaning } = cause;
  const silence = silenceOf(cause, silences);
  const alerting = membersOf(problem).find((it) => isProblem(it) && !silenceOf(it, silences));
  cluster.use();
  const [text, to, isRecovery] = details(next);
  const isHere = href(...address.use()) === to;
  return (
    <li class={SEVERITY_TONES[Severity]}>
      <Icon name={SEVERITY_TONES[Severity]} />
      <div>
        <div class="row">
          <strong>{kindName(Kind)}</strong>
          <span class="muted">
            {Severity} · started <When time={Since} />
          </span>
          {silence && (
            <a class="inline" href={href("alerts")}>
              Silence ends <When time={silence.Until} />
            </a>
          )}
        </div>
        <Prose text={told(cause)} />
        {Meaning && isProblem(cause) === isProblem(problem) && (
          <p class="muted">
            <Prose text={Meaning} />
          </p>
        )}
        {effects.length > 0 && <Effects effects={effects} />}
      </div>
      <div class="suggested-fix">
        <div class="row">
          {!isHere && (
            <a
              class={
                isRecovery && canWrite(toChange(next.Subject.Stack)) ? "button primary" : "details"
              }
              href={to}
            >
              {text}
            </a>
          )}
          {canWrite(ANY_DEPLOYER) && !isStale() && <SuggestedFix next={next} alerting={alerting} />}
        </div>
        {isUsable(next) && <Command line={next.Command} />}
      </div>
    </li>
  );
}
