// Images, networks, secrets and events: the pages that are one list.

import { remove } from "../actions/object";
import { ifAllowed } from "../api/client";
import type { Image, Network, Secret, Service } from "../api/docker";
import { bytes, shortId, sortedBy } from "../format";
import { Events } from "../parts/events";
import { usedBy } from "../parts/links";
import { code } from "../parts/settings";
import { useContainers } from "../parts/tables";
import { cluster } from "../state/cluster";
import { useEngine } from "../state/load";
import { stackIn } from "../state/objects";
import { inCluster, onlyHere } from "../state/status";
import { Do } from "../ui/action";
import { Card, Loaded, Page } from "../ui/layout";
import { Table } from "../ui/table";
import { When } from "../ui/text";

export function Images() {
  const containers = useContainers().data;
  const users = (id: string) => containers?.filter((it) => it.ImageID === id).length;
  const rows = (images: Image[]) =>
    images.flatMap((it) => {
      const tags = it.RepoTags.filter((tag) => !tag.startsWith("<none>"));
      return (tags.length ? tags : [shortId(it.Id)]).map((name) => ({ ...it, name }));
    });
  return (
    <Page title="Images" summary={onlyHere()}>
      <Card>
        <Loaded from={useEngine<Image[]>("/images/json", "image")}>
          {(images) => (
            <Table
              rows={sortedBy(rows(images), (it) => it.name)}
              keyOf={(it) => it.name}
              filter="Filter images"
              empty={{ icon: "images", title: "No images", command: "shoal pull nginx" }}
              columns={[
                { title: "Name", value: (it) => it.name, cell: (it) => <b>{it.name}</b> },
                { title: "ID", class: "wide", cell: (it) => code(shortId(it.Id)) },
                { title: "Created", class: "wide", cell: (it) => <When time={it.Created} /> },
                { title: "Containers", class: "wide number", value: (it) => users(it.Id) },
                {
                  title: "Size",
                  class: "number",
                  value: (it) => it.Size,
                  cell: (it) => bytes(it.Size),
                },
                { title: "", cell: (it) => <Do action={remove("image", it.name)} /> },
              ]}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}

const BUILT_IN = ["bridge", "host", "none"];

export function Networks() {
  const local = useEngine<Network[]>("/networks", "network");
  const shared = cluster.use().network;
  const users = ({ Id }: Network) =>
    usedBy(({ Spec }) => Spec.TaskTemplate.Networks?.some((it) => it.Target === Id));
  const removable = (it: Network) => !it.Ingress && !BUILT_IN.includes(it.Name) && !users(it);
  const rows = (own: Network[]) =>
    inCluster() ? [...shared.values(), ...own.filter((it) => it.Scope !== "swarm")] : own;
  return (
    <Page title="Networks">
      <Card>
        <Loaded from={local}>
          {(own) => (
            <Table
              rows={sortedBy(rows(own), (it) => it.Name)}
              keyOf={(it) => it.Id}
              filter="Filter networks"
              columns={[
                { title: "Name", value: (it) => it.Name, cell: (it) => <b>{it.Name}</b> },
                { title: "Driver", value: (it) => it.Driver },
                {
                  title: "Subnets",
                  class: "wide",
                  value: (it) => it.IPAM.Config.map((range) => range.Subnet).join(", "),
                },
                inCluster() && { title: "Used by", class: "wide", cell: users },
                {
                  title: "",
                  cell: (it) =>
                    removable(it) && (
                      <Do action={remove("network", it.Name, it.Id, stackIn(it.Labels))} />
                    ),
                },
              ]}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}

function uses({ Spec }: Service, id: string) {
  const { Secrets, Configs } = Spec.TaskTemplate.ContainerSpec;
  return Secrets?.some((it) => it.SecretID === id) || Configs?.some((it) => it.ConfigID === id);
}

export function Secrets() {
  const { secret, config } = cluster.use();
  const rows = [
    ...Array.from(secret.values(), (it) => ({ ...it, kind: "secret" as const })),
    ...Array.from(config.values(), (it) => ({ ...it, kind: "config" as const })),
  ];
  const users = ({ ID }: Secret) => usedBy((service) => uses(service, ID));
  return (
    <Page title="Secrets and configs" summary="Their data is never shown here.">
      <Card>
        <Table
          rows={sortedBy(rows, (it) => it.Spec.Name)}
          keyOf={(it) => it.ID}
          filter="Filter secrets and configs"
          empty={{
            icon: "secrets",
            title: "No secrets or configs yet",
            text: "A secret reaches only the nodes whose tasks need it.",
            command: ifAllowed("admin", "shoal secret create password ./password.txt"),
          }}
          columns={[
            { title: "Name", value: (it) => it.Spec.Name, cell: (it) => <b>{it.Spec.Name}</b> },
            { title: "Kind", value: (it) => it.kind },
            { title: "Version", class: "wide", value: (it) => it.Shoal.Revision },
            { title: "Changed", class: "wide", cell: (it) => <When time={it.UpdatedAt} /> },
            { title: "Used by", class: "wide", cell: users },
            {
              title: "",
              cell: (it) =>
                !users(it) && (
                  <Do action={remove(it.kind, it.Spec.Name, it.ID, stackIn(it.Spec.Labels))} />
                ),
            },
          ]}
        />
      </Card>
    </Page>
  );
}

export const AllEvents = () => (
  <Page title="Events">
    <Events />
  </Page>
);
