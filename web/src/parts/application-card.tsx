// One application on the overview: its addresses, its requests, its last release and its backup.

import type { ComponentChildren as Children } from "preact";
import type { V1 } from "../api/client";
import type { Service } from "../api/docker";
import { counted, latency, number, printable, sentence } from "../format";
import { href } from "../state/address";
import { type Application, missedServices, trafficOf, weakestBackup } from "../state/applications";
import { graded, imageOf, SEVERITY_TONES, type State } from "../state/objects";
import { shortCommit } from "../state/releases";
import { Icon } from "../ui/icon";
import { lazy } from "../ui/lazy";
import { Sparkline } from "../ui/sparkline";
import { Badge, Prose, When } from "../ui/text";
import { volumeLink } from "./links";
import { addresses, ErrorShare } from "./route-link";

// It brings the actions of stacks with it.
const CanarySummary = lazy(() => import("./stack-deployment"), "CanarySummary");

interface Props {
  app: Application;
  state: State;
  /** The requests of all routes in the last hour. */
  traffic?: V1["RouteTraffic"];
}

export function ApplicationCard({ app, state, traffic }: Props) {
  const { kind, name, summary, problems } = app;
  const [problem] = problems;
  return (
    <section class={`card application ${state.tone}`} aria-label={`Application ${name}`}>
      <header>
        <h3>
          <Icon name={`${kind}s`} />
          <a href={href(`${kind}s`, name)}>{name}</a>
        </h3>
        <Badge {...state} />
      </header>
      <p class="addresses">{addresses(app, 3) || <span class="muted">No public address</span>}</p>
      {summary?.Canary && !summary.Current.RolledBack && <CanarySummary stack={name} />}
      {problem && (
        <p class={`trouble ${SEVERITY_TONES[problem.Severity]}`}>
          <Prose text={sentence(problem.cause.Reason)} />
          {problems.length > 1 && ` (and ${counted(problems.length - 1, "more problem")})`}
        </p>
      )}
      {!problem && state.tone === "idle" && <Cause app={app} />}
      <FailingRequests app={app} traffic={traffic} />
      {app.routes.length > 0 && <Requests app={app} traffic={traffic} />}
      <dl>
        <Fact name="Release">
          {summary ? <Release {...summary} /> : <LastChange services={app.services} />}
        </Fact>
        <Backup app={app} />
        {summary?.ExpiresAt && !summary.Removing && (
          <Fact name="Preview">
            Removed with its data <When time={summary.ExpiresAt} />
          </Fact>
        )}
      </dl>
    </section>
  );
}

const Fact = ({ name, children }: { name: string; children: Children }) => (
  <div>
    <dt>{name}</dt>
    <dd>{children}</dd>
  </div>
);

/** Only tells the numbers. Whether they are a problem is for the leader to say. */
function FailingRequests({ app, traffic }: Omit<Props, "state">) {
  const { errors, requests } = trafficOf(app, traffic).recent;
  return (
    errors > 0 && (
      <p class="trouble idle">
        {number(errors)} of {counted(requests, "request")} failed in the last two minutes.{" "}
        <a href={href(`${app.kind}s`, app.name, "requests")}>See why</a>
      </p>
    )
  );
}

/** Why an application that has no problem of its own is not green. */
function Cause({ app }: { app: Application }) {
  const [text] = [
    ...app.routes.flatMap((it) => it.Problems),
    ...missedServices(app).map((it) => `\`${it.Spec.Name}\` is stopped.`),
  ];
  return (
    text && (
      <p class="trouble idle">
        <Prose text={sentence(text)} />
      </p>
    )
  );
}

function Requests({ app, traffic }: Omit<Props, "state">) {
  const sum = trafficOf(app, traffic);
  if (!sum.requests) {
    return (
      <p class="requests muted">
        {!traffic && "Request counts are not available yet."}
        {traffic?.Truncated &&
          "Only the busiest applications show requests here. Open this one to see its requests."}
        {traffic?.Truncated === false && "No requests in the last hour."}
      </p>
    );
  }
  // In a truncated answer, the quieter routes of the application may be missing.
  const isComplete = !traffic?.Truncated && !traffic?.SilentNodes.length;
  return (
    <div class="requests">
      <p>
        <span>
          {!isComplete && "At least "}
          <b>{number(sum.requests)}</b> {sum.requests === 1 ? "request" : "requests"} in the last
          hour
        </span>
        <span>
          <b>
            <ErrorShare of={sum} />
          </b>{" "}
          errors
        </span>
        {sum.p95Ms !== undefined && (
          <span title="95 % of the requests took at most this long.">
            <b>{latency(sum.p95Ms)}</b> p95
          </span>
        )}
      </p>
      <Sparkline values={sum.steps.requests} marked={sum.steps.errors} />
    </div>
  );
}

function Release({ Name, Current }: V1["StackSummary"]) {
  const { Version, State, RolledBack, Restores, Author, CreatedAt, Release } = Current;
  const failure = RolledBack ? "Rolled back" : State === "failed" && "Failed";
  return (
    <>
      <p class="message" title={printable(Release.Message)}>
        {failure && <b class="result warn">{failure}: </b>}
        {printable(Release.Message) || `Version ${Version}`}
      </p>
      <p class="muted details">
        {Release.Commit && <code>{shortCommit(Release) + (Release.Dirty ? "-dirty" : "")}</code>}
        {Restores && <span>rollback to version {Restores}</span>}
        {Author && <span>deployed by {printable(Author)}</span>}
        <When time={CreatedAt} />
        {failure && <a href={href("stacks", Name, "releases")}>Why?</a>}
      </p>
    </>
  );
}

/** Without the versions of a stack, the service that was changed last stands for the release. */
function LastChange({ services }: { services: Service[] }) {
  const changedAt = (it: Service) => it.UpdateStatus?.StartedAt ?? it.CreatedAt;
  const [last] = services.toSorted((a, b) => Date.parse(changedAt(b)) - Date.parse(changedAt(a)));
  const image = last && printable(imageOf(last));
  return (
    <>
      <p class="message" title={image}>
        {image}
      </p>
      <p class="muted details">
        <When time={last && changedAt(last)} />
      </p>
    </>
  );
}

function Backup({ app }: { app: Application }) {
  const weakest = weakestBackup(app);
  if (!weakest) {
    return (
      <Fact name="Backup">
        <span class="muted">
          {app.volumes.length ? "Its data is stored elsewhere" : "No volumes"}
        </span>
      </Fact>
    );
  }
  const { volume, verification, among } = weakest;
  const { tone, label } = graded(
    volume.ID,
    verification,
    verification === "verified" ? "ok" : "idle",
  );
  return (
    <Fact name="Backup">
      <p class={`result ${tone}`}>
        {verification === "verified" ? <Verified by={volume.LastRehearsal} /> : label}
      </p>
      <p class="muted details">
        <span>
          {volumeLink(volume)}
          {among > 1 && `, the worst of ${among} volumes`}
        </span>
        {volume.LastBackup && (
          <span>
            last backup <When time={volume.LastBackup.At} />
          </span>
        )}
      </p>
    </Fact>
  );
}

/** The age of the backup matters, and not that of its test: a restore loses what is newer. */
const Verified = ({ by }: { by: V1["PassedRehearsal"] | null }) =>
  by?.BackupAt ? (
    <>
      Verified, created <When time={by.BackupAt} />
    </>
  ) : (
    "An older backup is verified"
  );
