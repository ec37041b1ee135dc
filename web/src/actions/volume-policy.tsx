// Changes the settings of a volume: what all such dialogs share, and those for copies and writers.

import { v1, type V1 } from "../api/client";
import { bytes, parseBytes, sentence } from "../format";
import { useLoad } from "../state/load";
import { nodeName } from "../state/objects";
import { isPrimaryLost, problemsOf, spanFlag, spanText, completeCopies } from "../state/volumes";
import type { Action, Report } from "../ui/action";
import { Note, Warnings } from "../ui/layout";
import { Prose } from "../ui/text";
import { againIfStale } from "./change";
import { readVolume, reportStep, until } from "./outcome";
import { argument, toChangeVolume } from "./volume";

type Volume = V1["Volume"];
type Policy = V1["VolumePolicy"];

/** The dialog stops waiting once a problem has lasted for this long. The cluster goes on trying. */
const PROBLEM_MS_MAX = 15_000;

const review = async (id: string, body: Policy) =>
  (await v1("post", "/volumes/{name}/policy/review", { name: id, body })).Warnings;

/**
 * Edits the settings as they are now, so that all which `edit` leaves alone stay. Returns the
 * volume as it was, and the leader's warnings.
 */
export const changePolicy = ({ ID }: Volume, edit: (policy: Policy) => Policy) =>
  againIfStale(async () => {
    const volume = await readVolume(ID)();
    const body = { Before: volume.Policy, Policy: edit(volume.Policy) };
    const warnings = await review(ID, body.Policy);
    await v1("put", "/volumes/{name}/policy", { name: ID, body });
    return { before: volume, warnings };
  });

/** The leader's warnings about new settings. What it refuses, it says when they are sent. */
export function Review({ volume, policy }: { volume: Volume; policy: Policy }) {
  const load = () => review(volume.ID, policy);
  const { data } = useLoad(volume.ID, load, { on: [JSON.stringify(policy)], noRetry: true });
  return <Warnings texts={data} />;
}

/**
 * Unlike a service, a volume keeps such a change through deployments, until the file changes too.
 */
export const Declared = ({ volume, name }: { volume: Volume; name: string }) => (
  <Note tone="warn">
    <Prose
      text={
        volume.Stack
          ? `The file of \`${volume.Stack}\` sets this with \`${name}\`. Your change lasts until somebody deploys a different \`${name}\`. To make it permanent, make the same change in the file.`
          : "A service declares these settings in its labels. Your change lasts until those labels change."
      }
    />
  </Note>
);

/** Choices of a time, among which is always the present one. */
function spans(usual: number[], present: number, text: (span: string) => string) {
  const all = [...new Set([...usual, present])].filter(Boolean).sort((a, b) => a - b);
  return Object.fromEntries(all.map((ms) => [ms, text(spanText(ms))]));
}

type CopyValues = Record<"count" | "every" | "size" | "failover", string>;

function withCopies(policy: Policy, { count, every, size, failover }: CopyValues): Policy {
  if (count === "0") return { ...policy, Copies: null };
  const settings = {
    Count: Number(count),
    EveryMs: Number(every),
    SizeBytes: parseBytes(size) ?? 0,
    FailoverWithinMs: Number(failover),
  };
  return { ...policy, Copies: { ...policy.Copies, ...settings } };
}

function copyFields({
  Policy: { Copies: copies, Snapshots: snapshots },
  Layout,
  SizeBytes,
}: Volume) {
  const when = ({ count }: Record<string, string>) => count !== "0";
  const [everyMs, failoverMs] = [copies?.EveryMs ?? 60_000, copies?.FailoverWithinMs ?? 0];
  const sizeMiB = Math.ceil(Math.max(copies?.SizeBytes ?? 0, snapshots?.SizeBytes ?? 0) / 2 ** 20);
  const younger = (span: string) => `If a copy is at most ${span} old`;
  return {
    count: {
      label: "Number of standby copies",
      options: { ...(copies && { 0: "None" }), 1: "1", 2: "2", 3: "3", 4: "4" },
      initial: `${copies?.Count ?? 1}`,
    },
    every: {
      label: "Copy interval",
      options: spans([1000, 10_000, 60_000, 600_000], everyMs, (span) => `Every ${span}`),
      initial: `${everyMs}`,
      hint: "A failover loses what was written after the last copy, which is usually about one interval of writes (the RPO).",
      when,
    },
    size: {
      label: "Size limit of the volume",
      initial: !sizeMiB ? "" : sizeMiB % 1024 ? `${sizeMiB}m` : `${sizeMiB / 1024}g`,
      // Only a volume that is on btrfs already shows that its node can do without one.
      optional: Layout === "btrfs",
      hint: `Such as \`20g\`.${SizeBytes ? ` It has ${bytes(SizeBytes)} now.` : ""} You can raise this later.`,
      when,
    },
    failover: {
      label: "Automatic failover",
      options: { 0: "Never", ...spans([60_000, 300_000, 1_800_000], failoverMs, younger) },
      initial: `${failoverMs}`,
      hint: "Choose a time well above the copy interval, because detecting a failed node also takes time.",
      when,
    },
  };
}

export const setUpCopies = (volume: Volume): Action<keyof CopyValues> => ({
  verb: volume.Policy.Copies ? "Change" : "Set up",
  object: `the standby copies of ${volume.Name}`,
  needs: toChangeVolume(volume),
  text: "If the volume's primary node fails, its task can continue with a standby copy on another node. Standby copies don't replace backups, because they also replicate mistakes within seconds. The nodes need `btrfs-progs`.",
  fields: copyFields(volume),
  command: ({ count, every, size, failover }) => [
    ...["volume", "update", `--copies=${count}`],
    every && `--copy-every=${spanFlag(Number(every))}`,
    size && `--size=${size}`,
    failover && `--failover-within=${failover === "0" ? 0 : spanFlag(Number(failover))}`,
    argument(volume),
  ],
  preview: (values) => <CopiesPreview volume={volume} policy={withCopies(volume.Policy, values)} />,
  async run(values, report) {
    if (values.size && parseBytes(values.size) === undefined) {
      throw new Error(`\`${values.size}\` is not a size. Write one such as \`500m\` or \`20g\`.`);
    }
    const { before } = await changePolicy(volume, (policy) => withCopies(policy, values));
    if (values.count === "0") return `\`${volume.Name}\` no longer has standby copies.`;
    return copiesOutcome(before, report);
  },
});

function CopiesPreview({ volume, policy }: { volume: Volume; policy: Policy }) {
  const sizeBytes = policy.Copies?.SizeBytes;
  return (
    <>
      {!policy.Copies && (
        <Note tone="warn">The standby copies are deleted. The live data is kept.</Note>
      )}
      {policy.Copies && volume.Layout === "directory" && (
        <Note tone="warn">
          The volume is first converted to btrfs, which stops its tasks once, briefly. Writing may
          be slower afterwards.
        </Note>
      )}
      {!!sizeBytes && (
        <p class="muted">
          The primary node and each node with a standby copy reserve two and a half times{" "}
          {bytes(sizeBytes)} of disk space, unless their file system is btrfs.
        </p>
      )}
      <Review volume={volume} policy={policy} />
      {volume.Declared.Copies && <Declared volume={volume} name="x-copies" />}
    </>
  );
}

/** What is still missing until the volume is as safe as its settings ask. */
function awaited(volume: Volume, { Count, FailoverWithinMs }: V1["CopyPolicy"]) {
  const unfinished = volume.Copies.find((it) => !it.AsOf);
  if (volume.Layout === "directory") return "Waiting for the conversion.";
  if (unfinished) return `Sending the first standby copy to ${unfinished.Node}.`;
  if (volume.Copies.length < Count) return "Looking for a node for a standby copy.";
  if (FailoverWithinMs && !volume.FailoverArmed) return "Waiting until failover is armed.";
  return volume.Problem && "Checking the settings.";
}

function obstacle(volume: Volume) {
  if (isPrimaryLost(volume)) return `${volume.Node} is unreachable`;
  // The first copy takes as long as its data needs, and failover can't be armed before.
  const isCopied = completeCopies(volume).length === volume.Copies.length;
  const unarmed = isCopied && volume.FailoverObstacle;
  return problemsOf(volume)[0] ?? (unarmed && `failover is not armed: ${unarmed}`);
}

function copiesOutcome(before: Volume, report: Report) {
  let fineMs = Date.now();
  return until(readVolume(before.ID), (now) => {
    const { Name, Policy, Operation, LastOperation: ended } = now;
    if (!Policy.Copies)
      throw new Error(`The copies of \`${Name}\` were turned off in the meantime.`);
    if (ended?.Error && ended.ID !== before.LastOperation?.ID) {
      throw new Error(`The conversion failed, and the data is unchanged: ${ended.Error}`);
    }
    const step = awaited(now, Policy.Copies);
    if (!step && !Operation) {
      const nodes = now.Copies.map((it) => nodeName(it.NodeID)).join(", ");
      return `\`${Name}\` is copied to ${nodes}.${now.FailoverArmed ? " Failover is armed." : ""}`;
    }
    const why = (!Operation || isPrimaryLost(now)) && obstacle(now);
    if (!why) fineMs = Date.now();
    if (why && Date.now() - fineMs > PROBLEM_MS_MAX) {
      throw new Error(`${sentence(why)}\nThe settings were saved, and the cluster keeps trying.`);
    }
    if (Operation) reportStep(now, report);
    else if (step) report(step);
  });
}

type Sharing = Record<"oneWriter" | "shared" | "apart", string>;

/** The limit of one writer wins over the word that the data is for sharing. */
const sharingPolicy = ({ oneWriter, shared, apart }: Sharing) => ({
  OneWriter: !!oneWriter,
  Off: shared && !oneWriter ? ["one-writer" as const] : [],
  Apart: !!apart,
});

export const setSharing = (volume: Volume): Action<keyof Sharing> => ({
  verb: "Change",
  object: `how tasks use ${volume.Name}`,
  needs: toChangeVolume(volume),
  fields: {
    oneWriter: {
      label: "Allow only one writer (for a database)",
      type: "checkbox",
      initial: volume.Policy.OneWriter ? "on" : "",
    },
    shared: {
      label: "Or allow multiple writers (for uploads, for example)",
      type: "checkbox",
      initial: volume.Policy.Off?.includes("one-writer") ? "on" : "",
    },
    apart: {
      label:
        "Back up and restore it independently of the task's other volumes (for dumps or a cache). Unless it has its own standby copies, it is empty after they fail over",
      type: "checkbox",
      initial: volume.Policy.Apart ? "on" : "",
    },
  },
  command: ({ oneWriter, shared, apart }) => [
    ...["volume", "update", `--apart=${!!apart}`],
    (oneWriter || shared) && `--one-writer=${!!oneWriter}`,
    argument(volume),
  ],
  preview: (values) => (
    <>
      <Review volume={volume} policy={{ ...volume.Policy, ...sharingPolicy(values) }} />
      {volume.Declared.OneWriter && <Declared volume={volume} name="x-one-writer" />}
      {volume.Declared.Apart && <Declared volume={volume} name="x-apart" />}
    </>
  ),
  async run(values) {
    await changePolicy(volume, (it) => ({ ...it, ...sharingPolicy(values) }));
    return `The settings of \`${volume.Name}\` were saved.`;
  },
});
