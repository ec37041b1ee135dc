// Turns autoscaling and the following of a tag on and off.

import { toChange } from "../api/client";
import type { Service, ServiceSpec } from "../api/docker";
import { stackOf } from "../state/objects";
import type { Action } from "../ui/action";
import { changeSpec } from "./change";

/** Sets a label. The value `off` removes it, with the labels below it. */
const setting = ({ ID }: Service, label: string, value: string) =>
  changeSpec<ServiceSpec>(`/services/${ID}`, ({ Labels }) => {
    if (value !== "off") return void (Labels[label] = value);
    for (const key of Object.keys(Labels)) {
      if (key === label || key.startsWith(`${label}.`)) delete Labels[key];
    }
  });

export const autoscale = (service: Service): Action<"range"> => ({
  verb: "Autoscale",
  object: service.Spec.Name,
  needs: toChange(stackOf(service)),
  definedBy: stackOf(service),
  text: "The load chooses the number of replicas. It rises at once, and falls slowly.",
  fields: {
    range: {
      label: "Least and most replicas, or off",
      initial: service.Spec.Labels["shoal.autoscale"] ?? "2-10",
    },
  },
  command: ({ range }) => ["svc", "update", `--autoscale=${range.trim()}`, service.Spec.Name],
  run: ({ range }) => setting(service, "shoal.autoscale", range.trim()),
});

export const followImage = (service: Service): Action<"period"> => ({
  verb: "Follow tag",
  object: `of ${service.Spec.Name}`,
  needs: toChange(stackOf(service)),
  definedBy: stackOf(service),
  text: "Whatever is pushed to the image's tag is deployed, in a rolling update.",
  fields: {
    period: {
      label: "Time between two looks at the registry, or off",
      initial: service.Spec.Labels["shoal.follow-image"] ?? "5m",
    },
  },
  command: ({ period }) => ["svc", "update", `--follow-image=${period.trim()}`, service.Spec.Name],
  run: ({ period }) => setting(service, "shoal.follow-image", period.trim()),
});
