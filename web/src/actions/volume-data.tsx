// What replaces a volume's data or its node: a restore, a move, a failover, a reset or an adoption.

import { hasRole, v1, type V1 } from "../api/client";
import { bytes, moment, sortedBy } from "../format";
import { cluster } from "../state/cluster";
import { nodeName } from "../state/objects";
import { isHolderLost, snapshotId, wholeCopies } from "../state/volumes";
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
const needsWord = (volume: Volume) => isHolderLost(volume) && volume.NodeState !== "removed";

const toReplace = (volume: Volume) => (needsWord(volume) ? "admin" : toChangeVolume(volume));

function nodeField(ids: Iterable<string>): Field {
  const names = sortedBy(Array.from(ids, nodeName), (it) => it);
  const options = Object.fromEntries(names.map((it) => [it, it]));
  return { label: "To the node", options: { "": "Let the cluster choose", ...options } };
}

const readyNodes = () =>
  [...cluster.value.node.values()].filter((it) => it.Status.State === "ready").map((it) => it.ID);

/** The two things that the leader takes only on the user's word. It refuses if one is missing. */
function confirmations(volume: Volume, applies: (values: Values) => boolean = () => true) {
  const risks = [
    volume.Together.length > 0 && "the task's volumes are not of one instant afterwards",
    volume.InDoubt && "a disk has newer data",
  ].filter(Boolean);
  return {
    off: {
      label: `I have made sure that ${nodeName(volume.NodeID)} is switched off. A machine that has only lost its network goes on writing`,
      type: "checkbox",
      required: true,
      when: (values) => needsWord(volume) && hasRole("admin") && applies(values),
    },
    force: {
      label: `Go on even if ${risks.join(", or ")}. That can corrupt a database`,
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
      (isHolderLost(volume)
        ? `Afterwards ${quoted(UsedBy)} can start again.`
        : `Once the data is ready, Shoal stops ${quoted(UsedBy)} and starts the tasks again with that data.`),
    others.length > 0 && `A task writes this volume together with ${quoted(others)}. ${together}`,
    !AwaitsData &&
      `The present data is not deleted. It is set aside on ${nodeName(NodeID)} until you remove it.`,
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
export const DOUBTS = {
  known: "",
  older: "It is older than the cluster's record of backups. Only the repository says what it is.",
  unrecorded:
    "The cluster has not seen this backup being made. That is usual after the cluster's state was restored, but anybody with the repository's password could have written it.",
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
      label: "Restore it",
      options: { same: "In place of the present data", new: "As a new volume, to look at it" },
    },
    name: {
      label: "Name of the new volume",
      initial: `${volume.Name}-${snapshotId(backup.Snapshot)}`,
      when: (values) => !isInPlace(values),
    },
    node: { ...nodeField(readyNodes()), when: (it) => !isInPlace(it) || isHolderLost(volume) },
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
    ? "Those that have no backup of the same instant stay as they are."
    : "All of them go back to the same instant.";
  return (
    <>
      <p>
        This backup is from <b>{moment(backup.At)}</b>, <When time={backup.At} />
        {backup.SizeBytes !== null && `, and has ${bytes(backup.SizeBytes)} of data`}.{" "}
        {inPlace
          ? "What was written since then is no longer in the volume afterwards."
          : `No task is stopped, and ${volume.Name} stays as it is.`}
      </p>
      {DOUBTS[backup.Standing] && <Note tone="warn">{DOUBTS[backup.Standing]}</Note>}
      {inPlace && <Replacement volume={volume} together={together} />}
      {inPlace && needsWord(volume) && !hasRole("admin") && (
        <Note tone="bad">
          {volume.Node} does not answer, and only an admin can confirm that it is switched off.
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
  text: isHolderLost(volume)
    ? `A standby copy becomes the volume. If ${nodeName(volume.NodeID)} will be back soon, waiting for it loses nothing.`
    : "A standby copy becomes the volume.",
  danger: true,
  fields: { node: nodeField(wholeCopies(volume).map((it) => it.NodeID)), ...confirmations(volume) },
  command: (values) => ["volume", "failover", ...placeFlags(values), argument(volume)],
  preview: ({ node, force }) => (
    <>
      {wholeCopies(volume)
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
          force ? "Each takes its newest copy." : "All of them fail over to the same instant."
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
  text: "The volume begins again without any data. This is the last resort, for when there is neither a copy nor a backup.",
  danger: true,
  fields: confirmations(volume),
  command: (values) => ["volume", "reset", ...placeFlags(values), argument(volume)],
  preview: () => <Replacement volume={volume} together="Only this one is emptied." />,
  run: (values, report) => start(volume, "reset", values, report),
});

export const goBack = (volume: Volume, data: V1["SetAsideData"]): Action<string> => ({
  verb: "Go back",
  object: `to ${data.Name}`,
  needs: "admin",
  text: `\`${volume.Name}\` gets this data again, on ${data.Node}. What was written since it was set aside is no longer in the volume afterwards.`,
  danger: true,
  fields: confirmations(volume),
  command: (values) => [
    ...["volume", "adopt", `--from=${data.Name}`, ...placeFlags({ ...values, node: data.Node })],
    argument(volume),
  ],
  preview: () => <Replacement volume={volume} together="What was set aside together comes back." />,
  async run(values, report) {
    const body = { ID: newId(), From: data.Name, ...place({ ...values, node: data.NodeID }) };
    await v1("post", "/volumes/{name}/adopt", { name: volume.ID, body });
    return groupOutcome(volume.ID, body.ID, report);
  },
});
