// The list of volumes, which says how safe each one is, and the backups of the cluster's own state.

import { endClusterBackups, setUpBackups, setUpClusterBackups } from "../actions/backup-settings";
import { remove } from "../actions/object";
import { backUp, backUpCluster, checkCluster } from "../actions/volume";
import { ANY_DEPLOYER, hasRole, ifAllowed, v1, type V1 } from "../api/client";
import type { LocalVolume } from "../api/docker";
import { bytes, sortedBy } from "../format";
import { LastBackup, LastCheck, Latest, policyFacts } from "../parts/backups";
import { Conditions } from "../parts/conditions";
import { Link, nodeLink } from "../parts/links";
import { useContainers } from "../parts/tables";
import { Armed, copyLines } from "../parts/volume-protection";
import { cluster } from "../state/cluster";
import { useEngine, useLoad } from "../state/load";
import { graded } from "../state/objects";
import { hasLocalData, isPrimaryLost, volumeState } from "../state/volumes";
import { Do } from "../ui/action";
import { Card, Empty, Facts, Loaded, Page } from "../ui/layout";
import { type Column, Table } from "../ui/table";
import { Badge, When } from "../ui/text";

type Volume = V1["Volume"];

const nameCell = ({ ID, Name, UsedBy }: Volume) => (
  <>
    <Link to="volumes" name={ID} text={Name} />
    <p class="muted">{UsedBy.join(", ")}</p>
  </>
);

function backupCell(volume: Volume) {
  if (!hasLocalData(volume)) return <span class="muted">External storage</span>;
  if (!volume.Policy.Backup) {
    return <Badge {...graded(volume.ID, "not backed up")} />;
  }
  return <LastBackup of={volume} brief />;
}

function restoreTestCell({ Policy, LastRehearsal, RunningRehearsal, FailedRehearsal }: Volume) {
  if (!Policy.Backup?.Verify) return Policy.Backup && <span class="muted">Not tested</span>;
  return (
    <Latest at={LastRehearsal?.At} running={RunningRehearsal} failed={FailedRehearsal} brief />
  );
}

const copiesCell = (volume: Volume) =>
  volume.Policy.Copies && [...copyLines(volume, true), <Armed volume={volume} />];

const buttonCell = (volume: Volume) =>
  hasLocalData(volume) &&
  !isPrimaryLost(volume) &&
  !volume.Operation && <Do action={volume.Policy.Backup ? backUp(volume) : setUpBackups(volume)} />;

const COLUMNS: Column<Volume>[] = [
  { title: "Name", value: (it) => it.Name, cell: nameCell },
  { title: "State", cell: (it) => <Badge {...volumeState(it)} /> },
  { title: "Node", class: "wide", value: (it) => it.Node, cell: (it) => nodeLink(it.NodeID) },
  {
    title: "Size",
    class: "wide number",
    value: (it) => it.SizeBytes ?? 0,
    cell: (it) => it.SizeBytes !== null && bytes(it.SizeBytes),
  },
  { title: "Last backup", cell: backupCell },
  { title: "Last restore test", cell: restoreTestCell },
  { title: "Standby copies", cell: copiesCell },
  { title: "", cell: buttonCell },
];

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
              columns={COLUMNS}
            />
          )}
        </Loaded>
      </Card>
      {hasRole("admin") && <ClusterBackups />}
    </Page>
  );
}

function ClusterBackups() {
  const backups = useLoad("", () => v1("get", "/swarm/backups"), { everyMs: 5000 });
  const { data } = backups;
  const aside = data && (
    <>
      {data.Policy && <Do action={backUpCluster} />}
      {data.LastBackup && <Do action={checkCluster} />}
      <Do action={setUpClusterBackups(data.Policy)} />
      {data.Policy && <Do action={endClusterBackups} />}
    </>
  );
  return (
    <Card title="Backups of the cluster's state" aside={aside}>
      <Loaded from={backups}>
        {(it) =>
          it.Policy ? (
            <Facts
              facts={{
                "Last backup": <LastBackup of={it} />,
                "Last restore test": (
                  <Latest
                    at={it.ProvedAt}
                    running={it.RunningRehearsal}
                    failed={it.FailedRehearsal}
                  />
                ),
                "Last check": <LastCheck checks={it.Checks} />,
                ...policyFacts(it.Policy),
              }}
            />
          ) : (
            <Empty
              icon="volumes"
              title="Services, secrets and certificates are not backed up"
              text="If all managers are lost, you can restore the cluster from this backup. Volume backups contain only the volumes' data."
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
