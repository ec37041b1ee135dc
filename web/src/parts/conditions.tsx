// What is wrong, each with the command that helps.

import { useState } from "preact/hooks";
import { silence } from "../actions/alert";
import { may, toChange, type V1 } from "../api/client";
import { number, sentence } from "../format";
import { SEVERITY_TONES } from "../state/objects";
import { href } from "../state/route";
import { Do } from "../ui/action";
import { inCluster, isStale, status } from "../state/status";
import { Icon } from "../ui/icon";
import { Command, Prose, When } from "../ui/text";

const FIRST_ROWS = 4;

function address({ Kind, ID, Name }: V1["Subject"]): string {
  return {
    cluster: href("nodes"),
    node: href("nodes", ID),
    engine: href("nodes", "self"),
    service: href("services", Name),
    container: href("containers", ID),
    volume: href("volumes"),
    certificate: href("routes"),
  }[Kind];
}

/** The commands of conditions that only look, and that a viewer may run. */
const FOR_VIEWERS =
  /^shoal (svc (explain|logs|ps)|(node|route|volume) ls|(cert|volume) inspect|stack wait|usage)\b/;

const isUsable = ({ Command, Subject }: V1["Condition"]) =>
  !!Command && (FOR_VIEWERS.test(Command) || may(toChange(Subject.Stack)));

/** Shows all conditions, or those whose subject `about` chooses. */
export function Conditions({ about }: { about?: (subject: V1["Subject"]) => boolean }) {
  const [limit, setLimit] = useState(FIRST_ROWS);
  const all = status.use()?.Conditions.filter((it) => !about || about(it.Subject)) ?? [];
  if (!all.length) return null;
  return (
    <section class="card conditions" aria-label="Conditions">
      <ul>
        {all.slice(0, limit).map((it) => (
          <li key={it.Key} class={SEVERITY_TONES[it.Severity]}>
            <Icon name={SEVERITY_TONES[it.Severity]} />
            <div>
              <div class="row">
                <a href={address(it.Subject)}>{sentence(it.Kind.replaceAll("_", " "))}</a>
                <span class="muted">
                  {it.Severity} · began <When time={it.Since} />
                </span>
              </div>
              <Prose text={sentence(it.Quote ? `${it.Reason}: ${it.Quote}` : it.Reason)} />
            </div>
            <div class="remedy">
              {isUsable(it) && <Command line={it.Command} />}
              {inCluster() && !isStale() && it.Severity !== "notice" && <Do action={silence(it)} />}
            </div>
          </li>
        ))}
      </ul>
      {all.length > limit && (
        <button class="more" onClick={() => setLimit(5 * limit)}>
          Show more of the other {number(all.length - limit)}
        </button>
      )}
    </section>
  );
}
