// What protects a volume: its backups, their proofs and checks, and its standby copies.

import { endBackups, setUpBackups } from "../actions/backup-settings";
import { checkRepository, giveUp, rehearse, toChangeVolume } from "../actions/volume";
import { DOUBTS, restore } from "../actions/volume-data";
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
      {isRunning && <Do action={giveUp(volume)} />}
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
            "Runs before": code(policy.Before),
            "Runs after": code(policy.After),
          }}
        />
      ) : (
        <Empty
          icon="volumes"
          title="This volume is not backed up"
          text="Only a backup brings the data back after a mistake, or after the loss of all machines."
        />
      )}
    </Card>
  );
}

export function ProofsCard({ volume }: { volume: Volume }) {
  const {
    Policy,
    LastRehearsal: proof,
    RunningRehearsal: running,
    FailedRehearsal: failed,
  } = volume;
  const policy = Policy.Backup;
  if (!policy) return null;
  const aside = (
    <>
      {policy.Verify && <Do action={rehearse(volume)} />}
      <Do action={checkRepository(volume)} />
    </>
  );
  const detail = proof && `on ${proof.Node}, in ${latency(proof.TookMs)}`;
  const proved = proof && (
    <span class="row">
      {code(snapshotId(proof.Snapshot))}
      {proof.BackupAt && (
        <span class="muted">
          made <When time={proof.BackupAt} />
        </span>
      )}
    </span>
  );
  return (
    <Card title="Proofs and checks" aside={aside}>
      <Facts
        facts={{
          "Last proof": policy.Verify ? (
            <Latest at={proof?.At} {...{ running, failed, detail }} />
          ) : (
            "Nothing proves that a backup comes back. For that, give the backups a command that tests the restored data."
          ),
          "Proved backup": policy.Verify && proved,
          "Test command": code(policy.Verify),
          Rehearsals: policy.Verify && period(policy.VerifyEveryMs, "Every day"),
          "Last check": <LastCheck checks={volume.Checks} />,
          Checks: period(policy.CheckEveryMs, "Every week"),
        }}
      />
    </Card>
  );
}

/** Whether the leader would fail over by itself. Nothing, if the settings don't ask for that. */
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
        <span class="muted">{AsOf ? <When time={AsOf} /> : "not whole yet"}</span>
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
            "Changes are sent": period(policy.EveryMs, "Every minute"),
            "Size limit": !!policy.SizeBytes && bytes(policy.SizeBytes),
            Bandwidth: !!policy.BytesPerSecond && `At most ${bytes(policy.BytesPerSecond)}/s`,
            Failover: policy.FailoverWithinMs
              ? [
                  `Automatic, if a copy is at most ${spanText(policy.FailoverWithinMs)} old`,
                  <Armed volume={volume} />,
                  volume.FailoverObstacle && <Reason text={volume.FailoverObstacle} />,
                ]
              : "Only when you ask for it",
            "Short of room": volume.Shortages.map((text) => <Reason text={text} />),
          }}
        />
      ) : (
        <Empty
          icon="nodes"
          title="No other node has a copy"
          text={`If ${volume.Node} dies, the tasks wait until it is back${volume.LastBackup ? " or you have restored a backup" : ""}.`}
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

const STANDINGS = {
  older: "before the record",
  unrecorded: "not recorded",
  foreign: "another volume's",
};

function Listed({ volume }: { volume: Volume }) {
  const load = (signal: AbortSignal) =>
    v1("get", "/backups", { query: { volume: volume.ID }, signal });
  // A node runs restic for this, so it is asked again only when there is something new.
  const key = `${volume.ID} ${volume.Policy.Backup?.To}`;
  const backups = useLoad(key, load, { on: [volume.LastBackup?.ID], noRetry: true });
  const time = ({ At, Standing, Accepted }: V1["ListedBackup"]) => (
    <span class="row" title={DOUBTS[Standing]}>
      {moment(At)}
      {Accepted && <Badge {...state("idle", "accepted")} />}
      {Standing !== "known" && !Accepted && (
        <Badge {...state(Standing === "older" ? "idle" : "warn", STANDINGS[Standing])} />
      )}
    </span>
  );
  const proved = volume.LastRehearsal?.Snapshot;
  const snapshot = ({ Snapshot }: V1["ListedBackup"]) => (
    <span class="row">
      {code(snapshotId(Snapshot))}
      {proved && Snapshot.startsWith(proved) && <Badge {...state("ok", "proved")} />}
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
              { title: "Made on", class: "wide", cell: (it) => it.Host },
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
