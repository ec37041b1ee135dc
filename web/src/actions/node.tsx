// What can be done to a node. The node `self` is the machine that the page talks to.

import { v1 } from "../api/client";
import type { Node, NodeSpec } from "../api/docker";
import { bytes } from "../format";
import { nodeName } from "../state/objects";
import type { Action } from "../ui/action";
import { changeSpec } from "./change";
import { Preview } from "./plan";

/** `result` completes a sentence that begins with the node's name. */
async function change({ ID }: Node, result: string, edit: (spec: NodeSpec) => void) {
  const warnings = await changeSpec(`/nodes/${ID}`, edit);
  return { text: `\`${nodeName(ID)}\` ${result}.`, warnings };
}

export const drain = (node: Node): Action<"force"> => ({
  verb: "Drain",
  object: nodeName(node.ID),
  needs: "admin",
  text: "The node's tasks move to other nodes, and no new tasks are scheduled on it.",
  danger: true,
  fields: {
    force: {
      label: "Also stop tasks whose volumes are on this node, until the node is activated again",
      type: "checkbox",
    },
  },
  command: ({ force }) => ["node", "drain", force && "--force", nodeName(node.ID)],
  preview: () => <Preview load={() => v1("post", "/plan/drain", { body: { Nodes: [node.ID] } })} />,
  async run({ force }) {
    const body = { Force: !!force };
    const { Warnings } = await v1("post", "/nodes/{name}/drain", { name: node.ID, body });
    return { text: `\`${nodeName(node.ID)}\` is being drained.`, warnings: Warnings };
  },
});

export const activate = (node: Node): Action => ({
  verb: "Activate",
  object: nodeName(node.ID),
  needs: "admin",
  text: "New tasks can be scheduled on this node again.",
  command: () => ["node", "activate", nodeName(node.ID)],
  run: () => change(node, "is active again", (spec) => (spec.Availability = "active")),
});

export const addLabel = (node: Node): Action<"key" | "value"> => ({
  verb: "Add label",
  object: `to ${nodeName(node.ID)}`,
  needs: "admin",
  fields: { key: { label: "Key" }, value: { label: "Value", optional: true } },
  command: ({ key, value }) => ["node", "update", `--label-add=${key}=${value}`, nodeName(node.ID)],
  run: ({ key, value }) =>
    change(node, "has the new label", (spec) => (spec.Labels = { ...spec.Labels, [key]: value })),
});

export const removeLabel = (node: Node, key: string): Action => ({
  verb: "Remove",
  object: `the label ${key}`,
  needs: "admin",
  text: "Tasks whose placement constraints require this label are moved off this node.",
  danger: true,
  command: () => ["node", "update", `--label-rm=${key}`, nodeName(node.ID)],
  run: () => change(node, "no longer has that label", (spec) => delete spec.Labels[key]),
});

async function pruned(name: string, body: object) {
  const { Kinds } = await v1("post", "/nodes/{name}/prune", { name, body });
  return `Freed ${bytes(Kinds.reduce((sum, it) => sum + it.FreedBytes, 0))}.`;
}

export const prune = (id: string): Action<"all" | "containers"> => ({
  verb: "Prune",
  object: id === "self" ? "this machine" : nodeName(id),
  needs: "admin",
  text: "This removes the build cache, and unused, untagged images. Volumes and anything that a service needs are kept.",
  danger: true,
  fields: {
    all: { label: "Also remove unused tagged images", type: "checkbox" },
    containers: {
      label: "Also remove stopped containers, with their files and logs",
      type: "checkbox",
    },
  },
  command: ({ all, containers }) => [
    ...["node", "prune", all && "--all", containers && "--containers"],
    nodeName(id),
  ],
  run: ({ all, containers }) => pruned(id, { AllImages: !!all, Containers: !!containers }),
});

export const pruneVolume = (id: string, volume: string): Action => ({
  verb: "Remove",
  object: `the volume ${volume}`,
  needs: "admin",
  text: "The volume's data is permanently deleted. The build cache and unused, untagged images are also removed.",
  danger: true,
  command: () => ["node", "prune", `--volume=${volume}`, nodeName(id)],
  run: () => pruned(id, { Volumes: [volume] }),
});
