// What can be done to containers, local volumes, certificates and the other simple objects.

import { docker, toChange, v1 } from "../api/client";
import { sentence } from "../format";
import type { Action } from "../ui/action";

const LOSSES = {
  container: "Its files and its log are deleted. Its named volumes are kept.",
  image: "An image that was built here and never pushed can't be pulled again.",
  volume: "The volume's data is permanently deleted.",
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
    return `The ${kind} \`${name}\` was removed.`;
  },
});

const CONTROLLED = { start: "started", stop: "stopped", restart: "restarted" };

export const control = (verb: keyof typeof CONTROLLED, name: string, id: string): Action => ({
  verb: sentence(verb),
  object: name,
  needs: "admin",
  danger: verb !== "start",
  command: () => [verb, name],
  run: () =>
    docker("POST", `/containers/${id}/${verb}`).then(() => `\`${name}\` was ${CONTROLLED[verb]}.`),
});

export const renew = (host: string): Action => ({
  verb: "Renew",
  object: `the certificate of ${host}`,
  needs: "admin",
  command: () => ["cert", "renew", host],
  async run() {
    await v1("post", "/certificates/{name}/renew", { name: host });
    return `A new certificate for \`${host}\` is being requested.`;
  },
});
