// Adds, changes and removes routes. They are texts in a label of their service, and the daemon
// parses them.

import { canWrite, toChange } from "../api/client";
import type { Service, ServiceSpec } from "../api/docker";
import { sortedBy } from "../format";
import { isJob, stackOf } from "../state/objects";
import { routeName } from "../state/routes";
import { type Action, UndoneBy } from "../ui/action";
import { type Edit, editing } from "./service-edit";

const LABEL = "shoal.routes";

const OPTIONS_HINT = "Such as `compress,rate-limit=20/s`, or `redirect=HOST` without a port.";

/**
 * The daemon writes semicolons between the routes, and double quotes around an option that has one.
 */
const routesIn = ({ Labels }: ServiceSpec) =>
  (Labels[LABEL]?.match(/("[^"]*"|[^;"])+/g) ?? []).map((it) => it.trim());

/** Whether this is the text of the route `name`, which is its `HOST[/PATH]`. */
const isRoute = (text: string, name: string) =>
  text.startsWith(name) && /^(:\d+)?(,|$)/.test(text.slice(name.length));

const textOf = ({ Spec }: Service, name: string) =>
  routesIn(Spec).find((it) => isRoute(it, name)) ?? name;

/**
 * Takes the text `removed` out, and puts `added` in. It never drops a protection that the user has
 * not seen.
 */
const replacing =
  (removed: string | undefined, added?: string): Edit =>
  (spec) => {
    const all = routesIn(spec);
    const kept = all.filter((it) => it !== removed);
    if (removed && kept.length === all.length) {
      throw new Error(
        "This route was changed while you were editing it. Close this dialog and try again.",
      );
    }
    if (added) kept.push(added);
    if (kept.length) spec.Labels[LABEL] = kept.join("; ");
    else delete spec.Labels[LABEL];
  };

type NewRoute = "service" | "name" | "port" | "options";

function routeText({ name, port, options }: Record<NewRoute, string>) {
  return [routeName(name) + (port && `:${port}`), options.trim()].filter(Boolean).join(",");
}

/** Offers those of `services` that the caller may change. Without any, there is no action. */
export function addRoute(services: Service[]): Action<NewRoute> | undefined {
  const allowed = services.filter((it) => !isJob(it) && canWrite(toChange(stackOf(it))));
  const choices = sortedBy(allowed, (it) => it.Spec.Name);
  const first = choices.find((it) => routesIn(it.Spec).length) ?? choices[0];
  if (!first) return undefined;
  const chosen = (name: string) => choices.find((it) => it.Spec.Name === name) ?? first;
  const adding = (service: Service) =>
    editing<NewRoute>(service, (values) =>
      values.name.trim() && (values.port || values.options.trim())
        ? replacing(undefined, routeText(values))
        : undefined,
    );
  return {
    verb: "Add",
    object: "a route",
    needs: toChange(stackOf(first)),
    fields: {
      service: {
        label: "Service",
        initial: first.Spec.Name,
        options: Object.fromEntries(choices.map(({ Spec }) => [Spec.Name, Spec.Name])),
        when: () => choices.length > 1,
      },
      name: {
        label: "Host name",
        hint: "Such as `shop.example.com`, or `shop.example.com/api` for one path.",
      },
      port: {
        label: "Port that the service listens on",
        type: "number",
        max: 65535,
        optional: true,
      },
      options: { label: "Options (optional)", optional: true, hint: OPTIONS_HINT },
    },
    command: (values) => [
      ...["svc", "update", `--route-add=${routeText(values)}`],
      chosen(values.service).Spec.Name,
    ],
    preview: (values) => (
      <>
        {adding(chosen(values.service)).preview?.(values)}
        <UndoneBy stack={stackOf(chosen(values.service))} />
      </>
    ),
    async run(values, report) {
      if (!values.port && !values.options.trim()) {
        throw new Error("Enter the port that the service listens on.");
      }
      return adding(chosen(values.service)).run(values, report);
    },
  };
}

export function changeRoute(service: Service, name: string): Action<"route"> {
  const initial = textOf(service, name);
  return {
    verb: "Change",
    object: `the route ${name}`,
    fields: {
      route: { label: "Route", initial, hint: "Write it as `HOST[/PATH]:PORT[,OPTION]…`." },
    },
    command: ({ route }) => [
      ...["svc", "update", !isRoute(route.trim(), name) && `--route-rm=${name}`],
      `--route-add=${route.trim()}`,
      service.Spec.Name,
    ],
    ...editing<"route">(service, ({ route }) =>
      ["", initial].includes(route.trim()) ? undefined : replacing(initial, route.trim()),
    ),
  };
}

export function removeRoute(service: Service, name: string): Action {
  const { definedBy, ...removal } = editing(service, () => replacing(textOf(service, name)));
  return {
    verb: "Remove",
    object: `the route ${name}`,
    text: `Clients can no longer reach \`${service.Spec.Name}\` at this address.`,
    danger: true,
    command: () => ["svc", "update", `--route-rm=${name}`, service.Spec.Name],
    ...removal,
    preview: (values) => (
      <>
        {removal.preview?.(values)}
        <UndoneBy stack={definedBy} only="if its file has this route" />
      </>
    ),
  };
}
