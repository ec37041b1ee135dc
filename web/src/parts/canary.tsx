// How a canary does beside the stable version, for a service and for a stack.

import type { V1 } from "../api/client";
import { imageName, number } from "../format";
import type { Tone } from "../state/objects";
import { Note } from "../ui/layout";
import { Table } from "../ui/table";
import { Link } from "./links";
import { ErrorShare } from "./route-link";

/** What the page says about a canary, by the result of release analysis. */
const ADVICE = {
  well: [
    "ok",
    "The canary has served enough requests, and performs no worse than the stable version. You can promote it.",
  ],
  unproven: [
    "busy",
    "It is too early to tell whether the canary works. It has to be ready, and to serve more requests.",
  ],
  failing: ["bad", "The canary is failing. Abort it, so that all clients get the stable version."],
} satisfies Record<V1["CanaryHealth"], [Tone, string]>;

export function CanaryAdvice({ health }: { health: V1["CanaryHealth"] }) {
  const [tone, text] = ADVICE[health];
  return <Note tone={tone}>{text}</Note>;
}

/** `service` is given if the table is about several services. */
type Row = V1["VersionProgress"] & { service?: string };

export const CanaryTable = ({ rows }: { rows: Row[] }) => (
  <Table
    rows={rows}
    keyOf={(it) => `${it.service} ${it.Version}`}
    columns={[
      rows.some((it) => it.service) && {
        title: "Service",
        cell: (it) => it.service && <Link to="services" name={it.service} />,
      },
      { title: "Version", cell: (it) => (it.Canary ? "Canary" : "Stable") },
      { title: "Image", class: "wide", cell: (it) => imageName(it.Image) },
      { title: "Ready", class: "number", cell: (it) => `${it.ReadyTasks}/${it.DesiredTasks}` },
      { title: "Traffic", class: "number", cell: (it) => `${it.Percent}%` },
      { title: "Requests", class: "number", cell: (it) => number(it.Requests) },
      {
        title: "Errors",
        class: "number",
        cell: (it) =>
          it.Requests > 0 && <ErrorShare of={{ requests: it.Requests, errors: it.Errors }} />,
      },
    ]}
  />
);
