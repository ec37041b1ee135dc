// The audit log, and whether the managers keep it.

import { startAudit } from "../actions/identity";
import { v1, type V1 } from "../api/client";
import { counted } from "../format";
import { AuditRecords } from "../parts/audit";
import { useLoad } from "../state/load";
import { Do } from "../ui/action";
import { Note, Page, Unread, Warnings } from "../ui/layout";

export function Audit() {
  const load = (signal: AbortSignal) => v1("get", "/audit/status", { signal });
  const { data, error } = useLoad("audit", load, { everyMs: 15_000 });
  const isOff = data && !data.Recording;
  const copies = data?.Receivers.map((it) => it.Server).join(", ");
  return (
    <Page
      title="Audit log"
      summary={`Who has done or tried what.${copies ? ` Each record is also sent to ${copies}.` : ""}`}
      actions={isOff && <Do action={startAudit} text="Start recording" primary />}
    >
      <Unread error={error} />
      {isOff && (
        <Note tone="idle">
          The managers currently record only changes to who may log in.
          {!data.Chosen && " They record everything once the cluster has a user."}
        </Note>
      )}
      <Warnings texts={data?.Managers.flatMap(problems)} />
      <AuditRecords />
    </Page>
  );
}

const problems = ({ Name, Problem, Lost, Deliveries }: V1["AuditManager"]) => [
  Problem && `\`${Name}\` can't write its records: ${Problem}`,
  Lost > 0 && `\`${Name}\` has lost ${counted(Lost, "record")}.`,
  ...Deliveries.map(
    (it) => it.Problem && `\`${Name}\` can't send its records to \`${it.Receiver}\`: ${it.Problem}`,
  ),
];
