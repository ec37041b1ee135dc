// Changes how much CPU and memory each task of a service may use, and has reserved.

import type { Service } from "../api/docker";
import { parseBytes } from "../format";
import type { Action } from "../ui/action";
import type { Field } from "../ui/field";
import { type Edit, editing } from "./service-edit";

const CPUS = {
  measure: "NanoCPUs",
  form: "cores, such as 0.5",
  read: (text: string) => (/^\d{1,5}(\.\d+)?$/.test(text) ? Math.round(+text * 1e9) : undefined),
  write: (nanos: number) => `${nanos / 1e9}`,
} as const;

const MEMORY = {
  measure: "MemoryBytes",
  form: "a size with its unit, such as 512m or 2g",
  // Nobody means 64 bytes by `64`.
  read: (text: string) => (/^[1-9]\d{0,5}$/.test(text) ? undefined : parseBytes(text)),
  write: (bytes: number) => (bytes % 2 ** 20 ? `${bytes}` : `${bytes / 2 ** 20}m`),
} as const;

/** By the names of their flags. */
const AMOUNTS = {
  "limit-cpu": { label: "CPU limit", kind: "Limits", ...CPUS },
  "limit-memory": { label: "Memory limit", kind: "Limits", ...MEMORY },
  "reserve-cpu": { label: "Reserved CPU", kind: "Reservations", ...CPUS },
  "reserve-memory": { label: "Reserved memory", kind: "Reservations", ...MEMORY },
} as const;

type Flag = keyof typeof AMOUNTS;
type Values = Record<Flag, string>;

const FLAGS = Object.keys(AMOUNTS) as Flag[];

const setting =
  (flags: Flag[], values: Values): Edit =>
  ({ TaskTemplate: task }) => {
    for (const flag of flags) {
      const { label, kind, measure, form, read } = AMOUNTS[flag];
      const amount = read(values[flag].trim() || "0");
      if (amount === undefined)
        throw new Error(`${label}: \`${values[flag]}\` is not valid. Enter ${form}.`);
      task.Resources ??= {};
      task.Resources[kind] = { ...task.Resources[kind], [measure]: amount };
    }
  };

export function editLimits(service: Service): Action<Flag> {
  const { Name, TaskTemplate } = service.Spec;
  const field = (flag: Flag): Field => {
    const { label, kind, measure, form, write } = AMOUNTS[flag];
    const amount = TaskTemplate.Resources?.[kind]?.[measure];
    return { label: `${label} (${form})`, optional: true, initial: amount ? write(amount) : "" };
  };
  const changed = (values: Values) => FLAGS.filter((it) => values[it].trim() !== field(it).initial);
  return {
    verb: "Change",
    object: `the limits of ${Name}`,
    text: "These apply to each task. Leave a field empty for no limit or reservation. A task is throttled at its CPU limit, and killed if it exceeds its memory limit. It is scheduled only on a node that can satisfy its reservations.",
    fields: Object.fromEntries(FLAGS.map((it) => [it, field(it)])) as Record<Flag, Field>,
    command: (values) => [
      ...["svc", "update"],
      ...changed(values).map((it) => `--${it}=${values[it].trim() || 0}`),
      Name,
    ],
    ...editing<Flag>(service, (values) =>
      changed(values).length ? setting(changed(values), values) : undefined,
    ),
  };
}
