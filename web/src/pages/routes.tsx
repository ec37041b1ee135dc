// Routes, and the certificates of their hosts.

import { renew } from "../actions/object";
import { ANY_DEPLOYER, ifAllowed, v1, type V1 } from "../api/client";
import type { Service } from "../api/docker";
import { number } from "../format";
import { Conditions } from "../parts/conditions";
import { Link } from "../parts/links";
import { useLoad } from "../state/load";
import { state, type Tone } from "../state/objects";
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

const useRoutes = () => useLoad("", () => v1("get", "/routes"), POLL);

/** The routes of these services, if they have any. */
export function RouteCard({ services }: { services: Service[] }) {
  const routes = useRoutes().data?.filter((it) => services.some(({ ID }) => ID === it.ServiceID));
  return (
    !!routes?.length && (
      <Card title="Routes">
        <RouteTable routes={routes} />
      </Card>
    )
  );
}

const RouteTable = ({ routes, filter }: { routes: V1["RouteStatus"][]; filter?: string }) => (
  <Table
    rows={routes}
    keyOf={(it) => it.Name}
    filter={filter}
    empty={{
      icon: "routes",
      title: "No routes yet",
      text: "A route sends the requests for a host to a service, and gets its certificate.",
      command: ifAllowed(ANY_DEPLOYER, "shoal svc update --route-add example.com:80 web"),
    }}
    columns={[
      {
        title: "Route",
        value: (it) => it.Name,
        cell: (it) => (
          <>
            <b>{it.Name}</b>
            {it.Problems.map((text) => (
              <p class="muted">
                <Prose text={text} />
              </p>
            ))}
          </>
        ),
      },
      {
        title: "Service",
        value: (it) => it.ServiceName,
        cell: (it) => <Link to="services" name={it.ServiceName} />,
      },
      {
        title: "Certificate",
        cell: (it) => it.Certificate && certificateBadge(it.Certificate.State),
      },
      { title: "Tasks", class: "wide number", cell: (it) => `${it.ReadyTasks}` },
      { title: "Requests", class: "wide number", cell: (it) => number(it.Requests) },
      { title: "Per second", class: "wide number", value: (it) => it.RequestsPerSecond },
      { title: "Errors", class: "wide number", value: (it) => it.Errors },
    ]}
  />
);

export function Routes() {
  const certificates = useLoad("", () => v1("get", "/certificates"), POLL);
  return (
    <Page title="Routes">
      <Conditions about={(it) => it.Kind === "certificate"} />
      <Card>
        <Loaded from={useRoutes()}>
          {(it) => <RouteTable routes={it} filter="Filter routes" />}
        </Loaded>
      </Card>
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
                class: "wide",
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
