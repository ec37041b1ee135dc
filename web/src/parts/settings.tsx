// The settings of services, tasks and containers.

import type { Labels, Resources, Service, TaskSpec } from "../api/docker";
import { bytes, sentence, shellWords } from "../format";
import { cluster } from "../state/cluster";
import { ports } from "../state/objects";
import { Card, Facts } from "../ui/layout";
import { code } from "../ui/text";

/** Titles for the settings whose labels don't use the standard terms. */
const SETTING_NAMES: Record<string, string> = {
  "shoal.apart": "Anti-affinity",
  "shoal.down-limit": "Node timeout",
  "shoal.drain-timeout": "Connection draining timeout",
  "shoal.follow-image": "Automatic image updates",
  "shoal.judge": "Release analysis",
  "shoal.near": "Affinity",
  "shoal.together": "Co-location",
};

export const labelLines = (labels: Labels) =>
  Object.entries(labels).map(([key, value]) => code(`${key}=${value}`));

export const resources = ({ NanoCPUs, MemoryBytes }: Resources = {}) =>
  [NanoCPUs && `${NanoCPUs / 1e9} CPUs`, MemoryBytes && bytes(MemoryBytes)]
    .filter(Boolean)
    .join(", ");

/** Variables often hold passwords, and this page is shown to others. Each value takes a click. */
export const environment = (variables: string[] | null | undefined) =>
  variables?.map((variable) => {
    const [name, ...value] = variable.split("=");
    return (
      <details>
        <summary>{code(name)}</summary>
        {code(value.join("="))}
      </details>
    );
  });

/** With `brief`, the variables and the limits are left to cards of their own. */
export function TaskSettings({ spec, brief }: { spec: TaskSpec; brief?: boolean }) {
  const container = spec.ContainerSpec;
  const networks = cluster.value.network;
  return (
    <Card title="Container">
      <Facts
        facts={{
          Image: code(container.Image),
          Command: code(shellWords([...(container.Command ?? []), ...(container.Args ?? [])])),
          User: container.User,
          Environment: !brief && environment(container.Env),
          "Health check": code(container.Healthcheck?.Test?.slice(1).join(" ")),
          Limits: !brief && resources(spec.Resources?.Limits),
          Reservations: !brief && resources(spec.Resources?.Reservations),
          Restart: spec.RestartPolicy?.Condition,
          Constraints: spec.Placement?.Constraints?.map(code),
          Mounts: container.Mounts?.map((it) => code(`${it.Source ?? ""}:${it.Target}`)),
          Networks: spec.Networks?.map((it) => networks.get(it.Target)?.Name ?? it.Target),
          Secrets: container.Secrets?.map((it) => it.SecretName),
          Configs: container.Configs?.map((it) => it.ConfigName),
        }}
      />
    </Card>
  );
}

/**
 * The watch has Shoal's own settings as labels, so each gets a row here automatically. Routes
 * have a card.
 */
export function ServiceSettings({ service }: { service: Service }) {
  const { Labels, Mode, UpdateConfig: update, TaskTemplate } = service.Spec;
  const { Order = "stop-first", FailureAction = "pause" } = {
    ...update,
    ...service.Shoal?.UpdateRules,
  };
  const labels = Object.entries(Labels);
  const own = labels.filter(([key]) => key.startsWith("shoal."));
  const title = (key: string) =>
    SETTING_NAMES[key] ?? sentence(key.slice("shoal.".length).replace(/[.-]/g, " "));
  return (
    <>
      <Card title="Service">
        <Facts
          facts={{
            ID: code(service.ID),
            Mode: Object.keys(Mode)[0]?.replace("Job", " job"),
            Ports: ports(service).map(code),
            Updates:
              update &&
              `${update.Parallelism || "all"} at a time, ${Order}, ${FailureAction} on failure`,
            ...Object.fromEntries(
              own
                .filter(([key]) => key !== "shoal.routes")
                .map(([key, value]) => [title(key), code(value)]),
            ),
            Labels: labelLines(Object.fromEntries(labels.filter((it) => !own.includes(it)))),
          }}
        />
      </Card>
      <TaskSettings spec={TaskTemplate} brief />
    </>
  );
}
