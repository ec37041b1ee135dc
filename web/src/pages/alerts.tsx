// Who is notified of problems, and which problems are silenced.

import {
  addReceiver,
  endSilence,
  removeReceiver,
  silenceAhead,
  testReceiver,
} from "../actions/alert";
import { v1, type V1 } from "../api/client";
import { counted, duration, printable } from "../format";
import { Conditions } from "../parts/conditions";
import { kindName } from "../state/conditions";
import { useLoad } from "../state/load";
import { gradedByKind, state } from "../state/objects";
import { Do } from "../ui/action";
import { Card, Loaded, Note, Page } from "../ui/layout";
import { Table } from "../ui/table";
import { Badge, Prose, When } from "../ui/text";

type Receiver = V1["Receiver"];

const REFRESH = { everyMs: 5000 };

export function Alerts() {
  const receivers = useLoad("receivers", (signal) => v1("get", "/receivers", { signal }), REFRESH);
  const silences = useLoad("silences", (signal) => v1("get", "/silences", { signal }), REFRESH);
  return (
    <Page title="Alerts" summary="Where notifications are sent when something goes wrong.">
      <Conditions />
      <Card title="Receivers" aside={<Do action={addReceiver} text="Add a receiver" primary />}>
        <Loaded from={receivers}>{(rows) => <Receivers rows={rows} />}</Loaded>
      </Card>
      <Card title="Silences" aside={<Do action={silenceAhead} text="Add a silence" />}>
        <Loaded from={silences}>{(rows) => <Silences rows={rows} />}</Loaded>
      </Card>
    </Page>
  );
}

function gets({ Severity, IntervalSeconds }: Receiver) {
  if (!Severity) return `A heartbeat every ${duration(1000 * (IntervalSeconds ?? 0))}`;
  return { notice: "Everything", warning: "Warnings and worse", critical: "Critical problems" }[
    Severity
  ];
}

/** Only a message that has arrived shows that a receiver works. */
function withoutFailure({ Type, Queued, DeliveredAt }: Receiver) {
  if (Queued) return state("busy", "sending");
  if (DeliveredAt) return state("ok", "working");
  return state("idle", Type === "heartbeat" ? "no failure" : "no alert yet");
}

function Delivery({ receiver }: { receiver: Receiver }) {
  const { FailingSince, Problem, Queued } = receiver;
  if (!FailingSince) return <Badge {...withoutFailure(receiver)} />;
  return (
    <>
      <Badge {...gradedByKind(["alerts_undelivered"], "failing")} />
      <p>
        <Prose text={Problem ?? ""} />
      </p>
      <p class="muted">
        Started <When time={FailingSince} />.{" "}
        {Queued > 0 && `Queued: ${counted(Queued, "message")}.`}
      </p>
    </>
  );
}

const Receivers = ({ rows }: { rows: Receiver[] }) => (
  <>
    <Table
      rows={rows}
      keyOf={(it) => it.Name}
      empty={{
        icon: "alerts",
        title: "Nobody is notified when something goes wrong",
        text: "Add a receiver, such as a Slack channel, or ntfy on your phone.",
      }}
      columns={[
        {
          title: "Name",
          value: (it) => it.Name,
          cell: (it) => (
            <>
              <b>{it.Name}</b>
              <p class="muted wide">
                {it.Type} at {printable(it.Server)}
              </p>
            </>
          ),
        },
        { title: "Receives", class: "wide", value: gets },
        { title: "Delivery", cell: (it) => <Delivery receiver={it} /> },
        { title: "Last alert", class: "wide", cell: (it) => <When time={it.DeliveredAt} /> },
        {
          title: "",
          cell: (it) => [
            <Do action={testReceiver(it.Name)} />,
            <Do action={removeReceiver(it.Name)} />,
          ],
        },
      ]}
    />
    {rows.length > 0 && !rows.some((it) => it.Type === "heartbeat") && (
      <Note tone="idle">
        A cluster without power or network can't send an alert. To detect that too, add a heartbeat
        for a service such as Healthchecks.io.
      </Note>
    )}
  </>
);

const Silences = ({ rows }: { rows: V1["Silence"][] }) => (
  <Table
    rows={rows}
    keyOf={(it) => it.ID}
    empty={{
      icon: "check",
      title: "Nothing is silenced",
      text: "A silence mutes alerts during planned work.",
    }}
    columns={[
      {
        title: "Subject",
        value: (it) => it.Subject ?? "",
        cell: (it) => (
          <>
            <b>{printable(it.Subject ?? "Everything")}</b> {it.Kind && `· ${kindName(it.Kind)}`}
            {it.Comment && <p class="muted">{printable(it.Comment)}</p>}
          </>
        ),
      },
      { title: "Ends", cell: (it) => <When time={it.Until} /> },
      { title: "Added by", class: "wide", value: (it) => it.Author ?? "" },
      { title: "", cell: (it) => <Do action={endSilence(it)} /> },
    ]}
  />
);
