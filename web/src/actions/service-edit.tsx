// What all edits of a service's spec have in common: the right, the plan and the request.

import { toChange, v1 } from "../api/client";
import type { Service, ServiceSpec } from "../api/docker";
import { stackOf } from "../state/objects";
import type { Action } from "../ui/action";
import { changeSpec, readSpec } from "./change";
import { Preview } from "./plan";

/**
 * Changes only what the user has asked for, in a spec that was just read. It may throw to refuse.
 */
export type Edit = (spec: ServiceSpec) => void;

/** `result` completes a sentence that begins with the service's name. */
export async function change({ ID, Spec }: Service, edit: Edit, result: string, query = {}) {
  const warnings = await changeSpec(`/services/${ID}`, edit, { ...query, shoalStrict: "true" });
  return { text: `\`${Spec.Name}\` ${result}.`, warnings };
}

export async function plan({ ID }: Service, edit: Edit) {
  const { Spec } = await readSpec<ServiceSpec>(`/services/${ID}`);
  edit(Spec);
  return v1("post", "/plan", { body: { Services: [{ ...Spec }] } });
}

/**
 * The part of an action that plans and makes an edit. While `editOf` returns none, the form is
 * incomplete.
 */
export function editing<Key extends string = never>(
  service: Service,
  editOf: (values: Record<Key, string>) => Edit | undefined,
): Pick<Action<Key>, "needs" | "definedBy" | "preview" | "run"> {
  return {
    needs: toChange(stackOf(service)),
    definedBy: stackOf(service),
    preview(values) {
      const edit = editOf(values);
      return edit && <Preview of={JSON.stringify(values)} load={() => plan(service, edit)} />;
    },
    async run(values) {
      const edit = editOf(values);
      if (!edit) throw new Error("There is nothing to change yet.");
      return change(service, edit, "is being updated");
    },
  };
}
