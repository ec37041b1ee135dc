// Volumes with their copies and backups, and the backup of the cluster's own state.

import { backUp, backUpCluster, forgetVolume, remove } from "../actions/object";
import { ANY_DEPLOYER, hasRole, ifAllowed, v1, type V1 } from "../api/client";
import type { LocalVolume } from "../api/docker";
import { bytes, sortedBy } from "../format";
import { Conditions } from "../parts/conditions";
import { nodeLink } from "../parts/links";
import { code } from "../parts/settings";
import { useContainers } from "../parts/tables";
import { cluster } from "../state/cluster";
import { useEngine, useLoad } from "../state/load";
import { state, trouble } from "../state/objects";
import { Do } from "../ui/action";
import { Card, Empty, Facts, Loaded, Page } from "../ui/layout";
import { Table } from "../ui/table";
import { Badge, Prose, When } from "../ui/text";

type Volume = V1["Volume"];

function volumeState({ ID, NodeState, Operation, Problem, UsedBy }: Volume) {
  if (Operation) return state("busy", `${Operation.Kind}: ${Operation.Step}`);
  if (NodeState && NodeState !== "ready") return state("bad", `node ${NodeState}`);
  if (Problem) return trouble(ID) ?? state("warn", "has a problem");
  return trouble(ID) ?? (UsedBy.length ? state("ok", "in use") : state("idle", "unused"));
}

function backupState({ RunningBackup, FailedBackup, LastBackup }: Volume | V1["ClusterBackups"]) {
  if (RunningBackup) return <Badge {...state("busy", "running")} />;
  if (!FailedBackup) return LastBackup && <When time={LastBackup.At} />;
  return (
    <>
      <Badge {...state("bad", "failed")} /> <Prose text={FailedBackup.Reason} />
    </>
  );
}

const nameCell = ({ Name, Problem, UsedBy }: Volume) => (
  <>
    <b>{Name}</b>
    <p class="muted">{Problem ? <Prose text={Problem} /> : UsedBy.join(", ")}</p>
  </>
);

const copies = ({ Copies }: Volume) =>
  Copies.length > 0 &&
  Copies.map((it) => (
    <p>
      {it.Node}: {it.AsOf ? <When time={it.AsOf} /> : "not whole yet"}
    </p>
  ));

export function Volumes() {
  // The watch tells when a volume changes, but leaves out who uses it.
  const revision = JSON.stringify([...cluster.use().volume.values()]);
  const volumes = useLoad("", () => v1("get", "/volumes"), { on: [revision], everyMs: 5000 });
  return (
    <Page title="Volumes">
      <Conditions about={(it) => it.Kind === "volume"} />
      <Card>
        <Loaded from={volumes}>
          {(rows) => (
            <Table
              rows={sortedBy(rows, (it) => it.Name)}
              keyOf={(it) => it.ID}
              filter="Filter volumes"
              empty={{
                icon: "volumes",
                title: "No service has a volume",
                text: "A named volume keeps a task's data, and can have backups and standby copies.",
                command: ifAllowed(
                  ANY_DEPLOYER,
                  "shoal svc update --mount-add source=data,target=/data db",
                ),
              }}
              columns={[
                { title: "Name", value: (it) => it.Name, cell: nameCell },
                { title: "State", class: "wide", cell: (it) => <Badge {...volumeState(it)} /> },
                {
                  title: "Node",
                  class: "wide",
                  value: (it) => it.Node,
                  cell: (it) => nodeLink(it.NodeID),
                },
                {
                  title: "Size",
                  class: "wide number",
                  cell: (it) => it.SizeBytes && bytes(it.SizeBytes),
                },
                { title: "Copies", class: "wide", cell: copies },
                { title: "Last backup", cell: backupState },
                {
                  title: "",
                  cell: (it) => [
                    it.Policy.Backup && <Do action={backUp(it)} />,
                    !it.UsedBy.length && <Do action={forgetVolume(it)} />,
                  ],
                },
              ]}
            />
          )}
        </Loaded>
      </Card>
      {hasRole("admin") && <ClusterBackup />}
    </Page>
  );
}

function ClusterBackup() {
  const backups = useLoad("", () => v1("get", "/swarm/backups"), { everyMs: 5000 });
  const aside = backups.data?.Policy && <Do action={backUpCluster} />;
  return (
    <Card title="Backup of the cluster's state" aside={aside}>
      <Loaded from={backups}>
        {(it) =>
          it.Policy ? (
            <Facts
              facts={{
                // The address of a repository may hold a password.
                Repository: code(it.Policy.To.replace(/\/\/[^/]*@/, "//")),
                Schedule: code(it.Policy.Schedule ?? undefined),
                "Last backup": backupState(it) ?? "None yet",
              }}
            />
          ) : (
            <Empty
              icon="volumes"
              title="Services, secrets and certificates are not backed up"
              command="shoal swarm backup --to s3:HOST/BUCKET --schedule @daily"
            />
          )
        }
      </Loaded>
    </Card>
  );
}

export function LocalVolumes() {
  const containers = useContainers().data;
  const users = ({ Name }: LocalVolume) =>
    containers?.filter((it) => it.Mounts.some((mount) => mount.Name === Name)).length;
  return (
    <Page title="Volumes">
      <Card>
        <Loaded from={useEngine<{ Volumes: LocalVolume[] }>("/volumes", "volume")}>
          {({ Volumes }) => (
            <Table
              rows={sortedBy(Volumes, (it) => it.Name)}
              keyOf={(it) => it.Name}
              filter="Filter volumes"
              empty={{ icon: "volumes", title: "No volumes", command: "shoal volume create data" }}
              columns={[
                { title: "Name", value: (it) => it.Name },
                { title: "Driver", class: "wide", value: (it) => it.Driver },
                { title: "Created", class: "wide", cell: (it) => <When time={it.CreatedAt} /> },
                { title: "Containers", class: "number", value: users },
                {
                  title: "",
                  cell: (it) => users(it) === 0 && <Do action={remove("volume", it.Name)} />,
                },
              ]}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}
