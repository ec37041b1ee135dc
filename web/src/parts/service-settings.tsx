// The settings of a service that can be edited.

import { editLimits } from "../actions/limits";
import {
  addVariables,
  changeVariable,
  nameOf,
  removeVariable,
  valueOf,
} from "../actions/variables";
import { hasRole } from "../api/client";
import type { Service } from "../api/docker";
import { sortedBy } from "../format";
import { stackOf } from "../state/objects";
import { Do } from "../ui/action";
import { Card, Facts } from "../ui/layout";
import { Table } from "../ui/table";
import { code } from "../ui/text";
import { resources } from "./settings";

export function Variables({ service }: { service: Service }) {
  const stack = stackOf(service);
  const seesThem = stack ? hasRole("deployer", stack) : hasRole("admin");
  // Variables often hold passwords, and this page is shown to others. Each value takes a click.
  const value = (variable: string) => (
    <details>
      <summary class="muted">Show</summary>
      {code(valueOf(variable)) || <span class="muted">It is empty.</span>}
    </details>
  );
  return (
    <Card title="Variables" aside={<Do action={addVariables(service)} />}>
      <Table
        rows={sortedBy(service.Spec.TaskTemplate.ContainerSpec.Env ?? [], nameOf)}
        keyOf={nameOf}
        empty={{
          icon: "services",
          title: seesThem ? "No variables" : "Variables are hidden from viewers",
        }}
        columns={[
          { title: "Name", value: nameOf, cell: (it) => code(nameOf(it)) },
          { title: "Value", cell: value },
          {
            title: "",
            cell: (it) => (
              <>
                <Do action={changeVariable(service, it)} />
                <Do action={removeVariable(service, nameOf(it))} />
              </>
            ),
          },
        ]}
      />
    </Card>
  );
}

export function Limits({ service }: { service: Service }) {
  const { Limits, Reservations } = service.Spec.TaskTemplate.Resources ?? {};
  return (
    <Card title="Limits" aside={<Do action={editLimits(service)} />}>
      <Facts
        facts={{
          "Limit per task": resources(Limits) || "Unlimited",
          "Reservation per task": resources(Reservations) || "None",
        }}
      />
    </Card>
  );
}
