// What can be done to containers, volumes, certificates and the other simple objects.

import { ANY_DEPLOYER, docker, hasRole, toChange, v1, type V1 } from "../api/client";
import { sentence } from "../format";
import { stackIn } from "../state/objects";
import type { Action } from "../ui/action";

const LOSSES = {
  container: "Its files and its log are deleted. Its named volumes stay.",
  image: "An image that was built here and never pushed can't be pulled again.",
  volume: "Its data is deleted for good.",
  network: "A network that is in use is not removed.",
  secret: "Its data can't be recovered. A secret that a service uses is not removed.",
  config: "Its data can't be recovered. A config that a service uses is not removed.",
};

export const remove = (
  kind: keyof typeof LOSSES,
  name: string,
  id = name,
  stack?: string,
): Action => ({
  verb: "Remove",
  object: `the ${kind} ${name}`,
  needs: toChange(stack),
  text: LOSSES[kind],
  danger: true,
  command: () => [kind, "rm", name],
  async run() {
    await docker("DELETE", `/${kind}s/${id.split("/").map(encodeURIComponent).join("/")}`);
  },
});

export const control = (verb: "start" | "stop" | "restart", name: string, id: string): Action => ({
  verb: sentence(verb),
  object: name,
  needs: "admin",
  danger: verb !== "start",
  command: () => [verb, name],
  run: () => docker("POST", `/containers/${id}/${verb}`),
});

/** 25 digits of base 36 that begin with a decimal one. With it, a repeated request counts once. */
const newId = () =>
  Array.from(crypto.getRandomValues(new Uint8Array(25)), (byte, index) =>
    (byte % (index ? 36 : 10)).toString(36),
  ).join("");

/** A volume may belong to a stack without its label. The daemon shows none of another to a deployer. */
function toChangeVolume({ Labels }: V1["Volume"]) {
  const stack = stackIn(Labels);
  return stack ? toChange(stack) : ANY_DEPLOYER;
}

export const backUp = (volume: V1["Volume"]): Action => ({
  verb: "Back up",
  object: volume.Name,
  needs: toChangeVolume(volume),
  command: () => ["volume", "backup", `${volume.Name}@${volume.Node}`],
  run: () => v1("post", "/volumes/{name}/backups", { name: volume.ID, body: { ID: newId() } }),
});

export const backUpCluster: Action = {
  verb: "Back up",
  object: "the cluster's state",
  needs: "admin",
  command: () => ["swarm", "backup"],
  run: () => v1("post", "/swarm/backups", { body: { ID: newId() } }),
};

export function forgetVolume(volume: V1["Volume"]): Action {
  const { ID, Name, Node, Driver, Options } = volume;
  const isPlain = ["", "local"].includes(Driver) && !Object.keys(Options).length;
  const rest = hasRole("admin") ? "whose Disk tab can delete it" : "where an admin can delete it";
  return {
    verb: "Remove",
    object: `the volume ${Name}`,
    needs: isPlain ? toChangeVolume(volume) : "admin",
    text: `Its backups end, and its standby copies are dropped. The data stays on ${Node}, ${rest}.`,
    danger: true,
    command: () => ["volume", "rm", "--cluster", `${Name}@${Node}`],
    run: () => v1("delete", "/volumes/{name}", { name: ID }),
  };
}

export const renew = (host: string): Action => ({
  verb: "Renew",
  object: `the certificate of ${host}`,
  needs: "admin",
  command: () => ["cert", "renew", host],
  run: () => v1("post", "/certificates/{name}/renew", { name: host }),
});
