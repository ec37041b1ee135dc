// What protects a volume: its backups, their restore tests and checks, and its standby copies.

import { endBackups, setUpBackups } from "../actions/backup-settings";
import { checkRepository, abortOperation, testRestore, toChangeVolume } from "../actions/volume";
import { CATALOG_WARNINGS, restore } from "../actions/volume-data";
import { setUpCopies } from "../actions/volume-policy";
import { canWrite, v1, type V1 } from "../api/client";
import { bytes, latency, moment } from "../format";
import { useLoad } from "../state/load";
import { gradedByKind, state } from "../state/objects";
import { snapshotId, spanText } from "../state/volumes";
import { Do } from "../ui/action";
import { Card, Empty, Facts, Loaded } from "../ui/layout";
import { Table } from "../ui/table";
import { Badge, code, When } from "../ui/text";
import { LastBackup, LastCheck, Latest, period, policyFacts, Reason } from "./backups";
import { nodeLink } from "./links";

type Volume = V1["Volume"];

export function BackupsCard({ volume }: { volume: Volume }) {
  const policy = volume.Policy.Backup;
  const isRunning = !volume.Operation && (volume.RunningBackup ?? volume.Checks.Running);
  const aside = (
    <>
      {isRunning && <Do action={abortOperation(volume)} />}
      <Do action={setUpBackups(volume)} />
      {policy && <Do action={endBackups(volume)} />}
    </>
  );
  return (
    <Card title="Backups" aside={aside}>
      {policy ? (
        <Facts
          facts={{
            "Last backup": <LastBackup of={volume} />,
            ...policyFacts(policy),
            "Pre-backup command": code(policy.Before),
            "Post-backup command": code(policy.After),
          }}
        />
      ) : (
        <Empty
          icon="volumes"
          title="This volume is not backed up"
          text="Without a backup, you can't recover the data after a mistake or the loss of all machines."
        />
      )}
    </Card>
  );
}

export function RestoreTestsCard({ volume }: { volume: Volume }) {
  const {
    Policy,
    LastRehearsal: passed,
    RunningRehearsal: running,
    FailedRehearsal: failed,
  } = volume;
  const policy = Policy.Backup;
  if (!policy) return null;
  const aside = (
    <>
      {policy.Verify && volume.LastBackup && <Do action={testRestore(volume)} />}
      <Do action={checkRepository(volume)} />
    </>
  );
  const detail = passed && `on ${passed.Node}, in ${latency(passed.TookMs)}`;
  const verified = passed && (
    <span class="row">
      {code(snapshotId(passed.Snapshot))}
      {passed.BackupAt && (
        <span class="muted">
          created <When time={passed.BackupAt} />
        </span>
      )}
    </span>
  );
  return (
    <Card title="Restore tests and checks" aside={aside}>
      <Facts
        facts={{
          "Last restore test": policy.Verify ? (
            <Latest at={passed?.At} {...{ running, failed, detail }} />
          ) : (
            "Backups are not verified. To verify them, add a restore test command to the backup settings."
          ),
          "Verified backup": policy.Verify && verified,
          "Test command": code(policy.Verify),
          "Restore tests": policy.Verify && period(policy.VerifyEveryMs, "Every day"),
          "Last check": <LastCheck checks={volume.Checks} />,
          "Repository checks": period(policy.CheckEveryMs, "Every week"),
        }}
      />
    </Card>
  );
}

/** Whether the leader would fail over automatically. Empty unless that is configured. */
export const Armed = ({ volume: { Policy, FailoverArmed } }: { volume: Volume }) =>
  !!Policy.Copies?.FailoverWithinMs && (
    <Badge
      {...(FailoverArmed
        ? state("ok", "failover armed")
        : gradedByKind(["failover_not_armed"], "failover not armed"))}
    />
  );

/** A line for each copy, and one for those that have no node. */
export function copyLines({ Copies, Policy }: Volume, brief = false) {
  const missing = (Policy.Copies?.Count ?? 0) - Copies.length;
  const lines = Copies.map(({ NodeID, AsOf, Problem }) => (
    <>
      <span class="row">
        {nodeLink(NodeID)}
        <span class="muted">{AsOf ? <When time={AsOf} /> : "first copy not finished"}</span>
        {Problem && <Badge {...gradedByKind(["copy_late"], "stuck")} />}
      </span>
      {Problem && !brief && <Reason text={Problem} />}
    </>
  ));
  return missing > 0
    ? [...lines, <Badge {...gradedByKind(["copy_late"], `${missing} missing`)} />]
    : lines;
}

export function CopiesCard({ volume }: { volume: Volume }) {
  const policy = volume.Policy.Copies;
  return (
    <Card title="Standby copies" aside={<Do action={setUpCopies(volume)} />}>
      {policy ? (
        <Facts
          facts={{
            Copies: copyLines(volume),
            "Copy interval": period(policy.EveryMs, "Every minute"),
            "Size limit": !!policy.SizeBytes && bytes(policy.SizeBytes),
            Bandwidth: !!policy.BytesPerSecond && `At most ${bytes(policy.BytesPerSecond)}/s`,
            Failover: policy.FailoverWithinMs
              ? [
                  `Automatic, if a copy is at most ${spanText(policy.FailoverWithinMs)} old`,
                  <Armed volume={volume} />,
                  volume.FailoverObstacle && <Reason text={volume.FailoverObstacle} />,
                ]
              : "Manual only",
            "Low disk space": volume.Shortages.map((text) => <Reason text={text} />),
          }}
        />
      ) : (
        <Empty
          icon="nodes"
          title="This volume has no standby copies"
          text={`If ${volume.Node} fails, the tasks wait until it recovers${volume.LastBackup ? " or you restore a backup" : ""}.`}
        />
      )}
    </Card>
  );
}

/** Reading a repository takes its credentials, so only those who may restore see the list. */
export function BackupList({ volume }: { volume: Volume }) {
  const { Policy, LastBackup, RunningBackup } = volume;
  // The first backup creates the repository.
  const hasRepository = Policy.Backup && (LastBackup ?? !RunningBackup);
  return hasRepository && canWrite(toChangeVolume(volume)) && <Listed volume={volume} />;
}

const CATALOG_LABELS = {
  older: "older than the catalog",
  unrecorded: "not in the catalog",
  foreign: "from another volume",
};

function Listed({ volume }: { volume: Volume }) {
  const load = (signal: AbortSignal) =>
    v1("get", "/backups", { query: { volume: volume.ID }, signal });
  // A node runs restic for this, so it is asked again only when there is something new.
  const key = `${volume.ID} ${volume.Policy.Backup?.To}`;
  const backups = useLoad(key, load, { on: [volume.LastBackup?.ID], noRetry: true });
  const time = ({ At, Standing, Accepted }: V1["ListedBackup"]) => (
    <span class="row" title={CATALOG_WARNINGS[Standing]}>
      {moment(At)}
      {Accepted && <Badge {...state("idle", "accepted")} />}
      {Standing !== "known" && !Accepted && (
        <Badge {...state(Standing === "older" ? "idle" : "warn", CATALOG_LABELS[Standing])} />
      )}
    </span>
  );
  const verified = volume.LastRehearsal?.Snapshot;
  const snapshot = ({ Snapshot }: V1["ListedBackup"]) => (
    <span class="row">
      {code(snapshotId(Snapshot))}
      {verified && Snapshot.startsWith(verified) && <Badge {...state("ok", "verified")} />}
    </span>
  );
  return (
    <Card title="Backups in the repository">
      <Loaded from={backups}>
        {(rows) => (
          <Table
            rows={rows.toReversed()}
            keyOf={(it) => it.Snapshot}
            empty={{ icon: "volumes", title: "The repository has no backup of this volume" }}
            columns={[
              { title: "Time", cell: time },
              { title: "Age", class: "wide", cell: (it) => <When time={it.At} /> },
              { title: "Snapshot", cell: snapshot },
              { title: "Created on", class: "wide", cell: (it) => it.Host },
              {
                title: "Size",
                class: "number",
                cell: (it) => it.SizeBytes !== null && bytes(it.SizeBytes),
              },
              { title: "", cell: (it) => <Do action={restore(volume, it)} /> },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}
