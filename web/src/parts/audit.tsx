// The newest records of the audit log. The managers search, so a filter reaches all that they keep.

import { useState } from "preact/hooks";
import type { V1 } from "../api/client";
import { number, printable, sentence } from "../format";
import { useJournal } from "../state/journal";
import { useSettled } from "../state/load";
import { state, type Tone } from "../state/objects";
import { Card, Choice, Incomplete, Loaded, Search } from "../ui/layout";
import { Table } from "../ui/table";
import { Badge, When } from "../ui/text";

const RECORDS_MAX = 500;

type AuditRecord = V1["AuditRecord"];

const SHOWN = {
  All: {},
  Changes: { kind: "write" },
  Logins: { kind: "login" },
  Terminals: { kind: "terminal" },
  Refused: { outcome: "refused" },
} as const;

const TONES = {
  ok: "ok",
  begun: "busy",
  unknown: "warn",
  failed: "warn",
  refused: "bad",
} satisfies Record<V1["AuditOutcome"], Tone>;

/** The codes of errors that don't speak for themselves. */
const REASONS: Record<string, string> = {
  failed_precondition: "Not possible in the state at that time",
  invalid_argument: "The request was not valid",
  out_of_date: "Conflicted with a concurrent change",
};

/** The records of everybody, or of `user`. */
export function AuditRecords({ user }: { user?: string }) {
  const [shown, setShown] = useState<keyof typeof SHOWN>("All");
  const [search, setSearch] = useState({ user: "", object: "" });
  const settled = useSettled(search);
  const query = { ...SHOWN[shown], ...settled, ...(user && { user }), tail: RECORDS_MAX };
  const records = useJournal("/audit", query);
  const options = Object.keys(SHOWN) as (keyof typeof SHOWN)[];
  const field = (key: keyof typeof search, label: string) => (
    <Search
      label={label}
      value={search[key]}
      onInput={(text) => setSearch({ ...search, [key]: text })}
    />
  );
  return (
    <Card
      title={user ? "Activity" : "Records"}
      aside={<Choice label="Kind of records" options={options} value={shown} onChange={setShown} />}
    >
      <div class="toolbar">
        {!user && field("user", "User")}
        {field("object", "Object")}
      </div>
      <Incomplete nodes={records.unreachable ?? []} />
      <Loaded from={records}>
        {(rows) => (
          <Table
            rows={rows}
            keyOf={(it) => it.ID}
            empty={{ icon: "audit", title: "No records" }}
            columns={[
              { title: "Action", cell: what },
              { title: "When", cell: (it) => <When time={it.Time} /> },
              { title: "Who", cell: who },
              { title: "Outcome", cell: outcome },
              { title: "From", class: "wide", cell: (it) => it.Address ?? `${it.Manager} (local)` },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

const who = ({ User, Subject }: AuditRecord) =>
  printable(Subject ? `${User} (${Subject})` : (User ?? "Unauthenticated client"));

const what = (record: AuditRecord) => (
  <>
    {sentence(record.Action)} {record.Object && <b>{printable(record.Object)}</b>}
    {record.Count && ` (${number(record.Count)} times)`}
  </>
);

const outcome = ({ Outcome, Reason }: AuditRecord) => (
  <>
    <Badge {...state(TONES[Outcome], Outcome === "ok" ? "accepted" : Outcome)} />
    {Reason && (
      <p class="muted">{REASONS[Reason] ?? sentence(printable(Reason).replaceAll("_", " "))}</p>
    )}
  </>
);
