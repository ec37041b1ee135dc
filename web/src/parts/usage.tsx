// What something has used, for up to a day.

import { useMemo, useState } from "preact/hooks";
import { ApiError, type Call, v1, type V1 } from "../api/client";
import { bytes } from "../format";
import { useLoad } from "../state/load";
import { Chart, type Line, LINES_MAX } from "../ui/chart";
import { Card, Choice, Empty, Loaded, Partial } from "../ui/layout";

const SPANS = { "15 min": 900, "1 h": 3600, "6 h": 21_600, "24 h": 86_400 };
/** Nodes take a sample this often. */
const SAMPLE_MS = 10_000;

type Query = Call<"get", "/usage/history">["query"];
type Measure = Exclude<keyof V1["UsageSeries"], "Name">;

export function useUsage(query: Query, isAllowed = true) {
  const load = (signal: AbortSignal) =>
    isAllowed
      ? v1("get", "/usage/history", { query, signal })
      : Promise.reject(
          new ApiError(403, "permission_denied", "This needs a grant for all stacks."),
        );
  // The answer changes once in a step, and a long span makes every node read many samples.
  const stepMs = (1000 * (query?.seconds ?? 0)) / (query?.points ?? 120);
  return useLoad(JSON.stringify(query), load, { everyMs: Math.max(SAMPLE_MS, stepMs) });
}

export const latest = (series: V1["UsageSeries"] | undefined, measure: Measure) =>
  series?.[measure].findLast((it) => it != null) ?? undefined;

/** `of` chooses a node, a stack, a service, a task or a container. Empty, it is all machines. */
export function Usage({ of }: { of: Query }) {
  const [span, setSpan] = useState<keyof typeof SPANS>("1 h");
  const usage = useUsage({ ...of, seconds: SPANS[span], points: 360 });
  const byPart = !of?.node;
  // The page renders with each change in the cluster, and the canvases need not.
  const charts = useMemo(
    () => usage.data && <Charts history={usage.data} byPart={byPart} />,
    [usage.data, byPart],
  );
  const spans = Object.keys(SPANS) as (keyof typeof SPANS)[];
  const aside = <Choice label="Time span" options={spans} value={span} onChange={setSpan} />;
  return (
    <Card title="Usage" aside={aside}>
      <Loaded from={usage}>
        {(history) => (
          <>
            <Partial nodes={history.SilentNodes.map((it) => it.Name || "the other nodes")} />
            {latest(history.Total, "MemoryBytes") === undefined ? (
              <Empty icon="events" title="Nothing was recorded in this time" />
            ) : (
              charts
            )}
          </>
        )}
      </Loaded>
    </Card>
  );
}

/** A node's parts are its containers, which do not add up to the machine, so it shows its total. */
function Charts({ history, byPart }: { history: V1["UsageHistory"]; byPart: boolean }) {
  const { Times, Total, Parts } = history;
  // What has begun lately fills the chart, instead of being a dot at its edge.
  const first = Math.min(
    Total.MemoryBytes.findIndex((it) => it != null),
    Math.max(0, Times.length - 20),
  );
  const line = (name: string, measure: Measure, series = Total): Line => ({
    name,
    values: series[measure].slice(first),
  });
  const parts = (measure: Measure) =>
    byPart && Parts.length > 1 && Parts.length <= LINES_MAX
      ? Parts.map((it) => line(it.Name, measure, it))
      : [line("Used", measure)];
  const times = Times.slice(first);
  const rate = { times, binary: true, format: (value: number) => `${bytes(value)}/s` };
  const cores = (milli: number) => `${Number((milli / 10).toPrecision(3))} %`;
  return (
    <div class="charts">
      <Chart title="CPU, of one core" times={times} lines={parts("MilliCPUs")} format={cores} />
      <Chart title="Memory" times={times} lines={parts("MemoryBytes")} format={bytes} binary />
      <Chart
        title="Network"
        lines={[line("Received", "ReceivedBytesPerSecond"), line("Sent", "SentBytesPerSecond")]}
        {...rate}
      />
      <Chart
        title="Disk"
        lines={[line("Read", "ReadBytesPerSecond"), line("Written", "WrittenBytesPerSecond")]}
        {...rate}
      />
    </div>
  );
}
