// Images, networks and events: the pages that are one list.

import { remove } from "../actions/object";
import type { Image, Network } from "../api/docker";
import { bytes, shortId, sortedBy } from "../format";
import { Events } from "../parts/events";
import { usedBy } from "../parts/links";
import { useContainers } from "../parts/tables";
import { cluster } from "../state/cluster";
import { useEngine } from "../state/load";
import { stackIn } from "../state/objects";
import { inCluster, onlyHere } from "../state/status";
import { Do } from "../ui/action";
import { Card, Loaded, Page } from "../ui/layout";
import { Table } from "../ui/table";
import { code, When } from "../ui/text";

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

export const AllEvents = () => (
  <Page title="Events">
    <Events />
  </Page>
);
