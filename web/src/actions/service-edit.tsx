// What all edits of a service's spec have in common: the right, the plan and the request.

import { toChange, v1 } from "../api/client";
import type { Service, ServiceSpec } from "../api/docker";
import { Preview } from "../parts/plan";
import { stackOf } from "../state/objects";
import type { Action, Handover } from "../ui/action";
import { changeSpec, readSpec } from "./change";

/** Changes only what the user has asked for, in a spec that was just read. It may throw to refuse. */
export type Edit = (spec: ServiceSpec) => void;

/** Warnings keep the dialog open, because a green message would pass them off as good news. */
export function withWarnings(...texts: (string | null | undefined)[]): Handover | undefined {
  const warnings = texts.flatMap((text) => (text ? text.split("\n") : []));
  return warnings.length ? { text: "The change was accepted.", warnings } : undefined;
}

/** Returns the daemon's warnings. */
export const change = ({ ID }: Service, edit: Edit, query = {}) =>
  changeSpec(`/services/${ID}`, edit, query);

export async function plan({ ID }: Service, edit: Edit) {
  const { Spec } = await readSpec<ServiceSpec>(`/services/${ID}`);
  edit(Spec);
  return v1("post", "/plan", { body: { Services: [{ ...Spec }] } });
}

/** The part of an action that plans and makes an edit. While `editOf` returns none, the form is incomplete. */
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
      return withWarnings(await change(service, edit));
    },
  };
}
