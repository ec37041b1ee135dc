// One volume: who uses it, what protects it, and what is being done to it.

import { setUpBackups } from "../actions/backup-settings";
import { pruneVolume } from "../actions/node";
import { argument, backUp, forgetVolume, abortOperation } from "../actions/volume";
import { failOver, rollBackVolume, move, reset } from "../actions/volume-data";
import { setSharing } from "../actions/volume-policy";
import { isNotFound, v1, type V1 } from "../api/client";
import { bytes, latency, sentence } from "../format";
import { Conditions } from "../parts/conditions";
import { Link, nodeLink } from "../parts/links";
import { BackupList, BackupsCard, CopiesCard, RestoreTestsCard } from "../parts/volume-protection";
import { href } from "../state/address";
import { cluster } from "../state/cluster";
import { useLoad } from "../state/load";
import { serviceNamed } from "../state/objects";
import {
  hasLocalData,
  isPrimaryLost,
  lacksData,
  stepsOf,
  volumeState,
  completeCopies,
} from "../state/volumes";
import { Do } from "../ui/action";
import { Icon } from "../ui/icon";
import { Card, Facts, Loaded, Missing, Note, Page, Unread, Warnings } from "../ui/layout";
import { Table } from "../ui/table";
import { code, Prose, When } from "../ui/text";

type Volume = V1["Volume"];

const PARENTS = { Volumes: href("volumes") };

/** `name` is the volume's id, its name, or `NAME@NODE`. */
export function VolumePage({ name }: { name: string }) {
  const volumes = [...cluster.use().volume.values()];
  const named = volumes.filter((it) => [it.ID, it.Name, argument(it)].includes(name));
  if (named.length > 1) return <Namesakes name={name} volumes={named} />;
  const [watched] = named;
  return watched ? <Inspected watched={watched} /> : <Missing kind="volume" name={name} />;
}

const Namesakes = ({ name, volumes }: { name: string; volumes: Volume[] }) => (
  <Page title={name} parents={PARENTS} summary="Several nodes have a volume with this name.">
    <Card>
      <Table
        rows={volumes}
        keyOf={(it) => it.ID}
        columns={[
          { title: "Volume", cell: (it) => <Link to="volumes" name={it.ID} text={argument(it)} /> },
          { title: "Size", class: "number", cell: (it) => it.SizeBytes && bytes(it.SizeBytes) },
        ]}
      />
    </Card>
  </Page>
);

function Inspected({ watched }: { watched: Volume }) {
  // The watch tells when a volume changes, but leaves out who uses it and how its node is.
  const load = () => v1("get", "/volumes/{name}", { name: watched.ID });
  const loading = useLoad(watched.ID, load, { on: [watched], everyMs: 5000 });
  const volume = loading.data;
  if (isNotFound(loading.error)) {
    return <Missing kind="volume" name={watched.Name} />;
  }
  return (
    <Page
      title={watched.Name}
      parents={PARENTS}
      state={volume && volumeState(volume)}
      actions={volume && <Buttons volume={volume} />}
    >
      {volume && <News volume={volume} />}
      <Conditions about={(it) => it.ID === watched.ID} />
      <Loaded from={loading}>{(it) => <Sections volume={it} />}</Loaded>
    </Page>
  );
}

function Buttons({ volume }: { volume: Volume }) {
  const forget = !volume.UsedBy.length && <Do action={forgetVolume(volume)} />;
  if (!hasLocalData(volume)) return forget;
  // Only an operation that is stuck in its last step can be replaced by another.
  if (volume.Operation && volume.Operation.Step !== "activating") return null;
  if (lacksData(volume)) {
    const hasCopy = completeCopies(volume).length > 0;
    return (
      <>
        {hasCopy && <Do action={failOver(volume)} primary />}
        {!hasCopy && !volume.LastBackup && <Do action={reset(volume)} />}
        {forget}
      </>
    );
  }
  return (
    !volume.Operation && (
      <>
        {volume.Policy.Backup ? (
          <Do action={backUp(volume)} primary />
        ) : (
          <Do action={setUpBackups(volume)} text="Set up backups" primary />
        )}
        <Do action={move(volume)} />
        {forget}
      </>
    )
  );
}

/** The backups come first when they may be the only way to recover. */
const Sections = ({ volume }: { volume: Volume }) => (
  <>
    {volume.Operation && <Operation volume={volume} operation={volume.Operation} />}
    {lacksData(volume) && <BackupList volume={volume} />}
    <div class="volume-cards">
      <About volume={volume} />
      {hasLocalData(volume) && (
        <>
          <BackupsCard volume={volume} />
          <CopiesCard volume={volume} />
          <RestoreTestsCard volume={volume} />
        </>
      )}
    </div>
    {!lacksData(volume) && <BackupList volume={volume} />}
    <RetainedVolumes volume={volume} />
  </>
);

function recoveryAdvice(volume: Volume) {
  if (completeCopies(volume).length) return "Then fail over to a standby copy.";
  if (volume.LastBackup) return "Then restore a backup from the list below.";
  return "The volume has no standby copy and no known backup, so you may only be able to reset it, which leaves it empty.";
}

function News({ volume }: { volume: Volume }) {
  const { Problem, Operation, LastOperation: ended } = volume;
  return (
    <>
      {isPrimaryLost(volume) && hasLocalData(volume) && !Operation && (
        <Note tone="bad">
          The data is on {volume.Node}, which is unreachable. If that node recovers, the tasks
          resume and nothing is lost. If you can't wait, make sure that it is powered off.{" "}
          {recoveryAdvice(volume)}
        </Note>
      )}
      <Warnings texts={[Problem]} />
      {ended?.Error && !Operation && (
        <Note tone={volume.AwaitsData ? "bad" : "warn"}>
          The {ended.Kind} did not complete <When time={ended.At} />, and the volume{" "}
          {volume.AwaitsData ? "has no data" : "is unchanged"}: <Prose text={ended.Error} />
        </Note>
      )}
    </>
  );
}

function Operation({ volume, operation }: { volume: Volume; operation: V1["VolumeOperation"] }) {
  const steps = Object.entries(stepsOf(operation));
  const current = steps.findIndex(([step]) => step === operation.Step);
  const aside = (
    <>
      <span class="muted">
        Started <When time={operation.StartedAt} />
      </span>
      {operation.Step !== "activating" && <Do action={abortOperation(volume)} />}
    </>
  );
  return (
    <Card title={sentence(operation.Kind)} aside={aside}>
      <ol class="body operation-steps">
        {steps.map(([, text], index) => {
          const tone = index < current ? "ok" : index === current ? "busy" : "idle";
          return (
            <li class={tone} aria-current={index === current && "step"}>
              <Icon name={tone} />
              {text}
            </li>
          );
        })}
      </ol>
    </Card>
  );
}

/** A user is a service, or one of its slots as in `db.1`. */
function userLink(user: string) {
  return (
    <Link to="services" name={serviceNamed(user) ? user : user.replace(/\.\d+$/, "")} text={user} />
  );
}

function About({ volume }: { volume: Volume }) {
  const { UsedBy, Stack, SizeBytes, Policy, LastOperation: ended } = volume;
  const storage = volume.Layout === "btrfs" ? "btrfs, with snapshots" : "A directory";
  const mayBeConversion = ended?.Kind === "move" && volume.Layout === "btrfs";
  const kind = ended?.Kind === "adoption" ? "switch to other data" : ended?.Kind;
  const foreign = "Shared storage, a device or a plugin. Use its own tools for backups and copies.";
  return (
    <Card title="Volume" aside={<Do action={setSharing(volume)} />}>
      <Facts
        facts={{
          "Used by": UsedBy.length ? UsedBy.map(userLink) : "No service",
          Stack: Stack && <Link to="stacks" name={Stack} />,
          [hasLocalData(volume) ? "Primary node" : "Node"]: nodeLink(volume.NodeID),
          Size: SizeBytes !== null && bytes(SizeBytes),
          Storage: hasLocalData(volume) ? storage : foreign,
          Writers: Policy.OneWriter ? "Only one is allowed" : "Not limited",
          "Consistency group": Policy.Apart
            ? "None (independent volume)"
            : volume.Together.map((id) => (
                <Link to="volumes" name={id} text={cluster.value.volume.get(id)?.Name} />
              )),
          [`Last ${mayBeConversion ? "move or conversion" : kind}`]: ended && !ended.Error && (
            <>
              <When time={ended.At} />
              {ended.StoppedMs > 0 &&
                ended.Kind !== "failover" &&
                `, with ${latency(ended.StoppedMs)} of downtime`}
            </>
          ),
          ID: code(volume.ID),
        }}
      />
    </Card>
  );
}

function RetainedVolumes({ volume }: { volume: Volume }) {
  const revision = JSON.stringify(volume.Former);
  const { data, error } = useLoad("", () => v1("get", "/set-aside"), { on: [revision] });
  const isNamesake = (it: V1["SetAsideData"]) =>
    [...cluster.value.volume.values()].some(
      (other) =>
        other.ID !== volume.ID &&
        other.Former.some((former) => former.NodeID === it.NodeID && former.Name === it.Name),
    );
  const rows = data?.filter((it) => it.Volume === volume.Name && !isNamesake(it)) ?? [];
  const pending = volume.Former.filter((it) => it.Kept && !it.Name);
  if (!rows.length && !pending.length) return <Unread error={error} />;
  return (
    <Card title="Retained volumes">
      <p class="body muted">
        These hold the volume's data from before it was replaced. No task uses them, and they take
        up disk space until you remove them.
      </p>
      {pending.map((it) => (
        <Note tone="busy">{it.Node} will retain the previous data as soon as it is reachable.</Note>
      ))}
      <Table
        rows={rows}
        keyOf={(it) => `${it.Name}@${it.NodeID}`}
        columns={[
          { title: "Name", cell: (it) => it.Name },
          { title: "Node", cell: (it) => nodeLink(it.NodeID) },
          {
            title: "Replaced",
            cell: (it) =>
              it.IsNewer ? "Not older than the current data" : <When time={it.ReplacedAt} />,
          },
          {
            title: "",
            cell: (it) => [
              <Do action={rollBackVolume(volume, it)} />,
              <Do action={pruneVolume(it.NodeID, it.Name)} />,
            ],
          },
        ]}
      />
    </Card>
  );
}
