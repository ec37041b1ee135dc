// What can be done to a service.

import { docker, toChange, v1 } from "../api/client";
import type { Service, ServiceSpec } from "../api/docker";
import { imageName } from "../format";
import { Preview } from "../parts/plan";
import { stackIn, stackOf } from "../state/objects";
import { go } from "../state/route";
import type { Action } from "../ui/action";
import { changeSpec, readSpec } from "./change";

type Edit = (spec: ServiceSpec) => void;

const change = ({ ID }: Service, edit: Edit, query = {}) =>
  changeSpec(`/services/${ID}`, edit, query);

async function plan({ ID }: Service, edit: Edit) {
  const { Spec } = await readSpec<ServiceSpec>(`/services/${ID}`);
  edit(Spec);
  return v1("post", "/plan", { body: { Services: [{ ...Spec }] } });
}

export function scale(service: Service): Action<"replicas"> {
  const { Name, Mode } = service.Spec;
  const to = (replicas: string) => (spec: ServiceSpec) => {
    spec.Mode.Replicated = { Replicas: Number(replicas) };
  };
  const initial = `${Mode.Replicated?.Replicas ?? 1}`;
  return {
    verb: "Scale",
    object: Name,
    needs: toChange(stackOf(service)),
    text:
      service.Spec.Labels["shoal.autoscale"] &&
      "This service is autoscaled. You can only stop it with 0, and start it again.",
    fields: { replicas: { label: "Replicas", type: "number", initial } },
    command: ({ replicas }) => ["svc", "scale", `${Name}=${replicas}`],
    preview: ({ replicas }) =>
      replicas && <Preview of={replicas} load={() => plan(service, to(replicas))} />,
    run: ({ replicas }) => change(service, to(replicas)),
  };
}

export function restart(service: Service): Action {
  const edit: Edit = ({ TaskTemplate: it }) => {
    it.ForceUpdate = Number.isSafeInteger(it.ForceUpdate) ? it.ForceUpdate + 1 : 0;
  };
  return {
    verb: "Restart",
    object: service.Spec.Name,
    needs: toChange(stackOf(service)),
    text: "All tasks are replaced in a rolling update. The settings stay as they are.",
    command: () => ["svc", "restart", service.Spec.Name],
    preview: () => <Preview load={() => plan(service, edit)} />,
    run: () => change(service, edit),
  };
}

/** Without a service, it levels all whose tasks can be moved. */
export function rebalance(service?: Service): Action {
  const body = { Services: service ? [service.ID] : [] };
  return {
    verb: "Rebalance",
    object: service?.Spec.Name ?? "all services",
    needs: toChange(service && stackOf(service)),
    text: "Tasks move to the nodes that have too few, one at a time. Each new task serves before the old one stops.",
    command: () => ["svc", "rebalance", service?.Spec.Name ?? false],
    preview: () => <Preview load={() => v1("post", "/plan/rebalance", { body })} />,
    run: () => v1("post", "/rebalance", { body }),
  };
}

export function setImage(service: Service): Action<"image" | "canary"> {
  const { Name, TaskTemplate } = service.Spec;
  return {
    verb: "Set image",
    object: `of ${Name}`,
    needs: toChange(stackOf(service)),
    fields: {
      image: { label: "Image", initial: imageName(TaskTemplate.ContainerSpec.Image) },
      canary: {
        label: "Try it first on this percentage of a route's requests (optional)",
        type: "number",
        max: 100,
        optional: true,
      },
    },
    command: ({ image, canary }) => [
      ...["svc", "update", `--image=${image.trim()}`],
      canary && `--canary=${canary}%`,
      Name,
    ],
    async run(values) {
      const name = values.image.trim();
      const pinned = await v1("get", "/images/pin", { query: { name } });
      const edit: Edit = ({ TaskTemplate: task }) => {
        task.ContainerSpec.Image = pinned.Image ?? name;
        if (pinned.Image) task.Placement = { ...task.Placement, Platforms: pinned.Platforms };
      };
      const warnings = await change(service, edit, { shoalCanary: values.canary });
      return [pinned.Warning, warnings].filter(Boolean).join("\n");
    },
  };
}

export const rollBack = ({ ID, Spec }: Service, to: number): Action => ({
  verb: "Roll back",
  object: `${Spec.Name} to version ${to}`,
  needs: toChange(stackIn(Spec.Labels)),
  command: () => ["svc", "rollback", `--to=${to}`, Spec.Name],
  preview: () => (
    <Preview
      load={() => v1("post", "/plan", { body: { RollBack: [Spec.Name], RollBackTo: to } })}
    />
  ),
  run: () =>
    v1("post", "/services/{name}/rollout", { name: ID, query: { action: "rollback", to } }),
});

const STEERING = {
  pause: ["Pause", "No further task is replaced until the update is resumed."],
  resume: ["Resume", "The remaining tasks are replaced."],
  promote: ["Promote", "The canary's version replaces all tasks, in a rolling update."],
  abort: ["Abort", "The service returns to the last version that reached every task."],
} as const;

export const steer = ({ ID, Spec }: Service, action: keyof typeof STEERING): Action => ({
  verb: STEERING[action][0],
  object: `the update of ${Spec.Name}`,
  needs: toChange(stackIn(Spec.Labels)),
  text: STEERING[action][1],
  command: () => ["svc", "rollout", action, Spec.Name],
  run: () => v1("post", "/services/{name}/rollout", { name: ID, query: { action } }),
});

export const runNow = ({ ID, Spec }: Service): Action => ({
  verb: "Run",
  object: `${Spec.Name} now`,
  needs: toChange(stackIn(Spec.Labels)),
  command: () => ["svc", "run-now", Spec.Name],
  run: async () => void (await v1("post", "/services/{name}/runs", { name: ID })),
});

export const removeService = ({ ID, Spec }: Service): Action => ({
  verb: "Remove",
  object: Spec.Name,
  needs: toChange(stackIn(Spec.Labels)),
  text: "Its tasks stop, and its versions are forgotten. Its volumes stay.",
  danger: true,
  command: () => ["svc", "rm", Spec.Name],
  run: () => docker("DELETE", `/services/${ID}`).then(() => go("services")),
});
