// What something has used, for up to a day.

import { ApiError, type Call, v1, type V1 } from "../api/client";
import type { Resources } from "../api/docker";
import { bytes } from "../format";
import { SAMPLE_MS, useLoad } from "../state/load";
import { Chart, type Line, LINES_MAX, type Mark } from "../ui/chart";
import { Card, Empty, Incomplete, Loaded } from "../ui/layout";
import { firstStep, SpanChoice, useSpan } from "./span";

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

interface Props {
  /** Chooses a node, a stack, a service, a task or a container. Empty, it is all machines. */
  of: Query;
  /** Releases, for example. */
  marks?: Mark[];
  /** The names of a stack's services, so that each has the same colour in all charts. */
  palette?: string[];
  /** What each task may use. */
  limits?: Resources;
}

export function Usage(props: Props) {
  const usage = useUsage({ ...props.of, seconds: useSpan(), points: 360 });
  return (
    <Card title="Usage" aside={<SpanChoice />}>
      <Loaded from={usage}>
        {(history) => (
          <>
            <Incomplete nodes={history.SilentNodes.map((it) => it.Name || "the other nodes")} />
            {latest(history.Total, "MemoryBytes") === undefined ? (
              <Empty icon="events" title="No data in this time range" />
            ) : (
              <Charts {...props} history={history} />
            )}
          </>
        )}
      </Loaded>
    </Card>
  );
}

/** A node's parts are its containers, which do not add up to the machine, so it shows its total. */
function Charts({ history, of, marks, palette, limits }: Props & { history: V1["UsageHistory"] }) {
  const { Times, Total, Parts } = history;
  const first = firstStep(Total.MemoryBytes.map((it) => it != null));
  const line = (name: string, measure: Measure, series = Total): Line => ({
    name,
    values: series[measure].slice(first),
  });
  const busiest = (measure: Measure): Line => ({
    name: "Busiest task",
    values: Times.map((_, step) => {
      const values = Parts.map((it) => it[measure][step]).filter((it) => it != null);
      return values.length ? Math.max(...values) : null;
    }).slice(first),
  });
  const parts = (measure: Measure, limit?: number) => {
    if (of?.node || Parts.length <= 1) return [line("Used", measure)];
    if (Parts.length <= LINES_MAX) return Parts.map((it) => line(it.Name, measure, it));
    // A limit holds for each task, so the sum of all can't be compared with it.
    return [limit ? busiest(measure) : line("Used", measure)];
  };
  const common = { times: Times.slice(first), marks, palette };
  const rate = { ...common, binary: true, format: (value: number) => `${bytes(value)}/s` };
  const cores = (milli: number) => `${Number((milli / 10).toPrecision(3))}%`;
  const { NanoCPUs = 0, MemoryBytes } = limits ?? {};
  return (
    <div class="charts">
      <Chart
        {...common}
        title="CPU (% of one core)"
        lines={parts("MilliCPUs", NanoCPUs)}
        limit={NanoCPUs / 1e6}
        format={cores}
      />
      <Chart
        {...common}
        title="Memory"
        lines={parts("MemoryBytes", MemoryBytes)}
        limit={MemoryBytes}
        format={bytes}
        binary
      />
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
