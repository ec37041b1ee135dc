// Who uses a secret or a config.

import { hasRole, v1, type V1 } from "../api/client";
import type { Secret, Service } from "../api/docker";
import { cluster, groupBy } from "./cluster";
import { useLoad } from "./load";
import { allServices, isJob } from "./objects";
import { type Route, useRoutes } from "./routes";

export type SecretKind = "secret" | "config";

/** The watch has the variables that come from secrets as a label: `VARIABLE=SECRET,…`. */
export const hasVariableOf = ({ Spec }: Service, kind: SecretKind, secret: Secret) =>
  kind === "secret" &&
  !!Spec.Labels["shoal.secret-env"]?.split(",").some((it) => it.split("=")[1] === secret.Spec.Name);

export function hasFileOf({ Spec }: Service, { ID }: Secret) {
  const { Secrets = [], Configs = [] } = Spec.TaskTemplate.ContainerSpec;
  return Secrets.some((it) => it.SecretID === ID) || Configs.some((it) => it.ConfigID === ID);
}

/** The version that a service has in place of the newest. A job gets its version when it runs. */
export function olderVersion(service: Service, { ID, Spec, Shoal }: Secret) {
  const used = service.Shoal?.Revisions?.[ID];
  const keepsVersions = (Spec.Labels["shoal.on-change"] ?? "restart") === "restart";
  return keepsVersions && !isJob(service) && used && used < Shoal.Revision ? used : undefined;
}

export interface Users {
  /** Their tasks or their routes use it. */
  services: Service[];
  /** Their backups use it. */
  volumes: V1["Volume"][];
  /** The backups of the cluster's state use it. */
  isForCluster: boolean;
}

/** The secret of backups whose settings name none. */
const USUAL_BACKUP_SECRET = "backup";

/**
 * Returns the function that finds the users. The daemon knows a few more, and has the last word on
 * a removal.
 */
export function useSecretUsers() {
  const { volume } = cluster.use();
  const routes = groupBy(useRoutes().data ?? [], (it) => it.ServiceID);
  const load = async () => (hasRole("admin") ? (await v1("get", "/swarm/backups")).Policy : null);
  const ofCluster = useLoad("", load).data?.Secret;
  return (kind: SecretKind, secret: Secret): Users => {
    const { Name } = secret.Spec;
    const isOfRoute = ({ Spec }: Route) =>
      (kind === "secret" ? [Spec.BasicAuth] : [Spec.ErrorPage, Spec.StoppedPage]).includes(Name);
    const uses = (it: Service) =>
      hasFileOf(it, secret) ||
      hasVariableOf(it, kind, secret) ||
      routes.get(it.ID)?.some(isOfRoute);
    const backsUp = ({ Policy: { Backup } }: V1["Volume"]) =>
      kind === "secret" && Backup && (Backup.Secret ?? USUAL_BACKUP_SECRET) === Name;
    return {
      services: allServices().filter(uses),
      volumes: [...volume.values()].filter(backsUp),
      isForCluster: kind === "secret" && ofCluster === Name,
    };
  };
}
