// Turns autoscaling and the following of a tag on and off.

import type { Service } from "../api/docker";
import type { Action } from "../ui/action";
import { type Edit, editing } from "./service-edit";

/** Sets a label. The value `off` removes it, with the labels below it. */
const setting =
  (label: string, value: string): Edit =>
  ({ Labels }) => {
    if (value !== "off") return void (Labels[label] = value);
    for (const key of Object.keys(Labels)) {
      if (key === label || key.startsWith(`${label}.`)) delete Labels[key];
    }
  };

export const autoscale = (service: Service): Action<"range"> => ({
  verb: "Autoscale",
  object: service.Spec.Name,
  text: "The load chooses the number of replicas. It rises at once, and falls slowly.",
  fields: {
    range: {
      label: "Least and most replicas, or off",
      initial: service.Spec.Labels["shoal.autoscale"] ?? "2-10",
    },
  },
  command: ({ range }) => ["svc", "update", `--autoscale=${range.trim()}`, service.Spec.Name],
  ...editing<"range">(service, ({ range }) => setting("shoal.autoscale", range.trim())),
});

export const followImage = (service: Service): Action<"period"> => ({
  verb: "Follow tag",
  object: `of ${service.Spec.Name}`,
  text: "Whatever is pushed to the image's tag is deployed, in a rolling update.",
  fields: {
    period: {
      label: "Time between two looks at the registry, or off",
      initial: service.Spec.Labels["shoal.follow-image"] ?? "5m",
    },
  },
  command: ({ period }) => ["svc", "update", `--follow-image=${period.trim()}`, service.Spec.Name],
  ...editing<"period">(service, ({ period }) => setting("shoal.follow-image", period.trim())),
});
