// What replaces a volume's data or its node: a restore, a move, a failover, a reset or an adoption.

import { hasRole, v1, type V1 } from "../api/client";
import { bytes, moment, sortedBy } from "../format";
import { cluster } from "../state/cluster";
import { nodeName } from "../state/objects";
import { isPrimaryLost, snapshotId, completeCopies } from "../state/volumes";
import type { Action, Report } from "../ui/action";
import type { Field } from "../ui/field";
import { Note } from "../ui/layout";
import { Prose, When } from "../ui/text";
import { allOutcomes, groupOutcome, joined, newId, operationOutcome } from "./outcome";
import { argument, toChangeVolume } from "./volume";

type Volume = V1["Volume"];
type Values = Record<string, string>;

const quoted = (names: string[]) => names.map((it) => `\`${it}\``).join(", ");

const companions = ({ Together }: Volume) =>
  Together.flatMap((id) => cluster.value.volume.get(id)?.Name ?? []);

/** Only an admin can vouch that a machine is off. Nobody has to for one that was removed. */
const needsConfirmation = (volume: Volume) =>
  isPrimaryLost(volume) && volume.NodeState !== "removed";

const toReplace = (volume: Volume) =>
  needsConfirmation(volume) ? "admin" : toChangeVolume(volume);

function nodeField(ids: Iterable<string>): Field {
  const names = sortedBy(Array.from(ids, nodeName), (it) => it);
  const options = Object.fromEntries(names.map((it) => [it, it]));
  return { label: "Target node", options: { "": "Let the cluster choose", ...options } };
}

const readyNodes = () =>
  [...cluster.value.node.values()].filter((it) => it.Status.State === "ready").map((it) => it.ID);

/** The two things that the leader takes only on the user's word. It refuses if one is missing. */
function confirmations(volume: Volume, applies: (values: Values) => boolean = () => true) {
  const risks = [
    volume.Together.length > 0 &&
      "the task's volumes end up with data from different points in time",
    volume.InDoubt && "a disk has newer data",
  ].filter(Boolean);
  return {
    off: {
      label: `I have made sure that ${nodeName(volume.NodeID)} is powered off. A machine that has only lost its network connection keeps writing`,
      type: "checkbox",
      required: true,
      when: (values) => needsConfirmation(volume) && hasRole("admin") && applies(values),
    },
    force: {
      label: `Continue even if ${risks.join(", or ")}. That can corrupt a database`,
      type: "checkbox",
      when: (values) => risks.length > 0 && applies(values),
    },
  } satisfies Record<string, Field>;
}

const placeFlags = ({ node, off, force }: Values) =>
  [node && `--node=${node}`, off && "--node-is-off", force && "--force"].map((it) => it ?? "");

const place = ({ node, off, force }: Values) => ({
  Node: node || null,
  NodeIsOff: !!off,
  Force: !!force,
});

async function start({ ID }: Volume, Kind: V1["OperationKind"], values: Values, report: Report) {
  const body = { ID: newId(), Kind, ...place(values) };
  await v1("post", "/volumes/{name}/operation", { name: ID, body });
  return groupOutcome(ID, body.ID, report);
}

/** Says what is stopped, and what becomes of the present data. */
function Replacement({ volume, together }: { volume: Volume; together: string }) {
  const { UsedBy, NodeID, AwaitsData } = volume;
  const others = companions(volume);
  const lines = [
    UsedBy.length > 0 &&
      (isPrimaryLost(volume)
        ? `Afterwards ${quoted(UsedBy)} can start again.`
        : `Once the data is ready, Shoal stops ${quoted(UsedBy)} and starts the tasks again with that data.`),
    others.length > 0 &&
      `This volume is in a consistency group with ${quoted(others)}. ${together}`,
    !AwaitsData &&
      `The current data is not deleted. It is retained on ${nodeName(NodeID)} until you remove it.`,
  ].filter(Boolean);
  return (
    lines.length > 0 && (
      <Note tone="warn">
        <Prose text={lines.join("\n")} />
      </Note>
    )
  );
}

/** What the user should know about a backup that the cluster has not seen being made. */
export const CATALOG_WARNINGS = {
  known: "",
  older:
    "This backup is older than the cluster's backup catalog, so its details come only from the repository.",
  unrecorded:
    "This backup is not in the cluster's backup catalog. That is normal after the cluster's state was restored, but anybody with the repository's password could have written it.",
  foreign:
    "This is a backup of another volume with the same name, such as an earlier one or one in another cluster.",
} satisfies Record<V1["BackupStanding"], string>;

const isInPlace = ({ target }: Values) => target !== "new";

export const restore = (volume: Volume, backup: V1["ListedBackup"]): Action<string> => ({
  verb: "Restore",
  object: `snapshot ${snapshotId(backup.Snapshot)} of ${volume.Name}`,
  needs: toChangeVolume(volume),
  danger: true,
  fields: {
    target: {
      label: "Restore mode",
      options: { same: "Replace the current data", new: "Restore into a new volume" },
    },
    name: {
      label: "Name of the new volume",
      initial: `${volume.Name}-${snapshotId(backup.Snapshot)}`,
      when: (values) => !isInPlace(values),
    },
    node: { ...nodeField(readyNodes()), when: (it) => !isInPlace(it) || isPrimaryLost(volume) },
    ...confirmations(volume, isInPlace),
  },
  command: (values) => [
    ...["volume", "restore", `--snapshot=${snapshotId(backup.Snapshot)}`],
    !isInPlace(values) && `--as=${values.name}`,
    ...placeFlags(values),
    argument(volume),
  ],
  preview: (values) => <RestorePreview volume={volume} backup={backup} values={values} />,
  async run(values, report) {
    const choice = { Volume: volume.ID, Snapshot: backup.Snapshot, As: values.name || null };
    report("Reading the repository.");
    const body = { ID: newId(), ...choice, ...place(values) };
    const { Begun, Notes } = await v1("post", "/restores", { body });
    const outcomes = await allOutcomes(
      Begun.map((it) => operationOutcome(it.VolumeID, it.ID, report)),
    );
    return joined(outcomes, Notes);
  },
});

function RestorePreview(props: { volume: Volume; backup: V1["ListedBackup"]; values: Values }) {
  const { volume, backup, values } = props;
  const inPlace = isInPlace(values);
  const together = values.force
    ? "Volumes without a backup from the same instant are not restored."
    : "All of them are restored to the same instant.";
  return (
    <>
      <p>
        This backup is from <b>{moment(backup.At)}</b>, <When time={backup.At} />
        {backup.SizeBytes !== null && `, and has ${bytes(backup.SizeBytes)} of data`}.{" "}
        {inPlace
          ? "Anything written since then will no longer be in the volume."
          : `No task is stopped, and ${volume.Name} stays as it is.`}
      </p>
      {CATALOG_WARNINGS[backup.Standing] && (
        <Note tone="warn">{CATALOG_WARNINGS[backup.Standing]}</Note>
      )}
      {inPlace && <Replacement volume={volume} together={together} />}
      {inPlace && needsConfirmation(volume) && !hasRole("admin") && (
        <Note tone="bad">
          {volume.Node} is unreachable, and only an admin can confirm that it is powered off.
        </Note>
      )}
    </>
  );
}

export function move(volume: Volume): Action<"node"> {
  const [users, others] = [quoted(volume.UsedBy), quoted(companions(volume))];
  const stop =
    users &&
    ` Then Shoal stops ${users}, sends the last changes, and starts the tasks again on the new node.`;
  return {
    verb: "Move",
    object: volume.Name,
    needs: toChangeVolume(volume),
    text: `The data is copied and verified first.${stop} Nothing is lost, and if a step fails the volume stays where it is.${others && ` A task also writes ${others}, and all move together.`}`,
    danger: !!users,
    fields: { node: nodeField(readyNodes().filter((id) => id !== volume.NodeID)) },
    command: ({ node }) => ["volume", "move", argument(volume), node],
    run: (values, report) => start(volume, "move", values, report),
  };
}

export const failOver = (volume: Volume): Action<string> => ({
  verb: "Fail over",
  object: volume.Name,
  needs: toReplace(volume),
  text: isPrimaryLost(volume)
    ? `The volume switches to a standby copy. If ${nodeName(volume.NodeID)} will be back soon, you can avoid data loss by waiting for it.`
    : "The volume switches to a standby copy.",
  danger: true,
  fields: {
    node: nodeField(completeCopies(volume).map((it) => it.NodeID)),
    ...confirmations(volume),
  },
  command: (values) => ["volume", "failover", ...placeFlags(values), argument(volume)],
  preview: ({ node, force }) => (
    <>
      {completeCopies(volume)
        .filter((it) => !node || node === nodeName(it.NodeID))
        .map(({ NodeID, AsOf }) => (
          <Note tone="bad">
            The copy on {nodeName(NodeID)} is from {moment(AsOf!)}, <When time={AsOf} />. A failover
            to it loses everything that was written since then.
          </Note>
        ))}
      <Replacement
        volume={volume}
        together={
          force
            ? "Each fails over to its own newest copy."
            : "All of them fail over to the same instant."
        }
      />
    </>
  ),
  run: (values, report) => start(volume, "failover", values, report),
});

export const reset = (volume: Volume): Action<string> => ({
  verb: "Reset",
  object: volume.Name,
  needs: toReplace(volume),
  text: "The volume is replaced with an empty one. Use this as a last resort, when there is neither a standby copy nor a backup.",
  danger: true,
  fields: confirmations(volume),
  command: (values) => ["volume", "reset", ...placeFlags(values), argument(volume)],
  preview: () => <Replacement volume={volume} together="Only this volume is emptied." />,
  run: (values, report) => start(volume, "reset", values, report),
});

export const rollBackVolume = (volume: Volume, data: V1["SetAsideData"]): Action<string> => ({
  verb: "Roll back",
  object: `to ${data.Name}`,
  needs: "admin",
  text: `\`${volume.Name}\` is rolled back to this retained data, on ${data.Node}. Anything written since the data was retained will no longer be in the volume.`,
  danger: true,
  fields: confirmations(volume),
  command: (values) => [
    ...["volume", "adopt", `--from=${data.Name}`, ...placeFlags({ ...values, node: data.Node })],
    argument(volume),
  ],
  preview: () => (
    <Replacement
      volume={volume}
      together="Volumes that were retained together are rolled back together."
    />
  ),
  async run(values, report) {
    const body = { ID: newId(), From: data.Name, ...place({ ...values, node: data.NodeID }) };
    await v1("post", "/volumes/{name}/adopt", { name: volume.ID, body });
    return groupOutcome(volume.ID, body.ID, report);
  },
});
