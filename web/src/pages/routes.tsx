// Routes, and the certificates of their hosts.

import { renew } from "../actions/object";
import { addRoute, changeRoute, removeRoute } from "../actions/route";
import { v1 } from "../api/client";
import type { Service } from "../api/docker";
import { latency, number, sentence } from "../format";
import { Conditions } from "../parts/conditions";
import { Link } from "../parts/links";
import { ErrorShare, RouteLink } from "../parts/route-link";
import { TrafficCard } from "../parts/traffic";
import { cluster } from "../state/cluster";
import { useLoad } from "../state/load";
import { state, type Tone, urgency } from "../state/objects";
import { errorShare, type Route, routeState, sumTraffic } from "../state/routes";
import { useRoutes, useTraffic } from "../state/routes";
import { Do } from "../ui/action";
import { Card, Loaded, Page } from "../ui/layout";
import { Table } from "../ui/table";
import { Badge, Prose, When } from "../ui/text";

const POLL = { everyMs: 5000 };

const TONES: Record<string, Tone> = {
  valid: "ok",
  renewing: "busy",
  pending: "busy",
  failing: "warn",
  expired: "bad",
};
const certificateBadge = (word: string) => <Badge {...state(TONES[word] ?? "idle", word)} />;

function AddRoute({ services }: { services: Service[] }) {
  const action = addRoute(services);
  return action && <Do action={action} text="Add a route" />;
}

/** The routes of these services. Without any, there is no card, unless it is `always` wanted. */
export function RouteCard({ services, always }: { services: Service[]; always?: boolean }) {
  const all = useRoutes();
  const routes = all.data?.filter((it) => services.some(({ ID }) => ID === it.ServiceID));
  return (
    (always || !!routes?.length) && (
      <Card title="Routes" aside={<AddRoute services={services} />}>
        <Loaded from={{ ...all, data: routes }}>{(it) => <RouteTable routes={it} />}</Loaded>
      </Card>
    )
  );
}

const Address = ({ route }: { route: Route }) => (
  <>
    <RouteLink route={route} />
    {route.Problems.map((text) => (
      <p class="muted">
        <Prose text={sentence(text)} />
      </p>
    ))}
  </>
);

const Target = ({ route: { ServiceName, Spec } }: { route: Route }) => (
  <>
    <Link to="services" name={ServiceName} />
    <span class="muted">
      {Spec.Redirect ? ` redirects to ${Spec.Redirect}` : !!Spec.Port && `:${Spec.Port}`}
    </span>
  </>
);

function Buttons({ route }: { route: Route }) {
  const service = cluster.use().service.get(route.ServiceID);
  if (route.FromLabels) return <span class="muted">From Traefik's labels</span>;
  return (
    service && (
      <>
        <Do action={changeRoute(service, route.Name)} />
        <Do action={removeRoute(service, route.Name)} />
      </>
    )
  );
}

function RouteTable({ routes, filter }: { routes: Route[]; filter?: string }) {
  const traffic = useTraffic().data;
  const rows = routes.map((route) => ({
    route,
    state: routeState(route, traffic),
    hour: sumTraffic(traffic, (it) => it.Route === route.Name),
  }));
  return (
    <Table
      rows={rows}
      keyOf={(it) => it.route.Name}
      filter={filter}
      empty={{
        icon: "routes",
        title: "No routes yet",
        text: "A route sends the requests for a host name to a service, and gets its certificate.",
      }}
      columns={[
        {
          title: "Route",
          value: (it) => it.route.Name,
          cell: (it) => <Address route={it.route} />,
        },
        {
          title: "State",
          value: (it) => urgency(it.state) + it.state.label,
          cell: (it) => <Badge {...it.state} />,
        },
        {
          title: "Service",
          value: (it) => it.route.ServiceName,
          cell: (it) => <Target route={it.route} />,
        },
        {
          title: "Requests, 1 h",
          class: "number",
          value: (it) => it.hour.requests,
          cell: (it) => traffic && number(it.hour.requests),
        },
        {
          title: "Errors",
          class: "number",
          value: (it) => errorShare(it.hour),
          cell: (it) => it.hour.requests > 0 && <ErrorShare of={it.hour} />,
        },
        {
          title: "Latency, p95",
          class: "number",
          value: (it) => it.hour.p95Ms ?? 0,
          cell: ({ hour }) => hour.p95Ms !== undefined && latency(hour.p95Ms),
        },
        { title: "", cell: (it) => <Buttons route={it.route} /> },
      ]}
    />
  );
}

export function Routes() {
  const certificates = useLoad("", () => v1("get", "/certificates"), POLL);
  const routes = useRoutes();
  return (
    <Page title="Routes" actions={<AddRoute services={[...cluster.use().service.values()]} />}>
      <Conditions about={(it) => it.Kind === "certificate"} />
      <Card>
        <Loaded from={routes}>{(it) => <RouteTable routes={it} filter="Filter routes" />}</Loaded>
      </Card>
      {!!routes.data?.length && <TrafficCard />}
      {!!certificates.data?.length && (
        <Card title="Certificates">
          <Table
            rows={certificates.data}
            keyOf={(it) => it.Host}
            columns={[
              { title: "Host", value: (it) => it.Host },
              { title: "State", value: (it) => it.State, cell: (it) => certificateBadge(it.State) },
              { title: "Source", class: "wide", value: (it) => it.Source },
              {
                title: "Issued",
                class: "wide",
                cell: (it) => <When time={it.Issued?.NotBefore} />,
              },
              {
                title: "Expires",
                class: "wide",
                cell: (it) => <When time={it.Issued?.NotAfter} />,
              },
              certificates.data.some((it) => it.Problem) && {
                title: "Problem",
                cell: (it) => it.Problem && <Prose text={it.Problem} />,
              },
              { title: "", cell: (it) => <Do action={renew(it.Host)} /> },
            ]}
          />
        </Card>
      )}
    </Page>
  );
}
