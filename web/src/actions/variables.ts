// Sets and removes the environment variables of a service.

import type { Service } from "../api/docker";
import type { Action } from "../ui/action";
import { type Edit, editing } from "./service-edit";

export const nameOf = (variable: string) => variable.split("=", 1)[0] ?? "";

export const valueOf = (variable: string) => variable.slice(nameOf(variable).length + 1);

/** A variable keeps its place, so that setting the same value again replaces no task. */
const setting =
  (variables: string[]): Edit =>
  ({ TaskTemplate: { ContainerSpec: container } }) => {
    for (const variable of variables) {
      if (!/^[^=\s]+=/.test(variable)) {
        throw new Error(`\`${variable}\` is not a variable. Write it as \`NAME=value\`.`);
      }
      const all = container.Env ?? [];
      const isSame = (other: string) => nameOf(other) === nameOf(variable);
      container.Env = all.some(isSame)
        ? all.map((it) => (isSame(it) ? variable : it))
        : [...all, variable];
    }
  };

const settingCommand = ({ Spec }: Service, variables: string[]) => [
  ...["svc", "update"],
  ...variables.map((it) => `--env-add=${it}`),
  Spec.Name,
];

/** Leaves out empty lines and comments, so that a file of variables can be pasted. */
export const lines = (text: string) =>
  text
    .split("\n")
    .map((line) => line.trimStart())
    .filter((line) => line && !line.startsWith("#"));

export const addVariables = (service: Service): Action<"variables"> => ({
  verb: "Add",
  object: `variables to ${service.Spec.Name}`,
  fields: {
    variables: {
      label: "Variables",
      type: "lines",
      hint: "Write one `NAME=value` on each line, without quotes. Existing variables are overwritten. Passwords are safer in a secret.",
    },
  },
  command: ({ variables }) => settingCommand(service, lines(variables)),
  ...editing<"variables">(service, ({ variables }) =>
    lines(variables).length ? setting(lines(variables)) : undefined,
  ),
});

export function changeVariable(service: Service, variable: string): Action<"value"> {
  const [name, initial] = [nameOf(variable), valueOf(variable)];
  // A field of one line would drop the line ends.
  const type = initial.includes("\n") ? "lines" : undefined;
  return {
    verb: "Change",
    object: `the variable ${name}`,
    fields: { value: { label: "Value", type, initial, optional: true } },
    command: ({ value }) => settingCommand(service, [`${name}=${value}`]),
    ...editing<"value">(service, ({ value }) =>
      value === initial ? undefined : setting([`${name}=${value}`]),
    ),
  };
}

export const removeVariable = (service: Service, name: string): Action => ({
  verb: "Remove",
  object: `the variable ${name}`,
  command: () => ["svc", "update", `--env-rm=${name}`, service.Spec.Name],
  ...editing(service, () => ({ TaskTemplate: { ContainerSpec: container } }) => {
    container.Env = container.Env?.filter((it) => nameOf(it) !== name);
  }),
});
