// The requests of a service, a stack or all routes over time, with their errors and latency.

import type { V1 } from "../api/client";
import { latency, naturally, number, percent } from "../format";
import { href } from "../state/address";
import { SAMPLE_MS } from "../state/load";
import { errorShare, sumTraffic, type Traffic, useTraffic } from "../state/routes";
import { Chart, LINES_MAX, type Mark } from "../ui/chart";
import { Card, Empty, Incomplete, Loaded, Note } from "../ui/layout";
import { ErrorShare } from "./route-link";
import { firstStep, SpanChoice, useSpan } from "./span";

const POINTS_MAX = 180;

type Series = V1["TrafficSeries"];

interface Props {
  /**
   * The names of services. One gets a line for each version, and several get a line each. Without
   * it, all count.
   */
  services?: string[];
  /** Releases, for example. */
  marks?: Mark[];
  /** The address of the list of their failed requests. */
  failures?: string;
}

export function TrafficCard({ services, marks, failures = href("requests") }: Props) {
  const seconds = useSpan();
  const service = services?.length === 1 ? services[0] : undefined;
  // A step that is shorter than the time between two samples would often be empty.
  const points = Math.min(POINTS_MAX, (1000 * seconds) / SAMPLE_MS);
  const keep = (it: Series) => !services || services.includes(it.Service);
  const nameOf = (it: Series) => (service ? versionName(it.Version) : it.Service);
  return (
    <Card
      title="Requests"
      aside={
        <>
          <a class="inline" href={failures}>
            Failed requests
          </a>
          <SpanChoice />
        </>
      }
    >
      <Loaded from={useTraffic({ seconds, points, service })}>
        {(answer) => (
          <>
            <Incomplete nodes={answer.SilentNodes.map((it) => it.Name || "the other nodes")} />
            {answer.Truncated && (
              <Note tone="warn">The routes with the fewest requests are not counted here.</Note>
            )}
            <Charts
              {...{ nameOf, marks }}
              palette={services}
              answer={{ ...answer, Series: answer.Series.filter(keep) }}
            />
          </>
        )}
      </Loaded>
    </Card>
  );
}

function versionName(version: Series["Version"]) {
  if (version == null) return "Served by the proxy";
  return version ? `Tasks of v${version}` : "Earlier tasks";
}

interface ChartsProps {
  answer: V1["RouteTraffic"];
  /** Series with the same name make one line. */
  nameOf(series: Series): string;
  marks?: Mark[];
  palette?: string[];
}

function Charts({ answer, nameOf, marks, palette }: ChartsProps) {
  const { Times, StepSeconds, Series } = answer;
  const all = sumTraffic(answer);
  if (!all.requests) return <Empty icon="routes" title="No requests in this time range" />;

  const names = [...new Set(Series.map(nameOf))].sort(naturally);
  const parts =
    names.length > LINES_MAX
      ? [{ name: "All", ...all }]
      : names.map((name) => ({ name, ...sumTraffic(answer, (it) => nameOf(it) === name) }));
  const first = firstStep(all.steps.requests.map(Boolean));
  const lines = (values: (steps: Traffic["steps"]) => (number | null)[]) =>
    parts.map(({ name, steps }) => ({ name, values: values(steps).slice(first) }));
  // The last step has not ended, so its rate would look like a drop.
  const rates = lines(({ requests }) =>
    requests.map((count, step) => (step < Times.length - 1 ? (60 * count) / StepSeconds : null)),
  );
  const shares = lines(({ requests, errors }) =>
    requests.map((count, step) =>
      count ? 100 * errorShare({ requests: count, errors: errors[step] ?? 0 }) : null,
    ),
  );
  const common = { times: Times.slice(first), marks, palette };
  return (
    <div class="charts traffic">
      <Chart
        {...common}
        title="Requests per minute"
        summary={`${number(all.requests)} in total`}
        lines={rates}
        format={(rate) => number(Number(rate.toFixed(rate < 10 ? 1 : 0)))}
      />
      <Chart
        {...common}
        title="Errors (5xx or no response)"
        summary={<ErrorShare of={all} />}
        lines={shares}
        format={(value) => percent(value / 100)}
      />
      <Chart
        {...common}
        title="Latency (95th percentile)"
        summary={all.p95Ms !== undefined && latency(all.p95Ms)}
        lines={lines((it) => it.p95Ms)}
        format={latency}
      />
    </div>
  );
}
