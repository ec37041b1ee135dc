// A picture of a stack. Each row has a service, the addresses that lead to it, and its volumes.
// Lines beside the services lead down to those that they depend on.

import type { ComponentChildren as Children } from "preact";
import { useState } from "preact/hooks";
import type { V1 } from "../api/client";
import type { Service } from "../api/docker";
import { bytes, counted, number, sortedBy } from "../format";
import { volumeFinder } from "../state/applications";
import { cluster, groupBy } from "../state/cluster";
import {
  imageOf,
  isJob,
  nodeName,
  replicasOf,
  scheduleOf,
  serviceState,
  type State,
  urgency,
} from "../state/objects";
import { withCanary } from "../state/progress";
import { type Route, routeState, sumTraffic } from "../state/routes";
import { arrange, type Line, linesBetween } from "../state/stack-graph";
import { volumeState } from "../state/volumes";
import { Icon, type IconName } from "../ui/icon";
import { Card, ShowMore } from "../ui/layout";
import { Badge } from "../ui/text";
import { Link, serviceLink, volumeLink } from "./links";
import { RouteLink } from "./route-link";

const FIRST_SERVICES = 40;
/** If more services than this are connected to nothing, they stand side by side below the rows. */
const LOOSE_ROWS_MAX = 3;
/** The routes, volumes or dependencies that one row shows at first. */
const FIRST_NEIGHBOURS = 4;

/** In pixels. The heights count from the top of a row. */
const TRACK_WIDTH = 10;
const ARROW_WIDTH = 14;
const INCOMING_HEIGHT = 42;
const OUTGOING_HEIGHT = 56;

type Volume = V1["Volume"];
type Traffic = V1["RouteTraffic"];

interface Props {
  stack: string;
  services: Service[];
  routes: Route[];
  traffic?: Traffic;
  /** Those of the last deployment. A stack that Docker's client has deployed has none. */
  members: V1["ServiceStatus"][];
}

const nameOf = (service: Service) => service.Spec.Name;

export function StackPicture({ stack, services, members, traffic, ...props }: Props) {
  const [limit, setLimit] = useState(FIRST_SERVICES);
  const [pointed, setPointed] = useState<number>();
  const routes = groupBy(props.routes, (it) => it.ServiceID);
  const volumes = sortedBy(cluster.use().volume.values(), (it) => it.Name);
  const mountedBy = volumeFinder(volumes);
  const byName = new Map(services.map((it) => [nameOf(it), it]));
  const declared = new Map(members.map((it) => [it.Name, it.DependsOn ?? []]));
  const healths = new Map(members.map((it) => [it.Name, it.Progress?.CanaryHealth]));
  const stateOf = (it: Service) => withCanary(serviceState(it), healths.get(nameOf(it)));
  const isPublic = (it: Service) => routes.has(it.ID) || !!it.Endpoint.Ports?.length;
  const dependencies = new Map(
    sortedBy(services, (it) => `${isPublic(it) ? 0 : 1} ${nameOf(it)}`)
      .map(nameOf)
      .map((name) => [name, declared.get(name)?.filter((it) => byName.has(it)) ?? []]),
  );
  const needed = new Set([...dependencies.values()].flat());
  const isConnected = (it: Service) =>
    isPublic(it) ||
    needed.has(nameOf(it)) ||
    !!dependencies.get(nameOf(it))?.length ||
    mountedBy(it).length > 0;
  const shown = arrange(dependencies)
    .slice(0, limit)
    .map((name) => byName.get(name)!);
  const unconnected = shown.filter((it) => !isConnected(it));
  const loose = unconnected.length > LOOSE_ROWS_MAX ? unconnected : [];
  const rows = [...shown.filter(isConnected), ...(loose.length ? [] : unconnected)];
  const used = new Set(services.flatMap(mountedBy));
  const unused = volumes.filter((it) => it.Stack === stack && !used.has(it));
  const lines = linesBetween(rows.map(nameOf), dependencies);
  const tracks = Math.max(0, ...lines.map((it) => it.track + 1));
  const gutter = tracks && ARROW_WIDTH + tracks * TRACK_WIDTH;
  if (!services.length && !unused.length) return null;
  return (
    <Card title="Services" aside={tracks > 0 && <Legend />}>
      <div class="picture" style={{ "--gutter": `${gutter}px` }}>
        <ul onPointerLeave={() => setPointed(undefined)}>
          {rows.map((service, row) => (
            <li key={service.ID} class="strand" onPointerEnter={() => setPointed(row)}>
              <Lines {...{ lines, row, pointed, gutter }} />
              <ServiceBox
                service={service}
                state={stateOf(service)}
                needs={dependencies.get(nameOf(service))}
              />
              <Addresses {...{ service, traffic }} routes={routes.get(service.ID) ?? []} />
              <Volumes class="stored" volumes={[...new Set(mountedBy(service))]} />
            </li>
          ))}
        </ul>
        <div class="loose">
          {loose.map((service) => (
            <ServiceBox key={service.ID} service={service} state={stateOf(service)} />
          ))}
          <Volumes volumes={unused} />
        </div>
      </div>
      <ShowMore total={services.length} limit={limit} onMore={setLimit} />
    </Card>
  );
}

const Legend = () => (
  <span class="picture-legend muted">
    <svg aria-hidden="true">
      <path d="M0 5h20m-4-4 4 4-4 4" />
    </svg>
    depends on
  </span>
);

/** The pieces of all lines that touch or pass one row. Those of the `pointed` row stand out. */
function Lines(props: { lines: Line[]; row: number; pointed?: number; gutter: number }) {
  const { lines, row, pointed = -1, gutter } = props;
  const piece = ({ from, to, track }: Line) => {
    const x = gutter - ARROW_WIDTH - track * TRACK_WIDTH;
    const top = row === from[0] ? OUTGOING_HEIGHT : 0;
    return (
      <g class={to === pointed || from.includes(pointed) ? "pointed" : undefined}>
        <line x1={x} x2={x} y1={top} y2={row === to ? INCOMING_HEIGHT : "100%"} />
        {row === to && <path d={`M${x} ${INCOMING_HEIGHT}H${gutter - 1}m-4-4 4 4-4 4`} />}
        {from.includes(row) && <path d={`M${x} ${OUTGOING_HEIGHT}H${gutter}`} />}
        {from.includes(row) && <circle cx={x} cy={OUTGOING_HEIGHT} r={1.5} />}
      </g>
    );
  };
  return (
    <svg class="lines" aria-hidden="true">
      {lines.filter(({ from, to }) => from[0]! <= row && row <= to).map(piece)}
    </svg>
  );
}

interface BoxProps {
  icon: IconName;
  name: Children;
  state?: State;
  class?: string;
  children: Children;
}

const Box = ({ icon, name, state, class: kind = "", children }: BoxProps) => (
  <div class={`box ${kind} ${state?.tone ?? ""}`}>
    <div class="name">
      <Icon name={icon} />
      {name}
    </div>
    <div class="row muted">
      {state && <Badge {...state} />}
      {children}
    </div>
  </div>
);

/** The first few of a list, and a button for the others. */
function Few({ items }: { items: Children[] }) {
  const [limit, setLimit] = useState(FIRST_NEIGHBOURS);
  return (
    <>
      {items.slice(0, limit)}
      {items.length > limit && (
        <button class="quiet" onClick={() => setLimit(5 * limit)}>
          {number(items.length - limit)} more
        </button>
      )}
    </>
  );
}

function ServiceBox(props: { service: Service; state: State; needs?: string[] }) {
  const { service, state, needs = [] } = props;
  return (
    <Box
      class="service"
      icon={isJob(service) ? "jobs" : "services"}
      name={serviceLink(service)}
      state={state}
    >
      <span>{isJob(service) ? (scheduleOf(service) ?? "runs once") : replicasOf(service)}</span>
      <span class="image" title={imageOf(service)}>
        {imageOf(service)}
      </span>
      {needs.length > 0 && (
        <span class="row needs">
          Depends on{" "}
          <Few
            items={needs.map((name) => (
              <Link to="services" name={name} />
            ))}
          />
        </span>
      )}
    </Box>
  );
}

/** The routes of a service with the troubled ones first, and its published ports. */
function Addresses(props: { service: Service; traffic?: Traffic; routes: Route[] }) {
  const { service, traffic, routes } = props;
  const sorted = routes.toSorted((a, b) => urgency(routeState(a)) - urgency(routeState(b)));
  // The present rate leaves out requests that are still waiting, and some that were given up.
  const rateOf = ({ Name, RequestsPerSecond }: Route) => {
    const { requests } = sumTraffic(traffic, (it) => it.Route === Name).recent;
    return requests && !RequestsPerSecond
      ? `${counted(requests, "request")} in 2 min`
      : `${counted(RequestsPerSecond, "request")} per second`;
  };
  const sites = sorted.map((route) => (
    <Box
      key={route.Name}
      icon="routes"
      name={<RouteLink route={route} />}
      state={routeState(route)}
    >
      {route.Spec.Redirect ? "redirects" : rateOf(route)}
    </Box>
  ));
  const ports = (service.Endpoint.Ports ?? []).map(({ PublishedPort, TargetPort, Protocol }) => (
    <Box icon="networks" name={<b>{PublishedPort ? `Port ${PublishedPort}` : "A free port"}</b>}>
      forwards to {TargetPort}/{Protocol}
    </Box>
  ));
  return (
    <div class="addresses">
      <Few items={[...sites, ...ports]} />
    </div>
  );
}

function Volumes({ volumes, class: kind }: { volumes: Volume[]; class?: string }) {
  const sorted = volumes.toSorted((a, b) => urgency(volumeState(a)) - urgency(volumeState(b)));
  const boxes = sorted.map((volume) => (
    <Box key={volume.ID} icon="volumes" name={volumeLink(volume)} state={volumeState(volume)}>
      {!!volume.SizeBytes && `${bytes(volume.SizeBytes)} `}on {nodeName(volume.NodeID)}
    </Box>
  ));
  return (
    <div class={kind}>
      <Few items={boxes} />
    </div>
  );
}
