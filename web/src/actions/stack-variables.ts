// Sets and removes the variables that the cluster stores for a stack.

import { toChange, v1, type V1 } from "../api/client";
import { sentence } from "../format";
import type { Action } from "../ui/action";
import { lines, nameOf, valueOf } from "./variables";

const EFFECT = "The change takes effect with the stack's next deployment.";

export const fileName = ({ File }: V1["VariableKey"]) => File || ".env";

async function edit(name: string, change: Partial<V1["VariableEdit"]>) {
  const body = { Set: {}, Remove: [], File: null, ...change };
  const { Notes } = await v1("post", "/stacks/{name}/variables", { name, body });
  return { text: `The stored variables were changed. ${EFFECT}`, warnings: Notes.map(sentence) };
}

const command = (verb: string, stack: string, file: string) => [
  ...["env", verb, "-p", stack],
  file !== ".env" && `--file=${file}`,
];

/** `files` are the stack's stored env files. */
export const addStored = (stack: string, files: string[]): Action<"variables" | "file"> => ({
  verb: "Add",
  object: `variables to ${stack}`,
  needs: toChange(stack),
  text: `The variables are stored in the cluster. ${EFFECT}`,
  fields: {
    variables: {
      label: "Variables",
      type: "lines",
      hint: "Write one `NAME=value` on each line, without quotes.",
    },
    file: { label: "File", options: Object.fromEntries([".env", ...files].map((it) => [it, it])) },
  },
  command: ({ variables, file }) => [...command("set", stack, file), ...lines(variables)],
  async run({ variables, file }) {
    const all = lines(variables);
    if (all.some((it) => !it.includes("="))) throw new Error("Write each line as `NAME=value`.");
    const values = Object.fromEntries(all.map((it) => [nameOf(it), valueOf(it)]));
    return await edit(stack, { Set: values, File: file });
  },
});

export const changeStored = (
  stack: string,
  { Key, Value }: V1["StoredVariable"],
): Action<"value"> => ({
  verb: "Change",
  object: `the variable ${Key.Name}`,
  needs: toChange(stack),
  text: `The cluster stores the new value. ${EFFECT}`,
  fields: { value: { label: "New value", type: Value?.includes("\n") ? "lines" : "password" } },
  command: () => [...command("set", stack, fileName(Key)), Key.Name],
  run: ({ value }) => edit(stack, { Set: { [Key.Name]: value }, File: fileName(Key) }),
});

export const removeStored = (stack: string, key: V1["VariableKey"]): Action => ({
  verb: "Remove",
  object: `the variable ${key.Name}`,
  needs: toChange(stack),
  danger: true,
  text: `The stored value is deleted. ${EFFECT}`,
  command: () => [...command("rm", stack, fileName(key)), key.Name],
  run: () => edit(stack, { Remove: [key.Name], File: fileName(key) }),
});
