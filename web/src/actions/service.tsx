// What can be done to a service.

import { docker, toChange, v1 } from "../api/client";
import type { Service } from "../api/docker";
import { counted, firstNames, sentence } from "../format";
import { go } from "../state/address";
import { useLoad } from "../state/load";
import { imageOf, stackIn, stackOf } from "../state/objects";
import { useProgress } from "../state/progress";
import { readStack } from "../state/stacks";
import { type Action, UndoneBy } from "../ui/action";
import { Note } from "../ui/layout";
import { Preview, PromotionWarning } from "./plan";
import { change, type Edit, plan } from "./service-edit";

export function scale(service: Service): Action<"replicas"> {
  const { Name, Mode } = service.Spec;
  const to =
    (replicas: string): Edit =>
    (spec) => {
      spec.Mode.Replicated = { Replicas: Number(replicas) };
    };
  const isAutoscaled = "shoal.autoscale" in service.Spec.Labels;
  const initial = `${Mode.Replicated?.Replicas ?? 1}`;
  return {
    verb: "Scale",
    object: Name,
    needs: toChange(stackOf(service)),
    text: isAutoscaled
      ? "This service is autoscaled. You can only stop it with 0, and start it again."
      : undefined,
    fields: { replicas: { label: "Replicas", type: "number", initial } },
    command: ({ replicas }) => ["svc", "scale", `${Name}=${replicas}`],
    preview: ({ replicas }) => (
      <>
        {replicas && <Preview of={replicas} load={() => plan(service, to(replicas))} />}
        {(!isAutoscaled || replicas === "0") && (
          <UndoneBy stack={stackOf(service)} only="if its file sets `replicas` for this service" />
        )}
      </>
    ),
    run: ({ replicas }) =>
      change(service, to(replicas), `is being scaled to ${counted(Number(replicas), "replica")}`),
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
    run: () => change(service, edit, "is being restarted"),
  };
}

/** Without a service, it rebalances all whose tasks can be moved. */
export function rebalance(service?: Service): Action {
  const body = { Services: service ? [service.ID] : [] };
  return {
    verb: "Rebalance",
    object: service?.Spec.Name ?? "all services",
    needs: toChange(service && stackOf(service)),
    text: "Tasks move to the nodes that have too few, one at a time. Each new task is ready before the old one stops.",
    command: () => ["svc", "rebalance", service?.Spec.Name ?? false],
    preview: () => <Preview load={() => v1("post", "/plan/rebalance", { body })} />,
    run: () => v1("post", "/rebalance", { body }).then(() => "The tasks are being rebalanced."),
  };
}

export function setImage(service: Service): Action<"image" | "canary"> {
  const [{ Name }, initial] = [service.Spec, imageOf(service)];
  // The plan leaves the tag as it is, so that typing asks no registry.
  const unpinned =
    (image: string): Edit =>
    (spec) => {
      spec.TaskTemplate.ContainerSpec.Image = image;
    };
  return {
    verb: "Set image",
    object: `of ${Name}`,
    needs: toChange(stackOf(service)),
    definedBy: stackOf(service),
    fields: {
      image: { label: "Image", initial },
      canary: {
        label: "Canary: percentage of a route's requests to send to it first (optional)",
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
    preview: ({ image, canary }) =>
      !canary &&
      !["", initial].includes(image.trim()) && (
        <Preview of={image} load={() => plan(service, unpinned(image.trim()))} />
      ),
    async run(values) {
      const name = values.image.trim();
      const pinned = await v1("get", "/images/pin", { query: { name } });
      const edit: Edit = ({ TaskTemplate: task }) => {
        task.ContainerSpec.Image = pinned.Image ?? name;
        if (pinned.Image) task.Placement = { ...task.Placement, Platforms: pinned.Platforms };
      };
      const result = values.canary
        ? "is running the image as a canary"
        : "is being updated to the image";
      const { text, warnings } = await change(service, edit, result, {
        shoalCanary: values.canary,
      });
      return { text, warnings: [pinned.Warning, ...warnings] };
    },
  };
}

export const rollBack = ({ ID, Spec }: Service, to: number, warning?: string): Action => ({
  verb: "Roll back",
  object: `${Spec.Name} to version ${to}`,
  text: warning,
  danger: !!warning,
  needs: toChange(stackIn(Spec.Labels)),
  definedBy: stackIn(Spec.Labels),
  command: () => ["svc", "rollback", `--to=${to}`, Spec.Name],
  preview: () => (
    <Preview
      load={() => v1("post", "/plan", { body: { RollBack: [Spec.Name], RollBackTo: to } })}
    />
  ),
  async run() {
    await v1("post", "/services/{name}/rollout", { name: ID, query: { action: "rollback", to } });
    return `\`${Spec.Name}\` is rolling back to version ${to}.`;
  },
});

const STEERING = {
  pause: { text: "No further task is replaced until the update is resumed.", result: "is paused" },
  resume: { text: "The remaining tasks are replaced.", result: "was resumed" },
  promote: {
    text: "The canary's version replaces all tasks, in a rolling update.",
    result: "is being rolled out to all tasks",
  },
  abort: {
    text: "The service is rolled back to the last version that was fully deployed.",
    result: "is being rolled back",
  },
};

/** The canary's health can change while the dialog is open, so the dialog asks for it itself. */
const Promotion = ({ service }: { service: Service }) => (
  <PromotionWarning health={useProgress(service).data?.CanaryHealth} />
);

export const steer = (service: Service, action: keyof typeof STEERING): Action => ({
  verb: sentence(action),
  object: `the update of ${service.Spec.Name}`,
  needs: toChange(stackOf(service)),
  text: STEERING[action].text,
  preview: () => action === "promote" && <Promotion service={service} />,
  command: () => ["svc", "rollout", action, service.Spec.Name],
  async run() {
    await v1("post", "/services/{name}/rollout", { name: service.ID, query: { action } });
    return `The update of \`${service.Spec.Name}\` ${STEERING[action].result}.`;
  },
});

export const runNow = ({ ID, Spec }: Service): Action => ({
  verb: "Run",
  object: `${Spec.Name} now`,
  needs: toChange(stackIn(Spec.Labels)),
  command: () => ["svc", "run-now", Spec.Name],
  async run() {
    await v1("post", "/services/{name}/runs", { name: ID });
    return `A new run of \`${Spec.Name}\` is starting.`;
  },
});

/** Names the services that the stack's file makes depend on this one. */
function Dependants({ name, stack }: { name: string; stack: string }) {
  const members = useLoad(stack, () => readStack(stack)).data?.Services ?? [];
  const names = members.filter((it) => it.DependsOn?.includes(name)).map((it) => it.Name);
  return (
    names.length > 0 && <Note tone="warn">Other services depend on it: {firstNames(names)}.</Note>
  );
}

export const removeService = ({ ID, Spec }: Service): Action => ({
  verb: "Remove",
  object: Spec.Name,
  needs: toChange(stackIn(Spec.Labels)),
  definedBy: stackIn(Spec.Labels),
  text: "The service's tasks are stopped, and its version history is deleted. Its volumes are kept.",
  danger: true,
  preview() {
    const stack = stackIn(Spec.Labels);
    return stack && <Dependants name={Spec.Name} stack={stack} />;
  },
  command: () => ["svc", "rm", Spec.Name],
  async run() {
    await docker("DELETE", `/services/${ID}`);
    go("services");
    return `\`${Spec.Name}\` was removed.`;
  },
});
