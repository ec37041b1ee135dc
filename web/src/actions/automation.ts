// Turns autoscaling and automatic image updates on and off.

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
  text: "The number of replicas is adjusted to the load. The service scales up immediately, and scales down slowly.",
  fields: {
    range: {
      label: "Minimum and maximum replicas (such as 2-10), or off",
      initial: service.Spec.Labels["shoal.autoscale"] ?? "2-10",
    },
  },
  command: ({ range }) => ["svc", "update", `--autoscale=${range.trim()}`, service.Spec.Name],
  ...editing<"range">(service, ({ range }) => setting("shoal.autoscale", range.trim())),
});

export const autoUpdateImage = (service: Service): Action<"period"> => ({
  verb: "Auto-update",
  object: `the image of ${service.Spec.Name}`,
  text: "Whenever the image's tag points to a new image, that image is deployed in a rolling update.",
  fields: {
    period: {
      label: "How often to check the registry (such as 5m), or off",
      initial: service.Spec.Labels["shoal.follow-image"] ?? "5m",
    },
  },
  command: ({ period }) => ["svc", "update", `--follow-image=${period.trim()}`, service.Spec.Name],
  ...editing<"period">(service, ({ period }) => setting("shoal.follow-image", period.trim())),
});
