// What fills the disk of a node.

import { prune, pruneVolume } from "../actions/node";
import { v1, type V1 } from "../api/client";
import { bytes, printable, sentence } from "../format";
import { useLoad } from "../state/load";
import { Do } from "../ui/action";
import { Card, Loaded } from "../ui/layout";
import { Table } from "../ui/table";
import { Meter } from "../ui/text";

const kindOf = ({ Kind }: { Kind: string }) => sentence(Kind.replace("_", " "));

export function Disk({ node }: { node: string }) {
  const load = (signal: AbortSignal) => v1("get", "/nodes/{name}/disk", { name: node, signal });
  // The node visits every file, so it is asked only on opening and after an action.
  const disk = useLoad(node, load, { noRetry: true });
  return (
    <>
      <Card title="Disk space" aside={<Do action={prune(node)} />}>
        <Loaded from={disk}>{(it) => <Shares disk={it} />}</Loaded>
      </Card>
      {!!disk.data?.Largest.length && (
        <Card title="Largest items">
          <Table
            rows={disk.data.Largest}
            keyOf={(it) => it.Kind + it.Name}
            columns={[
              { title: "Name", value: (it) => printable(it.Name) },
              { title: "Kind", class: "wide", value: kindOf },
              { title: "In use", class: "wide", value: (it) => (it.InUse ? "Yes" : "No") },
              {
                title: "Size",
                class: "number",
                value: (it) => it.Bytes,
                cell: (it) => bytes(it.Bytes),
              },
              {
                title: "",
                cell: (it) =>
                  it.Kind === "volumes" && !it.InUse && <Do action={pruneVolume(node, it.Name)} />,
              },
            ]}
          />
        </Card>
      )}
    </>
  );
}

function Shares({ disk: { UsedBytes, FreeBytes, Kinds } }: { disk: V1["NodeDisk"] }) {
  const ours = Kinds.reduce((sum, it) => sum + it.Bytes, 0);
  return (
    <>
      <div class="body plan">
        <p>
          <b>{bytes(UsedBytes)}</b> used, {bytes(ours)} of it by Shoal.{" "}
          <span class="muted">{bytes(FreeBytes)} is free.</span>
        </p>
        <Meter share={UsedBytes / (UsedBytes + FreeBytes)} />
      </div>
      <Table
        rows={Kinds.toSorted((a, b) => b.Bytes - a.Bytes)}
        keyOf={(it) => it.Kind}
        columns={[
          { title: "Kind", cell: kindOf },
          {
            title: "Share",
            class: "wide",
            cell: (it) => <Meter share={it.Bytes / ours} />,
          },
          { title: "Size", class: "number", cell: (it) => bytes(it.Bytes) },
          {
            title: "Unused",
            class: "number",
            cell: (it) => it.UnusedBytes && bytes(it.UnusedBytes),
          },
        ]}
      />
    </>
  );
}
